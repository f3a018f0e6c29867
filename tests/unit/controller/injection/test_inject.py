"""Sidecar injection as a pure function from pod to pod."""

import copy

import pytest

from leaderlease.controller.injection.inject import Injection, inject, patch, stand_by
from leaderlease.controller.injection.parameters import check_defaults, read_parameters
from leaderlease.controller.injection.sizing import Policies
from leaderlease.controller.kube.pods import sidecar_state
from leaderlease.conventions.sidecar import PORT_API
from support.pods import CA, INJECTION, Pod, flags, make, sidecar, variables

# --- injected content ---


def test_sidecar_is_injected_as_native_sidecar_before_other_init_containers() -> None:
    """Starting the sidecar first makes its API available to the application's init containers."""
    pod = inject(make("billing", {"initContainers": [{"name": "migrate", "image": "app:1"}]}), INJECTION)
    assert [one["name"] for one in pod["spec"]["initContainers"]] == ["leaderlease", "migrate"]
    assert sidecar(pod)["restartPolicy"] == "Always"
    assert sidecar(pod)["image"] == "agent:1"


def test_sidecar_probes_check_api_availability_instead_of_leadership() -> None:
    """A probe that passed only on the leader would block rollouts.

    The readiness probe uses the sidecar's port on the pod IP, which the kubelet can reach.
    """
    pod = inject(make(), INJECTION)
    assert sidecar(pod)["readinessProbe"]["httpGet"] == {"path": "/readyz", "port": "leaderlease"}
    assert sidecar(pod)["ports"] == [{"name": "leaderlease", "containerPort": 4041, "protocol": "TCP"}]
    assert flags(pod)["--listen-pod"] == [":4041"]
    assert flags(pod)["--listen"] == [f"127.0.0.1:{PORT_API}"]
    assert "livenessProbe" not in sidecar(pod)


def test_application_containers_get_sidecar_url_and_read_only_leader_file() -> None:
    spec = {"initContainers": [{"name": "migrate", "image": "app:1"}]}
    pod = inject(make("billing", spec, port="5050"), INJECTION)
    for container in (pod["spec"]["initContainers"][1], *pod["spec"]["containers"]):
        env = {one["name"]: one["value"] for one in container["env"]}
        assert env == {
            "LEADERLEASE_URL": "http://127.0.0.1:5050",
            "LEADERLEASE_FILE": "/leaderlease/leader.json",
            "LEADERLEASE_LOCK_FILE": "/leaderlease/app.lock",
        }
        assert container["volumeMounts"] == [{"name": "leaderlease", "mountPath": "/leaderlease", "readOnly": True}]
    assert flags(pod)["--file"] == ["/leaderlease/leader.json"]


def test_sidecar_state_volume_is_not_mounted_in_application() -> None:
    """The state volume contains the holder's nonce, and anyone who knows the nonce can release the lease."""
    pod = inject(make(), INJECTION)
    mounts = {one["mountPath"]: one["name"] for one in sidecar(pod)["volumeMounts"]}
    private = mounts[flags(pod)["--state-dir"][0]]
    assert private not in {one["name"] for one in pod["spec"]["containers"][0]["volumeMounts"]}


@pytest.mark.parametrize("name", ["LEADERLEASE_URL", "LEADERLEASE_LOCK_FILE"])
def test_existing_environment_variable_is_not_overwritten(name: str) -> None:
    env = [{"name": name, "value": "elsewhere"}]
    pod = make()
    pod["spec"]["containers"][0]["env"] = env
    found = inject(pod, INJECTION)["spec"]["containers"][0]["env"]
    assert [one["value"] for one in found if one["name"] == name] == ["elsewhere"]


def test_identity_volume_contains_service_account_token_and_ca() -> None:
    """The nodes' CA comes from a pod annotation, so the namespace needs no ConfigMap."""
    pod = inject(make(token_seconds="600"), INJECTION)
    volume = next(one for one in pod["spec"]["volumes"] if one["name"] == "leaderlease-identity")
    token, authority = volume["projected"]["sources"]
    assert token["serviceAccountToken"] == {"audience": "leaderlease", "expirationSeconds": 600, "path": "token"}
    [item] = authority["downwardAPI"]["items"]
    assert item == {"path": "ca.crt", "fieldRef": {"fieldPath": "metadata.annotations['leaderlease.dev/ca']"}}
    assert pod["metadata"]["annotations"]["leaderlease.dev/ca"] == CA
    assert flags(pod)["--tls-ca"] == ["/var/run/secrets/leaderlease.dev/ca.crt"]
    assert flags(pod)["--token-file"] == ["/var/run/secrets/leaderlease.dev/token"]


def test_identity_volume_is_omitted_when_there_is_no_ca_or_token_audience() -> None:
    pod = inject(make(), Injection(image="agent:1", endpoints=("node:7400",), audience=""))
    assert {one["name"] for one in pod["spec"]["volumes"]} == {"leaderlease", "leaderlease-state"}
    assert not {"--tls-ca", "--token-file"} & flags(pod).keys()


def test_sidecar_gets_pod_identity_from_downward_api() -> None:
    assert variables(inject(make(), INJECTION)) == {
        "POD_NAME": "metadata.name",
        "POD_NAMESPACE": "metadata.namespace",
        "POD_UID": "metadata.uid",
        "NODE_NAME": "spec.nodeName",
        "LEADERLEASE_POD_LABEL": "metadata.labels['leaderlease.dev/inject']",
        "LEADERLEASE_LOCK_FILE": "/leaderlease/app.lock",
    }


def test_empty_inject_label_is_not_passed_to_sidecar() -> None:
    """The label is empty because an annotation lists the leases instead.

    If the sidecar received the empty value, it would assume that the label is missing and would not campaign.
    """
    assert "LEADERLEASE_POD_LABEL" not in variables(inject(make("", lease="billing"), INJECTION))


def test_default_injection_uses_only_flags_that_older_images_support() -> None:
    app = {"name": "app", "readinessProbe": {"tcpSocket": {"port": 8080}}}
    assert set(flags(inject(make("billing", {"containers": [app]}), INJECTION))) == {
        *("--lease", "--endpoints", "--listen", "--listen-pod", "--state-dir", "--file", "--token-file", "--tls-ca"),
        *("--log-level", "--successor-preference"),
    }


@pytest.mark.parametrize(
    ("pod", "default", "is_json"),
    [(make(), "json", True), (make(log_format="JSON"), "text", True), (make(log_format="text"), "json", False)],
)
def test_json_log_format_adds_only_a_variable_to_the_sidecar(pod: Pod, default: str, is_json: bool) -> None:
    expected = inject(make(), INJECTION)
    assert "LEADERLEASE_LOG_FORMAT" not in variables(expected)
    if is_json:
        sidecar(expected)["env"].append({"name": "LEADERLEASE_LOG_FORMAT", "value": "json"})
    asked = read_parameters(pod, check_defaults({"log-format": default}))
    assert inject(pod, INJECTION, asked)["spec"] == expected["spec"]


@pytest.mark.parametrize("drain", ["none", "tcp:http"])
def test_prestop_hook_tells_the_sidecar_that_the_kubelet_stops_it(drain: str) -> None:
    pod = inject(make(drain=drain), INJECTION)
    [state] = flags(pod)["--state-dir"]
    assert sidecar(pod)["lifecycle"]["preStop"] == {"exec": {"command": ["touch", f"{state}/terminating"]}}


@pytest.mark.parametrize(("fields", "is_reported"), [({}, True), ({"restartPolicy": "Always"}, False)])
def test_prestop_hook_reports_init_containers_that_the_kubelet_does_not_wait_for(
    fields: dict[str, str], is_reported: bool
) -> None:
    pod = inject(make("billing", {"initContainers": [{"name": "migrate", "image": "app:1", **fields}]}), INJECTION)
    [state] = flags(pod)["--state-dir"]
    assert (f"{state}/has-init-containers" in sidecar(pod)["lifecycle"]["preStop"]["exec"]["command"]) is is_reported


def test_sidecar_does_not_require_ca_annotation_when_tls_is_disabled() -> None:
    pod = inject(make(), Injection(image="agent:1", endpoints=("node:7400",)))
    pod["metadata"]["annotations"] = {}
    assert stand_by(pod) is pod


def test_sidecar_meets_restricted_pod_security_standard() -> None:
    """The sidecar also has a read-only root file system."""
    assert sidecar(inject(make(), INJECTION))["securityContext"] == {
        "allowPrivilegeEscalation": False,
        "capabilities": {"drop": ["ALL"]},
        "readOnlyRootFilesystem": True,
        "runAsNonRoot": True,
        "runAsUser": 65532,
        "runAsGroup": 65532,
        "seccompProfile": {"type": "RuntimeDefault"},
    }
    context = sidecar(inject(make(run_as_user="pod"), INJECTION))["securityContext"]
    assert "runAsUser" not in context
    assert context["runAsNonRoot"] is True


# --- when injection applies ---


def test_second_injection_changes_nothing() -> None:
    """The webhook may be reinvoked, or receive a pod that `leaderlease inject` has already processed."""
    once = inject(make(), INJECTION)
    assert once["metadata"]["annotations"]["leaderlease.dev/status"] == "injected"
    assert inject(once, INJECTION) is once
    assert patch(once, once) == []


def test_inject_does_not_mutate_its_input() -> None:
    pod = make()
    before = copy.deepcopy(pod)
    inject(pod, INJECTION)
    assert pod == before


@pytest.mark.parametrize(
    ("state", "pod"),
    [
        ("off", make(None)),
        ("off", make("false")),
        ("host network", make("billing", {"hostNetwork": True})),
        ("own", make("billing", {"initContainers": [{"name": "leaderlease", "image": "mine"}]})),
        ("own", make("billing", {"containers": [{"name": "leaderlease", "image": "mine"}]})),
        ("injected", make("billing", {"initContainers": [{"name": "leaderlease"}]}, status="injected")),
        ("windows", make("billing", {"os": {"name": "windows"}})),
    ],
)
def test_ineligible_or_already_injected_pod_is_returned_unchanged(state: str, pod: Pod) -> None:
    assert sidecar_state(pod) == state
    assert inject(pod, INJECTION) is pod


def test_host_network_pod_is_injected_when_it_opts_in() -> None:
    """In a pod with ``hostNetwork``, the sidecar listens on the host's ports."""
    pod = make("billing", {"hostNetwork": True}, host_network="true")
    assert sidecar(inject(pod, INJECTION))["name"] == "leaderlease"


def waits_with(pod: Pod, *limit_ranges: Pod) -> set[str]:
    """Return what holds back the containers of a pod until its sidecar answers."""
    ours = sidecar(inject(pod, INJECTION, read_parameters(pod, policies=Policies(limit_ranges))))
    return {"startupProbe", "postStart"} & {*ours, *ours.get("lifecycle", ())}


def test_pod_on_the_host_network_waits_for_a_delayed_startup_probe() -> None:
    """There, a hook could end before the sidecar has found that another pod has its ports."""
    pod = make("billing", {"hostNetwork": True}, host_network="true")
    assert waits_with(pod) == {"startupProbe"}
    assert sidecar(inject(pod, INJECTION))["startupProbe"]["initialDelaySeconds"] == 1


@pytest.mark.parametrize(("limit", "wait"), [("10m", "startupProbe"), ("199m", "startupProbe"), ("0.2", "postStart")])
def test_sidecar_with_a_low_cpu_limit_has_a_startup_probe_instead_of_the_hook(limit: str, wait: str) -> None:
    """While a hook waits, the kubelet neither shows the log nor stops the pod."""
    limit_range = {"spec": {"limits": [{"type": "Container", "default": {"cpu": limit}}]}}
    assert waits_with(make(resources_limits_cpu=limit)) == {wait}
    assert waits_with(make(resources_limits_cpu=limit, lease_endpoint="shop/lock", pass_through="false")) == {wait}
    assert waits_with(make("billing", {"resources": {"limits": {"cpu": limit}}})) == {wait}
    assert waits_with(make(), limit_range) == {wait}
    assert waits_with(make(resources_limits_cpu="1"), limit_range) == {"postStart"}


def test_sidecar_without_a_cpu_limit_has_no_startup_probe() -> None:
    """The probe would delay the application by one of the kubelet's periods."""
    assert waits_with(make()) == waits_with(make(resources_limits_cpu="0")) == {"postStart"}


def test_sidecar_with_a_startup_probe_keeps_its_stop_hook() -> None:
    slow, usual = (sidecar(inject(pod, INJECTION)) for pod in (make(resources_limits_cpu="10m"), make()))
    assert slow["lifecycle"] == {"preStop": usual["lifecycle"]["preStop"]}


def test_json_patch_transforms_original_pod_into_injected_pod() -> None:
    """The patch replaces whole fields of ``metadata`` and ``spec`` and changes nothing else."""
    before = make()
    del before["metadata"]["annotations"]
    after = inject(before, INJECTION)
    result = copy.deepcopy(before)
    for change in patch(before, after):
        _, part, key = change["path"].split("/")
        assert change["op"] == "add"
        result[part][key] = change["value"]
    assert result == after
