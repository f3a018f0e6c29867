"""Every annotation has the same effect on ``leaderlease inject`` as in the latest release."""

import itertools
import json
import re
import shlex
from pathlib import Path
from typing import Any

import pytest
import yaml

from compat.promises import PROMISES, Problems, changed, flat
from compat.shell import Shell

ANNOTATIONS = (
    "lease=reports,mail",
    "quorum=second",
    "port=5050",
    "pod-port=5060",
    "health-http=web/healthz",
    "health-exec=true",
    "health-tcp=8080 health-period-seconds=2 health-timeout-seconds=750ms health-failures=100 health-successes=2",
    "step-down-grace-seconds=0",
    "stale-after-seconds=1m",
    "successor-preference=none",
    "successor-preference=lowest-ordinal",
    "priority=-1000000",
    "drain=tcp:web drain-seconds=10",
    "drain=health health-http=8080/",
    "keep-while-unready=true",
    "host-network=yes",
    "log-level=Debug",
    "image=mine:1 image-pull-policy=Never",
    "resources-requests-cpu=20m resources-requests-memory=48Mi resources-limits-cpu=1 resources-limits-memory=1Gi",
    "run-as-user=1000",
    "run-as-user=pod",
    "token-seconds=600",
    "app-port=web",
    "app-port=none",
    "max-remaining-seconds=500ms",
    "log-format=json",
    "lease-endpoint=kube-system/my.controller",
    "lease-endpoint=shop/lock pass-through=false",
    "lease-endpoint=shop/lock port=5050 step-down-grace-seconds=1",
    "lease-endpoint=shop/lock gate-writes=all",
    "lease-endpoint=shop/lock gate-writes='except /api/v1/namespaces/shop/secrets /apis/apps'",
    "locks=jobs,billing",
    "shards=queues,billing",
    "lease=reports locks=jobs shards=queues",
)
"""One entry per pod. Together, the entries cover every parameter in the manual but ``sidecar``, which has its own
test.
"""


def manifest(annotations: str) -> str:
    """Return a pod that asks for a sidecar."""
    pairs = (annotation.split("=") for annotation in shlex.split(annotations))
    metadata = {
        "name": "a",
        "labels": {"leaderlease.dev/inject": "billing"},
        "annotations": {f"leaderlease.dev/{name}": value for name, value in pairs},
    }
    spec = {"containers": [{"name": "app", "image": "app", "ports": [{"name": "web", "containerPort": 8080}]}]}
    if "host-network" in annotations:
        spec |= {"hostNetwork": True, "dnsPolicy": "ClusterFirstWithHostNet"}
    return json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})


def settings(pod: Any) -> dict[str, Any]:
    """Return the pod settings that annotations can change."""
    sidecar = next(container for container in pod["spec"]["initContainers"] if container["name"] == "leaderlease")
    found = flat({key: sidecar.get(key) for key in ("image", "imagePullPolicy", "resources")})
    for flag, value in itertools.pairwise([*sidecar["args"], "--"]):
        if flag.startswith("--"):
            found.setdefault(flag, []).append(True if value.startswith("--") else value)
    app = pod["spec"]["containers"][0]
    return {
        **found,
        **{variable["name"]: variable.get("value") for variable in app["env"]},
        **{mount["mountPath"]: "mounted" for mount in app["volumeMounts"]},
        "runAsUser": sidecar["securityContext"].get("runAsUser"),
        "expirationSeconds": re.findall(r'"expirationSeconds": (\d+)', json.dumps(pod)),
    }


@pytest.fixture(scope="module")
def pods(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Any]:
    """Map each tested set of annotations, including the empty set, to the pod that ``inject`` produces."""
    asked = ("", *ANNOTATIONS)
    shell = Shell(tmp_path_factory.mktemp("inject"))
    ran = shell.run("inject", "--endpoints", "nodes:7400", stdin="\n---\n".join(map(manifest, asked)))
    assert ran.code == 0, ran.err
    return dict(zip(asked, yaml.safe_load_all(ran.out), strict=True))


def test_injected_variables_and_mounts_match_earlier_releases(tmp_path: Path) -> None:
    bare = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "a", "labels": {"leaderlease.dev/inject": "billing"}},
        "spec": {"containers": [{"name": "app", "image": "app"}]},
    }
    ran = Shell(tmp_path).run("inject", "-f", "-", "--endpoints", "nodes:7400", stdin=json.dumps(bare))
    assert ran.code == 0, ran.err
    pod = yaml.safe_load(ran.out)
    app = pod["spec"]["containers"][0]
    found = {
        "variables": {variable["name"]: variable["value"] for variable in app["env"]},
        "mounts": {mount["name"]: mount["mountPath"] for mount in app["volumeMounts"]},
        "annotations": pod["metadata"]["annotations"],
        "sidecar": {container["name"]: container["restartPolicy"] for container in pod["spec"]["initContainers"]},
    }

    def compare(old: Any, new: Any) -> Problems:
        for part in old:
            yield from changed(f"inject {part} ")(old[part], new[part])

    PROMISES.check("inject", "pod", found, compare)


def test_defaults_of_the_annotations_are_unchanged(pods: dict[str, Any]) -> None:
    PROMISES.check("inject", "defaults", settings(pods[""]), changed("inject default "))


@pytest.mark.parametrize("annotations", ANNOTATIONS)
def test_annotation_has_same_effect_as_in_earlier_releases(pods: dict[str, Any], annotations: str) -> None:
    plain = settings(pods[""])
    effect = {key: value for key, value in settings(pods[annotations]).items() if plain.get(key) != value}
    PROMISES.check("inject", annotations, effect, changed(f"inject {annotations.partition('=')[0]} "))


def test_pod_without_a_sidecar_gets_the_same_variables_and_files(tmp_path: Path) -> None:
    ran = Shell(tmp_path).run("inject", "--endpoints", "nodes:7400", stdin=manifest("sidecar=false"))
    assert ran.code == 0, ran.err
    spec = yaml.safe_load(ran.out)["spec"]
    assert "initContainers" not in spec
    (app,) = spec["containers"]
    found = {
        **{variable["name"]: variable.get("value") or variable["valueFrom"] for variable in app["env"]},
        **{mount["mountPath"]: "mounted" for mount in app["volumeMounts"]},
        **dict.fromkeys(re.findall(r'"path": "([^"]+)"', json.dumps(spec["volumes"])), "file"),
    }
    PROMISES.check("inject", "sidecar=false", found, changed("inject sidecar "))


def test_singleton_gets_the_same_commands_variables_and_files(tmp_path: Path) -> None:
    """Saved output of ``inject`` calls these paths in whichever image it names."""
    pod = json.loads(manifest(""))
    pod["spec"]["containers"][0] |= {
        "command": ["/leaderlease/run", "redis-server"],
        "args": ["--port", "8080"],
        "readinessProbe": {"exec": {"command": ["redis-cli", "ping"]}, "periodSeconds": 2},
        "livenessProbe": {"httpGet": {"port": "web", "path": "/healthz"}, "initialDelaySeconds": 5},
        "startupProbe": {"tcpSocket": {"port": 8080}},
        "lifecycle": {"preStop": {"exec": {"command": ["redis-cli", "save"]}}},
    }
    ran = Shell(tmp_path).run("inject", "--endpoints", "nodes:7400", stdin=json.dumps(pod))
    assert ran.code == 0, ran.err
    spec = yaml.safe_load(ran.out)["spec"]
    (app,), (copier,) = spec["containers"], spec["initContainers"]
    found = {
        **{variable["name"]: variable.get("value") or variable["valueFrom"] for variable in app.pop("env")},
        **{mount["mountPath"]: "mounted" for mount in app.pop("volumeMounts")},
        **dict.fromkeys(re.findall(r'"path": "([^"]+)"', json.dumps(spec["volumes"])), "file"),
        **flat({"app": app, "init": {key: copier[key] for key in ("name", "image", "command")}}),
    }
    PROMISES.check("inject", "singleton", found, changed("inject singleton "))
