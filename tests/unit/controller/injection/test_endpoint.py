"""Injection of the Lease endpoint, as a pure function from pod to pod."""

import copy
from typing import Any

import msgspec
import pytest

from leaderlease.cli.lease_endpoint import lease_endpoint
from leaderlease.controller.injection.inject import inject, stand_by
from leaderlease.controller.injection.parameters import read_parameters
from leaderlease.controller.injection.sizing import Policies
from leaderlease.controller.injection.warnings import plan_pod
from leaderlease.controller.kube.pods import containers_of, pod_of
from leaderlease.conventions.endpoint import PATH_MOVED_ACCOUNT, PATH_SERVICE_ACCOUNT
from leaderlease.errors import ConfigError
from support.pods import INJECTION, Pod, make, sidecar, variables
from support.refusals import refused

LEASE = "kube-system/billing.example.com"
IN_MANIFEST = msgspec.structs.replace(INJECTION, is_before_admission=True)
REDIRECTED = {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": "4042"}
HOST, PORT = REDIRECTED


def container(name: str = "app", account: str = "kube-api-access-x", **fields: Any) -> dict[str, Any]:
    """Return a container that mounts the volume ``account`` as its service account, if one is named."""
    mounts = [{"name": account, "mountPath": PATH_SERVICE_ACCOUNT, "readOnly": True}] if account else []
    return {"name": name, "image": "app:1", **fields, "volumeMounts": [*mounts, *fields.get("volumeMounts", ())]}


def controller(spec: Any = None, /, **annotations: str) -> Pod:
    """Return a pod that asks for an endpoint, as the webhook sees it."""
    return make("billing", {"containers": [container()], **(spec or {})}, **{"lease_endpoint": LEASE, **annotations})


def named(pod: Pod, name: str) -> dict[str, Any]:
    """Return a container of the pod."""
    return next(one for one in containers_of(pod["spec"]) if one["name"] == name)


def mounts(one: dict[str, Any]) -> dict[str, str]:
    """Map the mount paths of a container to their volumes."""
    return {mount["mountPath"]: mount["name"] for mount in one["volumeMounts"]}


def env(one: dict[str, Any]) -> dict[str, str]:
    """Return the variables of a container."""
    return {variable["name"]: variable["value"] for variable in one.get("env", ())}


def options(pod: Pod) -> dict[str, Any]:
    """Return the endpoint's arguments as its own command parses them."""
    command, *arguments = sidecar(pod)["args"]
    assert command == lease_endpoint.name
    return lease_endpoint.make_context(command, arguments).params


def refusal(pod: Pod, *told: str) -> None:
    """Assert that injection refuses the pod with all these words."""
    with pytest.raises(ConfigError) as error:
        inject(pod, INJECTION)
    refused(error.value, "invalid", told)


def test_l21_injected_endpoint_claims_only_while_sealed_and_releases_on_exit() -> None:
    pod = inject(controller(step_down_grace_seconds="5", log_level="debug", log_format="json"), INJECTION)
    found = options(pod)
    assert (found["is_sealed"], found["releases_on_exit"]) == (True, True)
    assert (found["leases"], found["serve_as"]) == (("billing",), LEASE)
    assert (str(found["listen"]), found["listen_pod"]) == ("127.0.0.1:4042", ":4041")
    assert (found["step_down_grace_s"], found["log_level"]) == (5, "debug")
    assert variables(pod)["LEADERLEASE_LOG_FORMAT"] == "json"
    assert sidecar(pod)["restartPolicy"] == "Always"


def test_l15_program_finds_the_endpoint_where_it_expects_the_api_server() -> None:
    before = controller()
    kept = copy.deepcopy(before)
    pod = inject(before, INJECTION)
    assert before == kept
    app = named(pod, "app")
    assert env(app) == REDIRECTED
    moved, ours = app["volumeMounts"]
    assert moved == {"name": "kube-api-access-x", "mountPath": PATH_MOVED_ACCOUNT, "readOnly": True}
    assert moved in sidecar(pod)["volumeMounts"]
    assert (ours["mountPath"], ours["readOnly"]) == (PATH_SERVICE_ACCOUNT, True)
    # Other users cannot follow a link in the sticky root of a volume in memory.
    [root] = [path for path, volume in mounts(sidecar(pod)).items() if volume == ours["name"]]
    assert str(options(pod)["pass_through"]) == f"{root}/{ours['subPath']}"


def test_l15_each_container_keeps_its_own_account_and_others_are_left_alone() -> None:
    alone = [container("logs", ""), container("istio-proxy"), container("linkerd-proxy")]
    first = [container("istio-init"), container("migrate", "admin"), container("agent", restartPolicy="Always")]
    spec = {"initContainers": first, "containers": [*alone, container("app", "own")]}
    pod = controller({**spec, "automountServiceAccountToken": False})
    pod["metadata"]["annotations"]["kubectl.kubernetes.io/default-container"] = "app"
    for injection in (INJECTION, IN_MANIFEST):
        found = inject(pod, injection)
        moved = {one["name"]: mounts(one).get(PATH_MOVED_ACCOUNT) for one in containers_of(found["spec"])}
        assert {name: volume for name, volume in moved.items() if volume} == {
            "leaderlease": "own",
            "migrate": "admin",
            "agent": "kube-api-access-x",
            "app": "own",
        }
        assert [named(found, one["name"]) for one in (*alone, first[0])] == [*alone, first[0]]


@pytest.mark.parametrize(
    "address",
    [
        [{"name": HOST, "value": "api.example"}],
        [{"name": PORT, "value": "6443"}, {"name": HOST, "value": "127.0.0.1"}],
        [{"name": HOST, "valueFrom": {"configMapKeyRef": {"name": "api", "key": "host"}}}],
        [
            {"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.hostIP"}}},
            {"name": "API", "value": "$(IP)"},
            {"name": HOST, "value": "$(API)"},
        ],
    ],
    ids=["name", "proxy on the host", "valueFrom", "references"],
)
def test_l15_applications_address_of_the_api_server_moves_to_the_endpoint(address: list[Any]) -> None:
    own = [{"name": HOST, "value": "overridden"}, {"name": "PASSWORD", "value": "secret"}, *address]
    pod = inject(controller({"containers": [container(env=own)]}), INJECTION)
    assert sidecar(pod)["env"] == [*sidecar(inject(controller(), INJECTION))["env"], *address]
    found = [(one["name"], one["value"]) for one in named(pod, "app")["env"] if one["name"] in REDIRECTED]
    assert found == [*REDIRECTED.items()]


def test_l15_endpoint_does_not_become_its_own_upstream() -> None:
    own = [{"name": name, "value": value} for name, value in REDIRECTED.items()]
    assert inject(controller({"containers": [container(env=own)]}), INJECTION) == inject(controller(), INJECTION)


def test_l15_container_with_another_api_server_is_left_alone_with_a_warning() -> None:
    hosts = {"app": "api.example", "same": "api.example", "other": "other.example"}
    containers = [container(name, env=[{"name": HOST, "value": host}]) for name, host in hosts.items()]
    pod = inject(controller({"containers": containers}), INJECTION)
    assert (env(named(pod, "same")), named(pod, "other")) == (REDIRECTED, containers[2])
    assert "'other' bypasses" in pod["metadata"]["annotations"]["leaderlease.dev/warning"]


def test_manifest_gets_a_token_only_if_the_pod_does_not_decide_about_it() -> None:
    pod = inject(controller({"containers": [container(account=""), container("logs", "")]}), IN_MANIFEST)
    assert {mounts(one)[PATH_MOVED_ACCOUNT] for one in containers_of(pod["spec"])} == {"leaderlease-api-access"}
    pod = inject(controller({"containers": [container(account="own"), container("logs", "")]}), IN_MANIFEST)
    assert named(pod, "logs") == container("logs", "")
    with pytest.raises(ConfigError, match="no container mounts a service account"):
        inject(controller({"containers": [container(account="")], "automountServiceAccountToken": False}), IN_MANIFEST)


def test_l15_without_pass_through_the_program_gets_only_a_kubeconfig() -> None:
    own = [{"name": "KUBERNETES_SERVICE_HOST", "value": "elsewhere"}]
    pod = inject(controller({"containers": [container(env=own)]}, pass_through="false"), INJECTION)
    app = named(pod, "app")
    assert env(app) == {"LEADERLEASE_KUBECONFIG": "/leaderlease/kubeconfig", "KUBERNETES_SERVICE_HOST": "elsewhere"}
    assert mounts(app) == {PATH_SERVICE_ACCOUNT: "kube-api-access-x", "/leaderlease": "leaderlease"}
    assert (str(options(pod)["kubeconfig"]), options(pod)["pass_through"]) == ("/leaderlease/kubeconfig", None)


@pytest.mark.parametrize(
    ("app", "told"),
    [
        (container(env=[{"name": HOST, "value": "$(API)"}], envFrom=[{}]), ("'app'", HOST, "$(API)", "envFrom")),
        (container(volumeMounts=[{"name": "ca", "mountPath": f"{PATH_SERVICE_ACCOUNT}/ca.crt"}]), ("'app'", "ca.crt")),
        (container(volumeMounts=[{"name": "x", "mountPath": PATH_MOVED_ACCOUNT}]), ("'app'", PATH_MOVED_ACCOUNT)),
        (container(account=""), ("no container", "automountServiceAccountToken")),
    ],
    ids=["envFrom", "own CA", "moved path", "no account"],
)
def test_l15_pod_that_would_defeat_pass_through_is_refused(app: dict[str, Any], told: tuple[str, ...]) -> None:
    refusal(controller({"containers": [app]}), *told, "pass-through")


@pytest.mark.parametrize(
    ("containers", "told"),
    [
        ([container(account=""), container("helper")], "'app' bypasses the Lease endpoint"),
        ([container(env=[{"name": "KUBECONFIG", "value": "/etc/config"}])], "'app' sets KUBECONFIG"),
    ],
    ids=["no account", "kubeconfig"],
)
def test_application_that_bypasses_the_endpoint_gets_a_warning(containers: Any, told: str) -> None:
    pod = inject(controller({"containers": containers}), INJECTION)
    assert told in pod["metadata"]["annotations"]["leaderlease.dev/warning"]
    assert not read_parameters(controller()).warnings


@pytest.mark.parametrize(
    "key",
    [
        *("health_http", "health_tcp", "health_exec", "health_failures", "drain", "drain_seconds", "priority"),
        *("app_port", "keep_while_unready", "max_remaining_seconds", "stale_after_seconds", "successor_preference"),
    ],
)
def test_l7_parameter_that_an_endpoint_cannot_obey_is_refused(key: str) -> None:
    refusal(controller(**{key: "1"}), key.replace("_", "-"), "has no effect with leaderlease.dev/lease-endpoint")


def test_l7_endpoint_for_a_second_lease_is_refused() -> None:
    refusal(controller(lease="reports"), "one lease", "billing, reports")


def test_invalid_annotations_of_an_endpoint_are_refused() -> None:
    for text in ("", "true", "billing", "a/b/c", "shop/$(POD_NAME)"):
        refusal(controller(lease_endpoint=text), "leaderlease.dev/lease-endpoint", repr(text), "NAMESPACE/NAME")
    refusal(controller(pass_through="maybe"), "pass-through", "maybe")
    refusal(make(pass_through="false"), "pass-through has no effect without")


@pytest.mark.parametrize(
    ("text", "exempt"),
    [
        ("all", ()),
        (" All\n", ()),
        ("except /api/v1/namespaces/shop/secrets/", ("/api/v1/namespaces/shop/secrets",)),
        (
            "except\n  /apis/apps,\n  /apis/a.example/v1/roles/system:a\n",
            ("/apis/apps", "/apis/a.example/v1/roles/system:a"),
        ),
    ],
)
def test_gate_is_passed_as_a_flag_which_an_older_image_rejects(text: str, exempt: tuple[str, ...]) -> None:
    assert options(inject(controller(gate_writes=text), INJECTION))["ungated"] == exempt
    assert options(inject(controller(), INJECTION))["ungated"] is None


def test_gate_needs_an_endpoint_that_passes_through() -> None:
    field = "leaderlease.dev/gate-writes"
    refusal(make(gate_writes="all"), field, "without leaderlease.dev/lease-endpoint")
    refusal(make(gate_writes="all", sidecar="false"), field, "leaderlease.dev/sidecar")
    refusal(controller(gate_writes="all", pass_through="false"), field, "leaderlease.dev/pass-through: 'false'")


@pytest.mark.parametrize("text", ["", "true", "false", "except", "/api/v1", "all except /api/v1", "all /api/v1"])
def test_gate_is_all_or_has_exceptions(text: str) -> None:
    refusal(controller(gate_writes=text), "leaderlease.dev/gate-writes", repr(text), "'all'", "'except'")


def test_gate_has_a_limited_number_of_exceptions() -> None:
    inject(controller(gate_writes="except" + " /api/v1" * 64), INJECTION)
    refusal(controller(gate_writes="except" + " /api/v1" * 65), "leaderlease.dev/gate-writes", "64")


@pytest.mark.parametrize(
    "path",
    [
        *("secrets", "/", "/api", "/apis", "/apis/", "/healthz", "/api/secrets", "/api/v1x", "api/v1/secrets"),
        *("/api/v1/namespaces/*/secrets", "/api/v1//secrets", "/api/v1/../v1", "/api/v1/.", "/api/v1/secrets?a"),
        *("/api/v1/%73ecrets", "/api/v1/namespaces/$(POD_NAMESPACE)", "https://kubernetes/api/v1", "/api/v1/é"),
    ],
)
def test_exception_must_be_an_api_path(path: str) -> None:
    refusal(
        controller(gate_writes=f"except /apis/apps {path}"), "leaderlease.dev/gate-writes", repr(path), "/apis/GROUP"
    )


def test_port_annotation_moves_the_endpoint_away_from_a_port_of_the_program() -> None:
    spec = {"containers": [container(ports=[{"containerPort": 4042}, {"containerPort": 4040}])]}
    refusal(controller(spec), "leaderlease.dev/port", "4042")
    pod = inject(controller(spec, port="14042"), INJECTION)
    assert (str(options(pod)["listen"]), options(pod)["listen_pod"]) == ("127.0.0.1:14042", ":14043")
    assert env(named(pod, "app"))["KUBERNETES_SERVICE_PORT"] == "14042"


def test_l19_defaults_for_ordinary_sidecars_do_not_starve_or_refuse_an_endpoint() -> None:
    usual = {"requests": {"cpu": "50m", "memory": "64Mi"}, "limits": {"memory": "256Mi"}}
    assert read_parameters(controller()).resources == usual
    defaults = {"resources-limits-memory": "64Mi", "resources-limits-cpu": "50m", "resources-requests-cpu": "200m"}
    defaults |= {"stale-after-seconds": "5", "successor-preference": "none", "step-down-grace-seconds": "0"}
    found = read_parameters(controller(), {**defaults, "log-level": "debug", "run-as-user": "pod"})
    assert found.resources == {
        "requests": {"cpu": "200m", "memory": "64Mi"},
        "limits": {"cpu": "500m", "memory": "256Mi"},
    }
    assert (found.flags, found.run_as_user) == (("--log-level", "debug"), None)


def test_l19_endpoint_fits_quotas_and_limit_ranges_that_leave_it_enough() -> None:
    def limits(policies: Policies) -> Any:
        return read_parameters(controller(resources_requests_cpu="50m"), {}, policies).resources["limits"]

    def at_most(memory: str) -> Policies:
        return Policies(limit_ranges=({"spec": {"limits": [{"type": "Container", "max": {"memory": memory}}]}},))

    assert limits(Policies(quotas=({"spec": {"hard": {"limits.cpu": "9"}}},))) == {"cpu": "500m", "memory": "256Mi"}
    assert limits(at_most("128Mi")) == {"memory": "128Mi"}
    with pytest.raises(ConfigError, match="at least 64Mi"):
        limits(at_most("48Mi"))
    [warning] = read_parameters(controller(resources_limits_memory="48Mi")).warnings
    assert "memory limit is 48Mi" in warning


@pytest.mark.parametrize("passes", ["true", "false"])
def test_second_injection_changes_nothing_and_restores_a_removed_endpoint(passes: str) -> None:
    pod = inject(controller(pass_through=passes), INJECTION)
    assert inject(pod, INJECTION) is pod
    stripped = copy.deepcopy(pod)
    del stripped["spec"]["initContainers"]
    assert inject(stripped, INJECTION) == pod


def test_pod_that_lost_its_endpoint_and_the_annotation_gets_its_account_back() -> None:
    pod = inject(controller(), INJECTION)
    del pod["spec"]["initContainers"], pod["metadata"]["annotations"]["leaderlease.dev/lease-endpoint"]
    app = named(inject(pod, INJECTION), "app")
    assert mounts(app) == {PATH_SERVICE_ACCOUNT: "kube-api-access-x", "/leaderlease": "leaderlease"}
    assert not env(app).keys() & REDIRECTED


def test_copy_for_debugging_passes_requests_through_but_does_not_compete() -> None:
    pod = inject(controller(), INJECTION)
    assert variables(pod)["LEADERLEASE_POD_LABEL"] == "metadata.labels['leaderlease.dev/inject']"
    pod["metadata"]["annotations"] = {}
    assert variables(stand_by(pod))["LEADERLEASE_POD_LABEL"] == "false"
    assert options(stand_by(pod))["pass_through"] is not None


def test_event_of_a_pod_without_its_endpoint_says_where_it_elects() -> None:
    body = controller()
    body["metadata"] |= {"name": "billing-0", "namespace": "kube-system", "uid": "0123456789"}
    now = "2030-01-01T00:00:00.000Z"
    [post] = plan_pod(pod_of(body), ["billing"], is_injecting=True, now=now)
    assert "elects at the API server" in post.body["note"]
    assert "excludes namespace kube-system" in post.body["note"]
