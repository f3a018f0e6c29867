"""Sidecar injection by a real operator's webhook, called by a real API server."""

import base64
import copy
import http.client
import json
import ssl
import subprocess
import sys
from collections.abc import Iterator
from datetime import UTC, datetime
from itertools import count
from pathlib import Path
from typing import Any

import pytest
import trustme
import yaml

from leaderlease import blocking
from leaderlease.controller.injection.inject import inject
from leaderlease.controller.injection.sizing import quantity
from support.apiserver import ApiError, ApiServer
from support.mirror import announce
from support.operators import Replica
from support.pods import INJECTION, variables
from support.processes import Quorum
from support.program import free_ports
from support.refusals import names, refused
from support.tables import first_in_ci
from support.waiting import until

GROUP = "/apis/leaderlease.dev/v1alpha1"
WEBHOOKS = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations"
QUORUM = "injectors"
POD_RESOURCES_SINCE = (1, 34)
"""The first Kubernetes version whose API server preserves a pod's ``spec.resources``."""
TAKEN_S = 30.0
"""The longest wait for the API server to apply new configuration, or for the operator to load a new certificate."""

pytestmark = pytest.mark.timeout(180)
_numbers = count()


class Injector:
    """An operator that serves the injection webhook, and the webhook's registration with the API server."""

    def __init__(self, api: ApiServer, home: Path) -> None:
        self.api = api
        self.home = home
        self.authority = trustme.CA()
        (self.port,) = free_ports(1)
        self.replica: Replica | None = None
        self.endpoints: list[str] = []
        self._starts = 0

    def start(self) -> Replica:
        """Start the operator and wait until it is ready."""
        self._starts += 1
        self.replica = Replica(self.api, self.home, f"injector-{self._starts}", self.options())
        until("the operator is ready", lambda: self.replica is not None and self.replica.http("/readyz") == "ok\n")
        return self.replica

    def options(self) -> tuple[str, ...]:
        """Return the operator's flags."""
        files = ("--webhook-cert", str(self.home / "tls.crt"), "--webhook-key", str(self.home / "tls.key"))
        listen = ("--webhook-listen", f"127.0.0.1:{self.port}")
        return ("--lease-quorum", QUORUM, *listen, *files, "--inject-image", "agent:1", "--resync", "5")

    def issue(self, **options: Any) -> bytes:
        """Issue and return a certificate from the current CA, replacing the TLS files as a Secret update would."""
        issued = self.authority.issue_cert("127.0.0.1", **options)
        for name, blob in (("tls.crt", issued.cert_chain_pems[0]), ("tls.key", issued.private_key_pem)):
            blob.write_to_path(self.home / f"{name}.new")
            (self.home / f"{name}.new").replace(self.home / name)
        return issued.cert_chain_pems[0].bytes()

    def register(self) -> None:
        """Register the webhook with the API server, as the chart does."""
        webhook = {
            "name": "inject.leaderlease.dev",
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "failurePolicy": "Ignore",
            "timeoutSeconds": 5,
            "reinvocationPolicy": "IfNeeded",
            "objectSelector": {"matchExpressions": [{"key": "leaderlease.dev/inject", "operator": "Exists"}]},
            "namespaceSelector": {"matchLabels": {"injection": "tested"}},
            "rules": [
                {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["CREATE"]},
            ],
            "clientConfig": {
                "url": f"https://127.0.0.1:{self.port}/mutate",
                "caBundle": base64.b64encode(self.authority.cert_pem.bytes()).decode(),
            },
        }
        body = {
            "apiVersion": "admissionregistration.k8s.io/v1",
            "kind": "MutatingWebhookConfiguration",
            "metadata": {"name": "leaderlease"},
            "webhooks": [webhook],
        }
        self.api.apply(body, WEBHOOKS)

    def served(self) -> bytes:
        """Return the certificate that the webhook currently serves."""
        return ssl.get_server_certificate(("127.0.0.1", self.port), timeout=5).encode()

    def post(self, body: bytes) -> tuple[int, str]:
        """Send a body to the webhook as the API server would."""
        context = ssl.create_default_context(cadata=self.authority.cert_pem.bytes().decode())
        connection = http.client.HTTPSConnection("127.0.0.1", self.port, timeout=10, context=context)
        try:
            connection.request("POST", "/mutate", body, {"Content-Type": "application/json"})
            answer = connection.getresponse()
            return answer.status, answer.read().decode()
        finally:
            connection.close()


@pytest.fixture(scope="module")
def injector(api: ApiServer, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Injector]:
    """A quorum, an operator, and a webhook that the API server calls."""
    home = tmp_path_factory.mktemp("injector")
    found = Injector(api, home)
    found.issue()
    nodes = Quorum(tmp_path_factory.mktemp("quorum"), auto_declare=False)
    try:
        nodes.start()
        found.endpoints = list(nodes.endpoints)
        announce(nodes, api, QUORUM)
        found.start()
        found.register()
        yield found
    finally:
        if found.replica is not None:
            found.replica.stop()
        nodes.stop()
        for path in (f"{WEBHOOKS}/leaderlease", f"{GROUP}/leaderquorums/{QUORUM}"):
            if api.is_running and api.get(path) is not None:
                api.request("DELETE", path)


@pytest.fixture
def shop(api: ApiServer, injector: Injector) -> str:
    """A fresh namespace that enforces the `restricted` Pod Security level and has sidecar injection enabled."""
    name = f"injected-{next(_numbers)}"
    labels = {"pod-security.kubernetes.io/enforce": "restricted", "injection": "tested"}
    api.apply(
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}}, "/api/v1/namespaces"
    )
    until(
        "the API server calls the webhook here",
        lambda: "initContainers" in create(api, name, pod("probe"), "?dryRun=All")["spec"],
        TAKEN_S,
    )
    return name


def pod(label: str | None = "billing", **annotations: str) -> dict[str, Any]:
    """Return a Deployment-style pod that meets the `restricted` Pod Security level."""
    context = {
        "allowPrivilegeEscalation": False,
        "runAsNonRoot": True,
        "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    }
    app = {
        "name": "app",
        "image": "app:1",
        "securityContext": context,
        "ports": [{"name": "http", "containerPort": 80}],
    }
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "generateName": "billing-",
            "labels": {"app": "billing", **({"leaderlease.dev/inject": label} if label is not None else {})},
            "annotations": {f"leaderlease.dev/{key.replace('_', '-')}": text for key, text in annotations.items()},
        },
        # The test API server does not set a default service account.
        "spec": {"serviceAccountName": "default", "containers": [app]},
    }


def create(api: ApiServer, namespace: str, body: dict[str, Any], query: str = "") -> dict[str, Any]:
    """Create a pod and return the stored object."""
    return dict(api.request("POST", f"/api/v1/namespaces/{namespace}/pods{query}", body))


def declare(api: ApiServer, namespace: str, name: str = "billing", **spec: Any) -> None:
    """Apply a LeaderLease."""
    body = {
        "apiVersion": "leaderlease.dev/v1alpha1",
        "kind": "LeaderLease",
        "metadata": {"name": name, "namespace": namespace},
        "spec": {"quorum": QUORUM, **spec},
    }
    api.apply(body, f"{GROUP}/namespaces/{namespace}/leaderleases")


def reasons(api: ApiServer, namespace: str) -> dict[str, str]:
    """Map the reason of each pod Event in the namespace to its message."""
    found = api.request("GET", f"/apis/events.k8s.io/v1/namespaces/{namespace}/events")["items"]
    return {event["reason"]: event["note"] for event in found if event["regarding"]["kind"] == "Pod"}


# --- admission ---


def test_injected_pod_passes_restricted_pod_security_level(api: ApiServer, shop: str, injector: Injector) -> None:
    """The sidecar is a restartable init container, configured with the endpoints of the lease's quorum."""
    declare(api, shop)
    found = create(api, shop, pod())
    [first] = found["spec"]["initContainers"]
    assert (first["name"], first["restartPolicy"], first["image"]) == ("leaderlease", "Always", "agent:1")
    quorum = api.get(f"{GROUP}/leaderquorums/{QUORUM}")
    assert ",".join(quorum["spec"]["endpoints"]) in first["args"]
    assert found["metadata"]["annotations"]["leaderlease.dev/status"] == "injected"
    assert found["metadata"]["annotations"]["leaderlease.dev/quorum"] == QUORUM
    env = {one["name"]: one.get("value") for one in found["spec"]["containers"][0]["env"]}
    assert env["LEADERLEASE_URL"] == "http://127.0.0.1:4040"


def test_pod_without_sidecar_gets_its_directory_once_and_a_role(api: ApiServer, shop: str) -> None:
    declare(api, shop)
    found = create(api, shop, pod(sidecar="false"))
    assert "initContainers" not in found["spec"]
    [app] = found["spec"]["containers"]
    assert {"name": "LEADERLEASE_POD_DIR", "value": app["volumeMounts"][-1]["mountPath"]} in app["env"]
    metadata = {"name": "again", **{part: found["metadata"][part] for part in ("labels", "annotations")}}
    assert create(api, shop, {"metadata": metadata, "spec": found["spec"]})["spec"] == found["spec"]
    path = f"/api/v1/namespaces/{shop}/pods/again"
    until("it has a role", lambda: api.get(path)["metadata"]["labels"].get("leaderlease.dev/role") == "standby")


def test_fixture_namespace_enforces_restricted_pod_security_level(api: ApiServer, shop: str) -> None:
    """Without enforcement, the tests that create injected pods in this namespace would not prove compliance."""
    body = pod()
    del body["spec"]["containers"][0]["securityContext"]
    with pytest.raises(ApiError, match="violates PodSecurity") as error:
        create(api, shop, body)
    assert "leaderlease" not in error.value.message.partition("violates")[2]


@pytest.mark.parametrize(
    "annotations",
    [
        {"health_http": "http/healthz", "health_failures": "2", "drain": "health"},
        {"app_port": "http", "max_remaining_seconds": "5"},
        {"run_as_user": "1000", "resources_limits_memory": "48Mi", "resources_requests_cpu": "5m"},
        {"lease": "reports,carts", "port": "5050", "token_seconds": "600", "image_pull_policy": "Never"},
    ],
)
def test_pod_with_valid_sidecar_annotations_is_admitted(api: ApiServer, shop: str, annotations: dict[str, str]) -> None:
    found = create(api, shop, pod(**annotations))
    assert found["spec"]["initContainers"][0]["name"] == "leaderlease"


def test_sidecar_can_be_configured_to_inherit_the_user_id_of_its_pod(api: ApiServer, shop: str) -> None:
    body = pod(run_as_user="pod")
    body["spec"]["securityContext"] = {"runAsUser": 4242}
    first = create(api, shop, body)["spec"]["initContainers"][0]
    assert "runAsUser" not in first["securityContext"]


@pytest.mark.parametrize(
    ("body", "what"),
    [
        (pod(port="http"), ("leaderlease.dev/port", "'http'", "65534")),
        (pod(""), ("leaderlease.dev/inject", "''")),
        (pod(sidecar="false", port="5050"), ("leaderlease.dev/sidecar", "leaderlease.dev/port")),
        (pod(prot="1"), "leaderlease.dev/prot"),
        (pod(quorum="nowhere"), ("leaderlease.dev/quorum", "'nowhere'")),
    ],
)
def test_pod_with_invalid_label_or_annotation_is_rejected_with_one_line_message(
    api: ApiServer, shop: str, body: dict[str, Any], what: str | tuple[str, ...]
) -> None:
    """`failurePolicy: Ignore` applies only to webhook failures, so an invalid pod is still rejected."""
    with pytest.raises(ApiError) as error:
        create(api, shop, body)
    refused(error.value, error.value.status, what)
    assert "\n" not in error.value.message


def test_pod_whose_wrapper_would_compete_with_its_sidecar_is_rejected(api: ApiServer, shop: str) -> None:
    body = pod()
    body["spec"]["containers"][0]["command"] = ["leaderlease", "run", "--lease", f"{shop}/billing", "--", "work"]
    assert "leaderlease.dev/sidecar" in refusal_of(api, shop, body)


def test_pod_that_refers_to_two_quorums_is_rejected(api: ApiServer, shop: str, injector: Injector) -> None:
    """A sidecar connects to one quorum, so all of the pod's leases and its quorum annotation must agree."""
    declare(api, shop)
    other = {
        "apiVersion": "leaderlease.dev/v1alpha1",
        "kind": "LeaderQuorum",
        "metadata": {"name": "second"},
        "spec": {"endpoints": ["127.0.0.1:1"]},
    }
    api.apply(other, f"{GROUP}/leaderquorums")
    declare(api, shop, "reports", quorum="second")

    try:
        until("known", lambda: "second" in refusal_of(api, shop, pod("billing.reports")))
        assert "'second', but LeaderLease" in refusal_of(api, shop, pod("billing", quorum="second"))
    finally:
        api.request("DELETE", f"{GROUP}/leaderquorums/second")


def test_webhook_does_not_add_a_second_sidecar_to_a_manually_injected_pod(
    api: ApiServer, shop: str, tmp_path: Path
) -> None:
    body = pod()
    body["metadata"]["name"] = body["metadata"].pop("generateName").rstrip("-")
    file = tmp_path / "pod.yaml"
    file.write_text(yaml.safe_dump(body))
    command = [sys.executable, "-m", "leaderlease", "inject", "-f", str(file), "--endpoints", "node:7400"]
    wanted = yaml.safe_load(subprocess.run(command, check=True, capture_output=True, text=True, timeout=60).stdout)
    found = create(api, shop, wanted)
    assert len(found["spec"]["initContainers"]) == 1
    assert found["spec"]["initContainers"][0]["args"] == wanted["spec"]["initContainers"][0]["args"]


@pytest.mark.parametrize(
    ("kept", "label"),
    [
        ((), "metadata.labels['leaderlease.dev/inject']"),
        (("annotations",), "metadata.labels['leaderlease.dev/inject']"),
        (("labels",), "false"),
        (("labels", "annotations"), "metadata.labels['leaderlease.dev/inject']"),
    ],
)
def test_debug_copy_of_injected_pod_is_admitted(api: ApiServer, shop: str, kept: tuple[str, ...], label: str) -> None:
    """In a copied pod, LEADERLEASE_POD_LABEL normally refers to the pod's inject label.

    The variable is set to "false" if the copy has the label but lacks the annotation with the CA certificate.
    """
    original = inject(pod(), INJECTION)
    metadata = {"name": "copy", **{part: original["metadata"][part] for part in kept}}
    found = create(api, shop, {**original, "metadata": metadata})
    assert variables(found)["LEADERLEASE_POD_LABEL"] == label
    assert len(found["spec"]["initContainers"]) == 1


# --- resources -----------------------------------------------------------------------------------------------

SIZE = {"cpu": "200m", "memory": "256Mi"}
SIZED = {"requests": SIZE, "limits": SIZE}
DEFAULT = {"requests": {"cpu": "10m", "memory": "44Mi"}, "limits": {"memory": "64Mi"}}
KEEP_GUARANTEED = {
    f"resources_{kind}_{name}": amount
    for kind in ("requests", "limits")
    for name, amount in (("cpu", "100m"), ("memory", "64Mi"))
}


def sized(app: Any = SIZED, whole: Any = None, **annotations: str) -> dict[str, Any]:
    """Return a pod with container resources ``app`` and pod-level resources ``whole``."""
    body = pod(**annotations)
    body["spec"]["containers"][0]["resources"] = app
    if whole:
        body["spec"]["resources"] = whole
    return body


def limit_range(api: ApiServer, namespace: str, item: dict[str, Any]) -> None:
    """Create a LimitRange and wait until the API server rejects a pod that violates it."""
    body = {"metadata": {"name": "limits"}, "spec": {"limits": [{"type": "Container", **item}]}}
    api.request("POST", f"/api/v1/namespaces/{namespace}/limitranges", body)
    odd = sized({"requests": {"cpu": "1m", "memory": "1"}, "limits": {"cpu": "99", "memory": "99Gi"}})
    del odd["metadata"]["labels"]
    until("the LimitRange is enforced", lambda: refusal_of(api, namespace, odd), TAKEN_S)


def quota(api: ApiServer, namespace: str, **spec: Any) -> None:
    """Create a ResourceQuota on limits, with the status that the controller manager would give it."""
    path, hard = f"/api/v1/namespaces/{namespace}/resourcequotas", {"limits.cpu": "9", "limits.memory": "9Gi"}
    body = api.request("POST", path, {"metadata": {"name": "quota"}, "spec": {"hard": hard, **spec}})
    api.request("PUT", f"{path}/quota/status", {**body, "status": {"hard": hard, "used": dict.fromkeys(hard, "0")}})
    unlimited = sized({"requests": SIZE})
    del unlimited["metadata"]["labels"]
    unlimited["spec"] |= {"activeDeadlineSeconds": 9} if spec.get("scopes") == ["Terminating"] else {}
    until("the quota is enforced", lambda: refusal_of(api, namespace, unlimited), TAKEN_S)


def refusal_of(api: ApiServer, namespace: str, body: dict[str, Any]) -> str:
    """Return the API server's error message for a pod, or an empty string if the pod is admitted."""
    try:
        create(api, namespace, body, "?dryRun=All")
    except ApiError as error:
        return error.message
    return ""


def outcome(found: dict[str, Any]) -> tuple[Any, str, str]:
    """Return the sidecar's resources, the pod's QoS class and its warning annotation."""
    warning = found["metadata"]["annotations"].get("leaderlease.dev/warning", "")
    return found["spec"]["initContainers"][0]["resources"], found["status"]["qosClass"], warning


def test_warning_explains_how_to_keep_guaranteed_qos_class(api: ApiServer, shop: str) -> None:
    resources, quality, warning = outcome(create(api, shop, sized()))
    assert (resources, quality) == (DEFAULT, "Burstable")
    assert all(key.replace("_", "-") in warning for key in KEEP_GUARANTEED)
    assert until("the Event", lambda: reasons(api, shop).get("InjectionWarning")) == warning
    assert outcome(create(api, shop, sized(**KEEP_GUARANTEED)))[1:] == ("Guaranteed", "")


def test_sidecar_of_best_effort_pod_gets_resource_requests_by_default(api: ApiServer, shop: str) -> None:
    assert outcome(create(api, shop, pod())) == (DEFAULT, "Burstable", "")
    assert outcome(create(api, shop, pod(resources_requests_cpu="0", resources_limits_memory="0")))[1] == "BestEffort"


@pytest.mark.parametrize(
    ("app", "whole", "requests"),
    [
        (SIZED, SIZED, {"cpu": "0", "memory": "0"}),
        ({"requests": {"cpu": "195m"}}, SIZED, {"cpu": "5m", "memory": "44Mi"}),
        ({}, SIZED, {"cpu": "10m", "memory": "44Mi"}),
        (SIZED, {"limits": SIZE}, None),
        ({}, {"limits": {**SIZE, "memory": "60Mi"}, "requests": {**SIZE, "memory": "60Mi"}}, None),
    ],
)
def test_pod_with_pod_level_resources_keeps_guaranteed_qos_class(
    api: ApiServer, shop: str, app: Any, whole: Any, requests: Any
) -> None:
    found = create(api, shop, sized(app, whole))
    if api.version < POD_RESOURCES_SINCE:
        assert ("resources" in found["spec"], outcome(found)[0]) == (False, DEFAULT)
        return
    resources, quality, warning = outcome(found)
    assert quality == "Guaranteed"
    assert requests in (None, resources["requests"])
    assert ("spec.resources" in warning) == (resources["requests"]["cpu"] == "0")


POD_LIMITS = {"cpu": "2", "memory": "4Gi"}
POD_LEVEL = {
    "limits": ({}, {"limits": POD_LIMITS}),
    "a CPU limit": ({}, {"limits": {"cpu": "2"}}),
    "a memory limit": ({}, {"limits": {"memory": "4Gi"}}),
    "one request": ({}, {"limits": POD_LIMITS, "requests": {"cpu": "1"}}),
    "requests": ({}, {"requests": POD_LIMITS}),
    "a container's request": ({"requests": {"memory": "1Gi"}}, {"limits": POD_LIMITS}),
    "a container's limits": ({"limits": POD_LIMITS}, {"requests": {"cpu": "3", "memory": "5Gi"}}),
}
"""The resources of the container and of the pod."""


@pytest.mark.parametrize("defaults", first_in_ci([None, {"cpu": "100m"}]), ids=["no LimitRange", "LimitRange"])
def test_injection_lowers_no_pod_level_request_and_warns_if_the_pod_becomes_burstable(
    api: ApiServer, shop: str, defaults: Any
) -> None:
    """Kubernetes derives missing pod-level values before the webhooks up to 1.36, and after them since 1.37."""
    if defaults:
        limit_range(api, shop, {"defaultRequest": defaults, "min": {"cpu": "5m"}})
    for case, (app, whole) in POD_LEVEL.items():
        unlabelled = sized(app, whole)
        del unlabelled["metadata"]["labels"]
        before = create(api, shop, unlabelled, "?dryRun=All")
        endpoint = sized(app, whole, lease_endpoint=f"{shop}/lock", pass_through="false")
        # ``leaderlease inject`` cannot fit the sidecar to a LimitRange.
        manifests = [] if defaults else [inject(sized(app, whole), INJECTION)]
        for body in (sized(app, whole), endpoint, *manifests):
            after = create(api, shop, body, "?dryRun=All")
            _, quality, warning = outcome(after)
            if api.version < POD_RESOURCES_SINCE:
                assert "resources" not in after["spec"]
                continue
            wanted, found = (one["spec"]["resources"]["requests"] for one in (before, after))
            assert [name for name in wanted if quantity(found[name]) < quantity(wanted[name])] == [], case
            if before["status"]["qosClass"] == "Guaranteed":
                assert (quality == "Guaranteed") != ("spec.resources.limits" in warning), case


@pytest.mark.parametrize(
    ("item", "requests", "limits"),
    [
        ({"min": {"cpu": "50m", "memory": "128Mi"}}, ("50m", "128Mi"), (None, "128Mi")),
        ({"max": {"cpu": "2", "memory": "1Gi"}}, ("10m", "44Mi"), ("2", "64Mi")),
        ({"maxLimitRequestRatio": {"cpu": "4", "memory": "1"}}, ("25m", "64Mi"), ("100m", "64Mi")),
        ({"maxLimitRequestRatio": {"cpu": "1100m"}, "max": {"cpu": "2"}}, ("91m", "44Mi"), ("100m", "64Mi")),
        ({"type": "Pod", "max": {"memory": "312Mi"}}, ("10m", "44Mi"), (None, "56Mi")),
    ],
)
def test_sidecar_resources_are_adjusted_to_fit_limit_range(
    api: ApiServer, shop: str, item: Any, requests: Any, limits: Any
) -> None:
    limit_range(api, shop, item)
    resources = outcome(create(api, shop, sized()))[0]
    found = [(resources[kind].get("cpu"), resources[kind]["memory"]) for kind in ("requests", "limits")]
    assert found == [requests, limits]


@pytest.mark.parametrize(
    ("item", "body", "what"),
    [
        ({"min": {"cpu": "50m"}}, sized(resources_requests_cpu="20m"), ("resources-requests-cpu", "at least 50m")),
        ({"max": {"memory": "32Mi"}}, sized({}), ("resources-limits-memory", "at most 32Mi", "48Mi")),
        ({"type": "Pod", "max": {"cpu": "9", "memory": "256Mi"}}, sized(), ("resources-limits-memory", "at most 0")),
    ],
)
def test_pod_is_rejected_with_explanation_if_sidecar_cannot_fit_limit_range(
    api: ApiServer, shop: str, item: Any, body: Any, what: Any
) -> None:
    limit_range(api, shop, item)
    message = refusal_of(api, shop, body)
    assert [part for part in ("sidecar", *what) if part not in message] == []


def test_low_default_cpu_limit_for_sidecar_causes_warning(api: ApiServer, shop: str) -> None:
    limit_range(api, shop, {"default": {"cpu": "10m"}, "max": {"cpu": "1"}})
    resources, _, warning = outcome(create(api, shop, pod()))
    assert resources["limits"]["cpu"] == "10m"
    assert "leaderlease.dev/resources-limits-cpu" in warning


@pytest.mark.parametrize(("scopes", "limit"), [([], "100m"), (["NotBestEffort"], "100m"), (["Terminating"], None)])
def test_sidecar_gets_cpu_limit_if_resource_quota_requires_one(
    api: ApiServer, shop: str, scopes: Any, limit: Any
) -> None:
    quota(api, shop, scopes=scopes)
    assert outcome(create(api, shop, sized()))[0]["limits"].get("cpu") == limit


def test_pod_stays_best_effort_if_quota_would_otherwise_reject_it(api: ApiServer, shop: str) -> None:
    quota(api, shop, scopes=["NotBestEffort"])
    resources, quality, warning = outcome(create(api, shop, pod()))
    assert (resources, quality, "ResourceQuota" in warning) == ({}, "BestEffort", True)


# --- Events ---


def test_pod_with_unknown_lease_gets_lease_not_found_event(api: ApiServer, shop: str) -> None:
    """The sidecar is still injected, because the LeaderLease may be created later."""
    declare(api, shop)
    create(api, shop, pod("billing"))
    waiting = create(api, shop, pod("carts"))
    assert "initContainers" in waiting["spec"]
    note = until("LeaseNotFound", lambda: reasons(api, shop).get("LeaseNotFound"))
    assert f"{shop}/carts" in note
    assert "billing," not in note


def test_pod_with_a_permanent_lock_gets_no_lease_not_found_event(api: ApiServer, shop: str, injector: Injector) -> None:
    with blocking.connect(injector.endpoints) as client:
        client.declare(f"{shop}/lock", duration="never")
    create(api, shop, pod("lock.carts"))
    note = until("LeaseNotFound", lambda: reasons(api, shop).get("LeaseNotFound"))
    assert (f"{shop}/carts" in note, f"{shop}/lock" in note) == (True, False)


def test_pod_whose_rollout_would_be_slow_gets_the_remedy(api: ApiServer, shop: str, injector: Injector) -> None:
    def warning(lease: str, **annotations: str) -> str:
        body = pod(lease, **annotations)
        body["spec"]["initContainers"] = [{**body["spec"]["containers"][0], "name": "migrate", "ports": []}]
        return outcome(create(api, shop, body, "?dryRun=All"))[2]

    declare(api, shop, leaseDuration="20s")
    names(until("the webhook knows the duration", lambda: warning("billing")), "20s", "max-remaining-seconds")
    assert warning("billing", max_remaining_seconds="3") == ""
    with blocking.connect(injector.endpoints) as client:
        client.declare(f"{shop}/lock", duration="never")
    names(warning("lock"), "permanent", "release")


def test_pod_gets_lease_not_found_event_when_its_lease_is_deleted(api: ApiServer, shop: str) -> None:
    declare(api, shop)
    create(api, shop, pod())
    path = f"{GROUP}/namespaces/{shop}/leaderleases/billing"
    until("declared", lambda: (api.get(path).get("status") or {}).get("observedGeneration"))
    api.request("DELETE", path)
    assert f"{shop}/billing" in until("LeaseNotFound", lambda: reasons(api, shop).get("LeaseNotFound"))


def test_pod_created_while_webhook_is_down_gets_injection_missed_event(
    api: ApiServer, shop: str, injector: Injector
) -> None:
    """With `failurePolicy: Ignore`, the API server admits the pod without a sidecar."""
    declare(api, shop)
    assert injector.replica is not None
    injector.replica.stop()
    try:
        body = pod()
        found = create(api, shop, copy.deepcopy(body))
        assert "initContainers" not in found["spec"]
        assert found["spec"]["containers"][0].get("env") is None
    finally:
        injector.start()
    note = until("InjectionMissed", lambda: reasons(api, shop).get("InjectionMissed"))
    assert note
    assert "initContainers" in create(api, shop, pod())["spec"]


# --- certificates --------------------------------------------------------------------------------------------


def test_renewed_certificate_is_served_without_a_restart(api: ApiServer, shop: str, injector: Injector) -> None:
    """The test first renews the certificate, then replaces the CA. Injection must work after each step."""
    assert injector.replica is not None
    process = injector.replica.process.pid
    renewed = injector.issue()
    until("the renewed certificate", lambda: _same(injector.served(), renewed), TAKEN_S)
    assert "initContainers" in create(api, shop, pod())["spec"]
    injector.authority = trustme.CA()
    renewed = injector.issue()
    injector.register()
    until("that of the new authority", lambda: _same(injector.served(), renewed), TAKEN_S)
    until(
        "the API server trusts it", lambda: "initContainers" in create(api, shop, pod(), "?dryRun=All")["spec"], TAKEN_S
    )
    assert injector.replica.process.pid == process


def _same(one: bytes, other: bytes) -> bool:
    return b"".join(one.split()) == b"".join(other.split())


def test_expired_webhook_certificate_is_reported_in_readyz_and_log(
    api: ApiServer, injector: Injector, tmp_path: Path
) -> None:
    """The API server reports only that the webhook failed, so the operator must report the cause."""
    other = Injector(api, tmp_path)
    other.issue(not_after=datetime(2020, 1, 1, tzinfo=UTC))
    replica = Replica(api, tmp_path, "ran-out", other.options())
    try:
        text = until("it says why", lambda: "2020-01-01 00:00 UTC" in (text := replica.http("/readyz")) and text)
        assert "webhook: " in text
        until("in the log, too", lambda: "2020-01-01 00:00 UTC" in replica.tail())
    finally:
        replica.stop()


# --- webhook requests ---


def test_webhook_rejects_malformed_and_oversized_requests(injector: Injector) -> None:
    assert injector.post(b"")[0] == 400
    assert injector.post(b"[]")[0] == 400
    assert injector.post(b'{"request": "\xd4"}')[0] == 400
    assert injector.post(b"[" * 100_000)[0] == 400
    assert injector.post(b'{"request": {"uid": "1", "namespace": "a", "object": null}}')[0] == 400
    status, text = injector.post(b" " * (5 << 20))
    assert (status, "larger than" in text) == (413, True)


def test_injections_are_counted_in_metrics_by_result(api: ApiServer, shop: str, injector: Injector) -> None:
    assert injector.replica is not None
    create(api, shop, pod())
    assert 'leaderlease_injections_total{result="injected"}' in injector.replica.http("/metrics")


@pytest.mark.parametrize(("asked", "patch"), [(5, []), (3, [{"op": "replace", "path": "/spec/replicas", "value": 5}])])
def test_webhook_preserves_replica_count_when_node_statefulset_is_updated(
    injector: Injector, asked: int, patch: list[Any]
) -> None:
    """An update with a different replica count is accepted with a warning, and no pods are removed."""
    objects = {"oldObject": {"spec": {"replicas": 5}}, "object": {"spec": {"replicas": asked}}}
    _, text = injector.post(json.dumps({"request": {"uid": "1", "kind": {"kind": "StatefulSet"}, **objects}}).encode())
    answer = json.loads(text)["response"]
    assert (answer["allowed"], "warnings" in answer) == (True, bool(patch))
    assert json.loads(base64.b64decode(answer.get("patch", "")) or "[]") == patch


@pytest.mark.slow
def test_label_suffices_for_an_existing_set_and_an_earlier_pod_gets_a_hint(api: ApiServer, shop: str) -> None:
    create(api, shop, pod())
    declare(api, shop, shards=4)

    def arguments() -> list[str]:
        return list(create(api, shop, pod(locks="jobs"), "?dryRun=All")["spec"]["initContainers"][0]["args"])

    until("the set is known", lambda: arguments()[1:5] == ["--shards", "billing", "--locks", "jobs"])
    until("the hint", lambda: "leaderlease.dev/shards" in reasons(api, shop).get("InjectionWarning", ""))


def test_p12_workload_gets_no_pod_while_its_leaderlease_has_another_count_than_the_quorum(
    api: ApiServer, shop: str
) -> None:
    """Nothing waits for the operator after a change: the webhook must follow at once, in both directions."""
    path = f"{GROUP}/namespaces/{shop}/leaderleases/billing"

    def replica(label: str = "billing", **annotations: str) -> dict[str, Any]:
        body = pod(label, **annotations)
        owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "billing", "uid": "1", "controller": True}
        body["metadata"]["ownerReferences"] = [owner]
        return body

    declare(api, shop, shards=16)
    until("declared", lambda: (api.get(path).get("status") or {}).get("observedGeneration"))
    api.request("DELETE", path)
    assert refusal_of(api, shop, replica(shards="billing")) == ""
    declare(api, shop, shards=32)
    for body in (replica(shards="billing"), replica(sidecar="false")):
        names(refusal_of(api, shop, body), f"{shop}/billing", "shards: 16")
    for body in (pod(shards="billing"), replica("other", shards="billing")):
        names(outcome(create(api, shop, body, "?dryRun=All"))[2], f"{shop}/billing", "shards: 16")
    api.request("DELETE", path)
    declare(api, shop, shards=16)
    assert refusal_of(api, shop, replica(shards="billing")) == ""
