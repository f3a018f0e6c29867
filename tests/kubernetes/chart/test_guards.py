"""Additions to the chart's pods cannot change the settings that the chart manages."""

import re
from typing import Any

import click
import pytest
import yaml

from leaderlease.cli.node import node
from leaderlease.cli.operator import operator
from support.helm import CHART, ROOT, Helm, pick, read
from support.tables import first_in_ci

SETTINGS = yaml.safe_load((CHART / "files" / "settings.yaml").read_text())
COMMANDS: dict[str, click.Command] = {"node": node, "operator": operator}
KINDS = {"node": "StatefulSet", "operator": "Deployment"}
BOTH = pytest.mark.parametrize("part", COMMANDS)
JOB = {"tls": {"mode": "job"}}
"""Renders faster, because Helm generates no keys."""
SECRET = "hunter2"


def variable_of(flag: str) -> str:
    """Return the variable that the chart derives from the name of a flag."""
    return f"LEADERLEASE_{flag.upper().replace('-', '_')}"


def parsed(helm: Helm, part: str, values: dict[str, Any], source: dict[str, str]) -> dict[str, Any]:
    """Return the settings that the real command reads in its pod, if the ConfigMap `mine` contains ``source``.

    The variables are combined as by the kubelet, while the operator has written no ConfigMap yet.
    """
    objects = read(helm.text({**JOB, part: values}))
    maps = {one["metadata"]["name"]: one["data"] for one in objects if one["kind"] == "ConfigMap"} | {"mine": source}
    container = pick(objects, KINDS[part])["spec"]["template"]["spec"]["containers"][0]
    environ: dict[str, str] = {}
    for one in container.get("envFrom", ()):
        environ |= maps.get(one["configMapRef"]["name"], {})
    for one in container["env"]:
        if "configMapKeyRef" not in one.get("valueFrom", {}):
            environ[one["name"]] = one.get("value", "field-of-the-pod")
    with pytest.MonkeyPatch.context() as patch:
        for name, value in environ.items():
            patch.setenv(name, value)
        settings = COMMANDS[part].make_context(part, container["args"][1:]).params
    return settings | {name: environ.get(name, "") for name in SETTINGS[part]["variables"]}


@BOTH
def test_chart_classifies_every_flag(part: str) -> None:
    """If this fails, add the flag to charts/leaderlease/files/settings.yaml. Reserve it if safety depends on it."""
    found: dict[str, set[str]] = {"options": set(), "switches": set(), "reserved": set()}
    for option in COMMANDS[part].params:
        assert isinstance(option, click.Option)
        name, *others = (flag.removeprefix("--") for flag in (*option.opts, *option.secondary_opts))
        if name in SETTINGS[part]["reserved"]:
            assert others in ([], [f"no-{name}"])
            assert option.envvar == variable_of(name)
            found["reserved"].add(name)
        else:
            found["switches" if option.is_flag else "options"] |= {name, *others}
    assert found == {key: set(SETTINGS[part][key]) for key in found}


@pytest.mark.slow
@BOTH
def test_manual_lists_the_flags_that_users_can_set(part: str) -> None:
    [row] = re.findall(rf"^\| `{part}` \|.*", (ROOT / "docs" / "chart.md").read_text(), re.MULTILINE)
    flags = {name.removeprefix("no-") for name in SETTINGS[part]["options"] + SETTINGS[part]["switches"]}
    assert set(re.findall(r"`--([a-z-]+)`", row)) == flags


@pytest.mark.parametrize(
    ("part", "flag", "instead"),
    first_in_ci(
        [
            ("node", "bootstrap", "quorum.bootstrap"),
            ("node", "name", "fullnameOverride"),
            ("node", "peers", "node.replicas"),
            ("node", "cluster", "quorum.clusterUID"),
            ("node", "data", "node.persistence"),
            ("node", "era", "leaderlease.dev/give-up"),
            ("node", "locks-ended", "leaderlease.dev/locks-ended"),
            ("node", "config", "use node.extraArgs"),
            ("operator", "identity", "fullnameOverride"),
            ("operator", "own-quorum", "quorum.clusterUID"),
        ],
    ),
)
def test_reserved_setting_is_refused_with_the_value_to_use(helm: Helm, part: str, flag: str, instead: str) -> None:
    name = variable_of(flag)
    for key, item, shown in (
        ("extraArgs", f"--{flag}={SECRET}", f"--{flag}"),
        ("extraEnv", {"name": name, "value": SECRET}, name),
    ):
        error = helm.error({**JOB, part: {key: [item]}})
        assert all(one in error for one in (f"{part}.{key}[0]", f'"{shown}"', instead)), error
        assert SECRET not in error


def container(**fields: Any) -> dict[str, Any]:
    """Return an extra container."""
    return {"name": "mine", "image": "mine", **fields}


def mounts(*paths: str) -> list[dict[str, str]]:
    """Return mounts of the volume `mine`."""
    return [{"name": "mine", "mountPath": path} for path in paths]


FROM_POD = {"valueFrom": {"fieldRef": {"fieldPath": "metadata.uid"}}}
DANGEROUS = [
    ("node.extraArgs", ["--auto-declare", "$(FLAG)"], '[1]: invalid value "$(FLAG)"'),
    ("node.extraVolumes", [{"name": "data"}], '"data"'),
    ("node.extraVolumeMounts", mounts("/var/lib/leaderlease/data"), "node.persistence"),
    ("operator.extraVolumeMounts", mounts("/etc/leaderlease/tls"), "tls.existingSecret"),
    ("operator.serviceAccount", {"name": "leaderlease-node"}, "node.serviceAccount.name"),
]
"""One addition for each check that protects the reserved flags, the data, the keys or the accounts."""
OTHERS = [
    ("node.extraArgs", ["--peers", SECRET], "node.replicas"),
    ("node.extraArgs", [f"--peers {SECRET}"], "node.replicas"),
    ("node.extraArgs", [f" --peers\t={SECRET}"], "node.replicas"),
    ("node.extraArgs", ["--no-bootstrap\n"], "quorum.bootstrap"),
    ("node.extraArgs", ["--log-level", "--bootstrap"], "quorum.bootstrap"),
    ("node.extraArgs", ["--log-level=", "$(FLAG)"], '[1]: invalid value "$(FLAG)"'),
    ("node.extraArgs", ["--$(FLAG)=1"], '"--$(FLAG)"'),
    ("node.extraArgs", ["--auto-declare --era=1"], '"--auto-declare"'),
    ("node.extraArgs", ["--auto-declare=true"], '"--auto-declare"'),
    ("node.extraArgs", ["--log-level debug"], "--log-level=VALUE"),
    ("node.extraArgs", ["--log-level"], '"--log-level"'),
    ("node.extraArgs", ["--log-level", "--auto-declare"], '[0]: invalid value "--log-level"'),
    *(("node.extraArgs", [word], f'"{word}"') for word in ("inspect", "--", "-h", "--help", "")),
    ("node.extraEnv", [{"name": "LEADERLEASE_CLUSTER", **FROM_POD}], "quorum.clusterUID"),
    ("node.extraEnv", [{"name": " LEADERLEASE_PEERS "}], "node.replicas"),
    ("node.extraEnv", [{"name": f"TOKEN={SECRET}"}], '"TOKEN="'),
    ("node.extraEnv", [{"name": "TZ"}, {"name": "TZ"}], '[1].name: invalid value "TZ"'),
    ("node.extraEnv", [{"name": "TZ", "value": SECRET, **FROM_POD}], "valueFrom"),
    ("operator.extraEnv", [{"name": "POD_ID", **FROM_POD}], '"POD_ID"'),
    ("operator.extraVolumes", [{"name": "config"}], '"config"'),
    ("node.extraVolumeMounts", mounts("var//lib/x/../"), "node.persistence"),
    ("node.extraVolumeMounts", mounts("/etc/leaderlease/known/clusters"), "volume known"),
    ("node.extraVolumeMounts", mounts("/"), '"/"'),
    ("node.extraVolumeMounts", mounts("/a", "/a/"), '"/a/"'),
    ("node.extraVolumeMounts", [{"name": "absent", "mountPath": "/a"}], '"absent"'),
    ("operator.extraVolumeMounts", mounts("/run/secrets"), "volume api-token"),
    ("node.extraContainers", [container(name="node")], '"node"'),
    ("operator.extraInitContainers", [container(), container()], '[1].name: invalid value "mine"'),
    ("node.extraContainers", [container(ports=[{"name": "http", "containerPort": 80}])], '"http"'),
    ("operator.extraContainers", [container(ports=[{"containerPort": 9443}])], "9443"),
    ("node.extraContainers", [container(env=[{"name": "TZ"}] * 2)], "env[1].name"),
    ("node.statefulSetAnnotations", {"leaderlease.dev/update-from": "1"}, "node.updateStrategy"),
]


@pytest.mark.parametrize(
    ("field", "items", "expected"), [*DANGEROUS, *(pytest.param(*row, marks=pytest.mark.slow) for row in OTHERS)]
)
def test_invalid_addition_is_refused_with_its_field(helm: Helm, field: str, items: Any, expected: str) -> None:
    part, key = field.split(".")
    error = helm.error({**JOB, part: {"extraVolumes": [{"name": "mine"}], key: items}})
    assert field in error
    assert expected in error
    assert SECRET not in error


@BOTH
def test_extra_env_from_cannot_change_a_reserved_setting(helm: Helm, part: str) -> None:
    source = dict.fromkeys([*map(variable_of, SETTINGS[part]["reserved"]), *SETTINGS[part]["variables"]], "1")
    values = {"extraEnvFrom": [{"configMapRef": {"name": "mine"}}]}
    assert parsed(helm, part, values, source) == parsed(helm, part, {}, {})


@pytest.mark.slow
def test_harmless_settings_take_effect(helm: Helm) -> None:
    values = {
        "extraArgs": ["--disk-timeout", 40, "--replace-after=2m"],
        "extraEnv": [{"name": "LEADERLEASE_LOG_LEVEL", "value": "debug"}],
        "extraEnvFrom": [{"configMapRef": {"name": "mine"}}],
    }
    changes = {"disk_timeout_s": 40, "replace_after_s": 120, "log_level": "debug", "auto_declare": True}
    assert parsed(helm, "node", values, {"LEADERLEASE_AUTO_DECLARE": "true"}) == parsed(helm, "node", {}, {}) | changes


@BOTH
def test_chart_settings_expand_no_variable_that_users_could_set(helm: Helm, part: str) -> None:
    assert "$(" not in str(pick(helm.objects("defaults"), KINDS[part]))
