"""How pod annotations are converted to sidecar flags, and how invalid ones are rejected."""

import re
from pathlib import Path

import pytest

from leaderlease.cli.sidecar import configure
from leaderlease.cli.sidecar import sidecar as sidecar_command
from leaderlease.controller.injection.inject import inject
from leaderlease.controller.injection.parameters import KNOWN, check_defaults, read_parameters
from leaderlease.controller.injection.sizing import quantity
from leaderlease.conventions.settings import SUCCESSOR_PREFERENCE
from leaderlease.errors import ConfigError
from support.pods import INJECTION, Pod, flags, make, sidecar
from support.refusals import refused


@pytest.mark.parametrize(
    ("pod", "flag", "values"),
    [
        (make("billing.reports"), "--lease", ["billing", "reports"]),
        (make("billing", lease="reports, carts"), "--lease", ["billing", "reports", "carts"]),
        (make("", lease="reports"), "--lease", ["reports"]),
        (make(port="5050"), "--listen", ["127.0.0.1:5050"]),
        (make(port="5050"), "--listen-pod", [":5051"]),
        (make(pod_port="6060"), "--listen-pod", [":6060"]),
        (make(log_level="debug"), "--log-level", ["debug"]),
        (make(log_level="DEBUG"), "--log-level", ["debug"]),
        (make(), "--log-level", ["info"]),
        (make(), "--successor-preference", ["newest-replicaset"]),
        (make(successor_preference="lowest-ordinal"), "--successor-preference", ["lowest-ordinal"]),
        (make(health_http="8080/healthz?full=1"), "--health", ["http://127.0.0.1:8080/healthz?full=1"]),
        (make(health_http="http/healthz"), "--health", ["http://127.0.0.1:8080/healthz"]),
        (make(health_http="8080"), "--health", ["http://127.0.0.1:8080/"]),
        (make(health_tcp="http"), "--health", ["tcp://127.0.0.1:8080"]),
        (make(health_exec="test -e $(FILE)"), "--health", ["exec:test -e $$(FILE)"]),
        (make(health_tcp="1", health_period_seconds="0.25"), "--health-period", ["0.25"]),
        (make(health_tcp="1", health_timeout_seconds="0.1"), "--health-timeout", ["0.1"]),
        (make(health_tcp="1", health_failures="5"), "--health-failures", ["5"]),
        (make(health_tcp="1", health_successes="2"), "--health-successes", ["2"]),
        (make(step_down_grace_seconds="0"), "--step-down-grace", ["0"]),
        (make(stale_after_seconds="30"), "--stale-after", ["30"]),
        (make(drain="tcp:http"), "--drain", ["tcp://127.0.0.1:8080"]),
        (make(drain="tcp:http"), "--drain-timeout", ["25"]),
        (make("b", {"terminationGracePeriodSeconds": 12}, drain="tcp:1"), "--drain-timeout", ["7"]),
        (make("b", {"terminationGracePeriodSeconds": 0}, drain="tcp:1"), "--drain-timeout", ["0"]),
        (make(drain="health", health_tcp="1", drain_seconds="20"), "--drain-timeout", ["20"]),
    ],
)
def test_annotation_is_converted_to_valid_sidecar_flag(pod: Pod, flag: str, values: list[str]) -> None:
    found = inject(pod, INJECTION)
    assert flags(found)[flag] == values
    arguments = [argument.replace("$$(", "$(") for argument in sidecar(found)["args"][1:]]
    sidecar_command.make_context("sidecar", arguments)


@pytest.mark.parametrize(("text", "value"), [("0.5", "0.5"), ("1h", "3600")])
def test_max_remaining_annotation_is_converted_to_flag_in_seconds(text: str, value: str) -> None:
    assert flags(inject(make(max_remaining_seconds=text), INJECTION))["--max-remaining"] == [value]


def test_injected_arguments_produce_expected_sidecar_configuration() -> None:
    every = {
        "log_level": "debug",
        "health_http": "http/healthz",
        "health_failures": "2",
        "drain": "health",
        "drain_seconds": "9",
        "stale_after_seconds": "5",
        "successor_preference": "lowest-ordinal",
    }
    arguments = sidecar(inject(make("billing.reports", None, **every), INJECTION))["args"][1:]
    settings = dict(sidecar_command.make_context("sidecar", arguments).params)
    settings.pop("log_level")
    config = configure(**settings)
    assert config.leases == ("default/billing", "default/reports")
    assert (config.health and config.health.failures, config.drain, config.drain_timeout_s) == (2, "health", 9.0)
    assert config.successor_preference == "lowest-ordinal"


def test_manual_lists_exactly_the_annotations_that_injection_knows() -> None:
    page = (Path(__file__).parents[4] / "docs/sidecar-reference.md").read_text()
    rows = page.partition("| `leaderlease.dev/...` |")[2].partition("\n\n")[0].splitlines()[2:]
    assert {name for row in rows for name in re.findall(r"`(.+?)`", row.split("|")[1])} == KNOWN


def test_successor_preference_annotation_is_passed_to_the_sidecar_as_a_flag() -> None:
    for preference in SUCCESSOR_PREFERENCE.allowed.words:
        assert flags(inject(make(successor_preference=preference), INJECTION))["--successor-preference"] == [preference]


@pytest.mark.parametrize(
    ("annotations", "requests", "limits"),
    [
        ({}, {"cpu": "10m", "memory": "44Mi"}, {"memory": "64Mi"}),
        ({"requests-memory": "100Mi"}, {"cpu": "10m", "memory": "100Mi"}, {"memory": "100Mi"}),
        ({"limits-memory": "24Mi"}, {"cpu": "10m", "memory": "24Mi"}, {"memory": "24Mi"}),
        ({"limits-cpu": "1"}, {"cpu": "10m", "memory": "44Mi"}, {"memory": "64Mi", "cpu": "1"}),
        ({"requests-cpu": "0.5"}, {"cpu": "0.5", "memory": "44Mi"}, {"memory": "64Mi"}),
    ],
)
def test_resource_annotations_override_default_requests_and_limits(
    annotations: dict[str, str], requests: dict[str, str], limits: dict[str, str]
) -> None:
    """If only the request or the limit is set, the other is adjusted so that the request stays within the limit."""
    pod = make("billing", None, **{f"resources-{key}": value for key, value in annotations.items()})
    assert sidecar(inject(pod, INJECTION))["resources"] == {"requests": requests, "limits": limits}


def test_pod_annotations_override_sidecar_image_and_pull_policy() -> None:
    found = sidecar(inject(make(image="mine:2", image_pull_policy="Never"), INJECTION))
    assert (found["image"], found["imagePullPolicy"]) == ("mine:2", "Never")
    assert "imagePullPolicy" not in sidecar(inject(make(), INJECTION))


def test_quantities_are_parsed_with_kubernetes_suffixes() -> None:
    assert quantity("1500m") == quantity("1.5")
    assert quantity("1Ki") == 1024
    assert quantity("1k") == 1000
    assert [quantity(text) for text in ("", "1 Mi", "Mi", "-1", "1mi")] == [None] * 5


@pytest.mark.parametrize(
    ("pod", "what"),
    [
        (make(""), ("leaderlease.dev/inject", "''")),
        (make("true"), ("leaderlease.dev/inject", "'true'")),
        (make("Billing"), ("leaderlease.dev/inject", "'Billing'", "63")),
        (make(lease="other/billing"), ("leaderlease.dev/lease", "'other/billing'")),
        (make(lease="a_b"), ("leaderlease.dev/lease", "'a_b'")),
        (make(lease=" ".join(f"l{n}" for n in range(64))), ("leaderlease.dev/lease", "65", "64")),
        (make(quorum="A"), ("leaderlease.dev/quorum", "'A'")),
        (make(image=""), ("leaderlease.dev/image", "''")),
        (make(image_pull_policy="rarely"), ("leaderlease.dev/image-pull-policy", "'rarely'", "IfNotPresent")),
        (make(port="0"), ("leaderlease.dev/port", "'0'", "from 1 to 65534")),
        (make(port="http"), ("leaderlease.dev/port", "'http'")),
        (make(port="8080"), ("leaderlease.dev/port", "8080")),
        (make(pod_port="8080"), ("leaderlease.dev/pod-port", "8080")),
        (make(pod_port="4040"), ("leaderlease.dev/pod-port", "4040", "leaderlease.dev/port")),
        (make(log_format="yaml"), ("leaderlease.dev/log-format", "'yaml'")),
        (make(log_level="loud"), ("leaderlease.dev/log-level", "'loud'")),
        (make(health_http="web/x"), ("leaderlease.dev/health-http", "'web/x'", "from 1 to 65535", "http")),
        (make(health_http="8080/a b"), ("leaderlease.dev/health-http", "'8080/a b'", "PORT/PATH")),
        (make(health_tcp="70000"), ("leaderlease.dev/health-tcp", "'70000'")),
        (make(health_exec=" "), ("leaderlease.dev/health-exec", "' '")),
        (make(health_tcp="1", health_exec="x"), ("health-tcp", "leaderlease.dev/health-exec")),
        (make(health_failures="2"), "leaderlease.dev/health-failures"),
        (make(health_tcp="1", health_failures="0"), ("leaderlease.dev/health-failures", "'0'", "from 1 to 100")),
        (
            make(health_tcp="1", health_period_seconds="2h"),
            ("leaderlease.dev/health-period-seconds", "'2h'", "from 50ms to 1h"),
        ),
        (make(stale_after_seconds="0.1"), ("leaderlease.dev/stale-after-seconds", "'0.1'", "from 500ms to 1h")),
        (make(max_remaining_seconds="0.4"), ("leaderlease.dev/max-remaining-seconds", "'0.4'", "from 500ms to 1h")),
        (make(max_remaining_seconds="3601"), ("leaderlease.dev/max-remaining-seconds", "'3601'", "from 500ms to 1h")),
        (make(app_port="web"), ("leaderlease.dev/app-port", "'web'", "from 1 to 65535", "http", "none")),
        (make(app_port="0"), ("leaderlease.dev/app-port", "'0'", "from 1 to 65535")),
        (make(app_port="4041"), ("leaderlease.dev/app-port", "'4041'", "leaderlease.dev/port")),
        (make(drain="tcp://127.0.0.1:80"), ("leaderlease.dev/drain", "'tcp://127.0.0.1:80'", "tcp:PORT")),
        (make(drain="yes"), ("leaderlease.dev/drain", "'yes'", "tcp:PORT")),
        (make(drain="health"), ("leaderlease.dev/drain", "'health'", "tcp:PORT")),
        (make(drain_seconds="3"), "leaderlease.dev/drain-seconds"),
        (make(drain="tcp:1", drain_seconds="30"), ("terminationGracePeriodSeconds", "30")),
        (make(token_seconds="60"), ("leaderlease.dev/token-seconds", "'60'", "from 600 to 86400")),
        (
            make(run_as_user="0"),
            ("leaderlease.dev/run-as-user", "'0'", "from 1 to 2147483647"),
        ),
        (make(run_as_user="root"), ("leaderlease.dev/run-as-user", "'root'")),
        (make(host_network="maybe"), ("leaderlease.dev/host-network", "'maybe'", "true or false")),
        (make(successor_preference="oldest"), ("leaderlease.dev/successor-preference", "'oldest'")),
        (make(**{"resources-limits-memory": "64m"}), ("leaderlease.dev/resources-limits-memory", "'64m'")),
        (make(**{"resources-limits-memory": "64MB"}), ("leaderlease.dev/resources-limits-memory", "'64MB'")),
        (
            make(**{"resources-limits-cpu": "1", "resources-requests-cpu": "2"}),
            ("leaderlease.dev/resources-requests-cpu", "'2'", "leaderlease.dev/resources-limits-cpu"),
        ),
        (make(prot="4040"), "leaderlease.dev/prot"),
        (make(zzz="1"), "leaderlease.dev/zzz"),
        (make("b", {"volumes": [{"name": "leaderlease"}]}), "'leaderlease'"),
        (
            make("b", {"containers": [{"name": "app", "volumeMounts": [{"mountPath": "/leaderlease/"}]}]}),
            ("'app'", "mountPath", "/leaderlease"),
        ),
    ],
)
def test_error_for_an_invalid_annotation_lists_the_allowed_values(pod: Pod, what: str | tuple[str, ...]) -> None:
    with pytest.raises(ConfigError) as error:
        inject(pod, INJECTION)
    refused(error.value, "invalid", what)
    assert "\n" not in str(error.value)


@pytest.mark.parametrize("key", ["status", "ca", "role", "term", "hint", "warning"])
def test_annotations_written_by_the_operator_do_not_affect_injection_parameters(key: str) -> None:
    assert read_parameters(make(**{key: "7"})) == read_parameters(make())


def test_installation_defaults_apply_unless_pod_overrides_them() -> None:
    """A default resource limit is increased if the pod's resource request exceeds it."""
    defaults = check_defaults({"run-as-user": "pod", "resources-limits-cpu": "100m", "log-level": "debug"})
    found = read_parameters(make(log_level="error"), defaults)
    assert (found.run_as_user, found.resources["limits"]["cpu"], found.flags[:2]) == (
        None,
        "100m",
        ("--log-level", "error"),
    )
    limits = read_parameters(make(**{"resources-requests-cpu": "200m"}), defaults).resources["limits"]
    assert limits["cpu"] == "200m"


@pytest.mark.parametrize(
    ("defaults", "what"),
    [({"prot": "1"}, "'prot'"), ({"health-tcp": "80"}, "'health-tcp'"), ({"run-as-user": "root"}, "'root'")],
    ids=["unknown parameter", "per-pod parameter", "invalid value"],
)
def test_invalid_injection_defaults_are_rejected_at_startup(defaults: dict[str, str], what: str) -> None:
    """Without this check, invalid defaults would cause an error each time a pod is created."""
    with pytest.raises(ConfigError) as error:
        check_defaults(defaults)
    refused(error.value, "invalid", what)


@pytest.mark.parametrize(
    ("kind", "amount"), [("requests", "0"), ("requests", "512Ki"), ("requests", "64m"), ("limits", "0")]
)
def test_small_memory_request_and_zero_limit_are_accepted(kind: str, amount: str) -> None:
    """A small request only affects scheduling, and a limit of 0 means no limit."""
    assert read_parameters(make(**{f"resources-{kind}-memory": amount})).resources[kind]["memory"] == amount


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("health-http", "http://me:hunter2@localhost:8080/healthz"),
        ("health-http", "me:hunter2@localhost:8080/healthz"),
        ("health-http", "web/healthz?token=hunter2"),
        ("health-http", "8080/healthz?auth=Bearer hunter2"),
        ("health-tcp", "redis://:a/b@hunter2@localhost:6379"),
        ("drain", "postgres://me:a hunter2@localhost"),
        ("image", "me:hunter2@registry.example/agent "),
    ],
)
def test_invalid_annotation_error_does_not_leak_credentials(key: str, value: str) -> None:
    """The error message appears in the operator's log and in the workload's Events."""
    with pytest.raises(ConfigError, match=key) as error:
        read_parameters(make(**{key: value}))
    assert "hunter2" not in str(error.value)


def test_quantity_with_thousands_of_digits_is_rejected() -> None:
    with pytest.raises(ConfigError, match="resources-limits-cpu"):
        read_parameters(make(resources_limits_cpu="1" * 5_000))
