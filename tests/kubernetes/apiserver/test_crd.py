"""Validation, defaults and printer columns of the CRDs on a real API server."""

import copy
import os
import subprocess
from typing import Any

import pytest

from leaderlease.conventions.sets import SHARDS_MAX
from support.apiserver import TABLE, ApiError, ApiServer, binary
from support.prerequisites import require
from support.refusals import refused

GROUP = "/apis/leaderlease.dev/v1alpha1"
QUORUMS = f"{GROUP}/leaderquorums"
SERVICE = {"name": "billing-leader", "ports": [{"name": "http", "port": 80, "targetPort": 8080}]}
OTHER_UUID = "ffffffff-7f0a-4d5e-8a57-2f6f5c1f9a11"
UUID = "0b5f1b0e-7f0a-4d5e-8a57-2f6f5c1f9a11"


def lease(spec: Any, name: str = "billing") -> dict[str, Any]:
    """Return a LeaderLease with the given spec."""
    return {
        "apiVersion": "leaderlease.dev/v1alpha1",
        "kind": "LeaderLease",
        "metadata": {"name": name},
        "spec": spec,
    }


def quorum(spec: Any, name: str = "default") -> dict[str, Any]:
    """Return a LeaderQuorum with the given spec."""
    return {
        "apiVersion": "leaderlease.dev/v1alpha1",
        "kind": "LeaderQuorum",
        "metadata": {"name": name},
        "spec": spec,
    }


def service(**changes: Any) -> dict[str, Any]:
    """Return a valid spec with the given changes applied to its leaderService."""
    return {"leaderService": {**SERVICE, **changes}}


def port(**changes: Any) -> dict[str, Any]:
    """Return a valid spec with the given changes applied to its only port."""
    return service(ports=[{"name": "http", "port": 80, **changes}])


def expression(**requirement: Any) -> dict[str, Any]:
    """Return a spec whose podSelector has one match expression."""
    return {"candidates": {"podSelector": {"matchExpressions": [requirement]}}}


BAD_LEASES: list[tuple[Any, str | tuple[str, ...]]] = [
    ({"leaseDuration": "2s", "renewDeadline": "2s"}, ("renewDeadline", "2s", "leaseDuration")),
    ({"leaseDuration": "1s", "renewDeadline": "2s"}, ("renewDeadline", "leaseDuration")),
    ({"renewDeadline": "5s"}, ("renewDeadline", "5s", "leaseDuration", "3s")),
    ({"retryPeriod": "1700ms"}, ("retryPeriod", "1700ms", "1.2", "renewDeadline", "3s")),
    ({"retryPeriod": "2s"}, ("retryPeriod", "leaseDuration", "renewDeadline")),
    ({"leaseDuration": "50ms", "renewDeadline": "40ms", "retryPeriod": "10ms"}, ("50ms", "100ms", "1h")),
    ({"leaseDuration": "2h"}, ("leaseDuration", "2h", "100ms", "1h")),
    ({"leaseDuration": "three seconds"}, ("leaseDuration", '"three seconds"', "750ms")),
    ({"leaseDuration": ""}, ("leaseDuration", '""')),
    ({"leaseDuration": "3"}, ("leaseDuration", '"3"')),
    ({"leaseDuration": 3}, "must be of type string"),
    ({"leaseDuration": "-3s"}, ("leaseDuration", '"-3s"')),
    ({"leaseDuration": "1d"}, ("leaseDuration", '"1d"')),
    ({"leaseDuration": "never"}, ("leaseDuration", '"never"')),
    ({"leaseDuration": "00000000000000003s"}, ("Too long", "than 16")),
    ({"renewDeadline": "2 s"}, ("renewDeadline", '"2 s"')),
    ({"retryPeriod": "often"}, ("retryPeriod", '"often"')),
    ({"retryPeriod": "1ms"}, ("retryPeriod", "1ms", "10ms")),
    ({"renewDeadline": "49ms", "retryPeriod": "10ms"}, ("renewDeadline", "49ms", "50ms")),
    ({"lockDelay": "2h"}, ("lockDelay", "2h", "0s", "100ms", "1h")),
    ({"lockDelay": "5ms"}, ("lockDelay", "5ms", "0s", "100ms", "1h")),
    ({"lockDelay": "a while"}, ("lockDelay", '"a while"')),
    ({"holders": 0}, ("spec", "holders", "1")),
    ({"holders": 3}, ("spec", "holders", "1", "LeaderLease")),
    ({"mode": "Off"}, 'supported values: "Active", "Paused", "ObserveOnly"'),
    ({"readyWhen": "Always"}, 'supported values: "LeaderElected", "Declared"'),
    ({"quorum": ""}, ("quorum", '""')),
    ({"quorum": "Main_Quorum"}, ("quorum", '"Main_Quorum"')),
    ({"quorum": "q" * 64}, ("Too long", "than 63")),
    ({"preference": {"policy": "Random"}}, 'supported values: "None", "Priority", "Ordinal", "NewestReplicaSet"'),
    ({"preference": {"noFailback": "10m"}}, ("noFailback", "None")),
    ({"preference": {"policy": "Ordinal", "noFailback": "soon"}}, ("noFailback", '"soon"')),
    ({"preference": {"policy": "Ordinal", "noFailback": "87601h"}}, ("noFailback", "87601h", "87600h")),
    ({"candidates": {"serviceAccountNames": ["a", "a"]}}, "Duplicate value"),
    ({"candidates": {"serviceAccountNames": ["system:serviceaccount:shop:billing"]}}, "serviceAccountNames"),
    ({"candidates": {"serviceAccountNames": "billing"}}, "must be of type array"),
    (expression(key="app", operator="In"), ("operator In", '"app"')),
    (expression(key="app", operator="NotIn", values=[]), ("operator NotIn", '"app"')),
    (expression(key="app", operator="Exists", values=["x"]), ("operator Exists", '"app"')),
    (expression(key="app", operator="Equals", values=["x"]), 'supported values: "In", "NotIn", "Exists",'),
    (expression(operator="Exists"), "key: Required value"),
    (expression(key="canary ", operator="DoesNotExist"), ('"canary "', "label key")),
    (expression(key="a,b", operator="NotIn", values=["x"]), ('"a,b"', "label key")),
    (expression(key="app", operator="NotIn", values=["x", "canary,test"]), ('"app"', "label value")),
    (expression(key="app", operator="NotIn", values=[" "]), ('"app"', "label value")),
    ({"candidates": {"serviceAccountNames": []}}, "serviceAccountNames"),
    ({"candidates": {"serviceAccountNames": [""]}}, "serviceAccountNames"),
    ({"candidates": {"serviceAccountNames": [None]}}, "serviceAccountNames"),
    ({"candidates": {"serviceAccountNames": ["a,b"]}}, "serviceAccountNames"),
    ({"leaseDuration": "2s", "retryPeriod": "1500ms"}, ("retryPeriod", "1500ms")),
    ({"leaseDuration": "2500ms", "retryPeriod": "1667ms"}, ("retryPeriod", "1667ms")),
    ({"leaderService": {"name": "billing-leader"}}, "ports: Required value"),
    ({"leaderService": {"ports": SERVICE["ports"]}}, "name: Required value"),
    (service(name="Billing_Leader"), ("leaderService", '"Billing_Leader"')),
    (service(name="1st"), ("leaderService", '"1st"')),
    (service(ports=[]), "should have at least 1 items"),
    (port(port=0), "should be greater than or equal to 1"),
    (port(port=70000), "should be less than or equal to 65535"),
    (port(targetPort=0), ("targetPort", "greater than or equal to 1")),
    (port(targetPort=70000), ("targetPort", "less than or equal to 65535")),
    (port(targetPort="8080"), ("targetPort", "quotes")),
    *((port(targetPort=name), "targetPort") for name in ("", "HTTP", "a--b", "-a", "1-2", "a" * 16, 1.5, True)),
    (service(type="ExternalName"), 'supported values: "ClusterIP", "NodePort", "LoadBalancer"'),
    (service(annotations={"bad key!": "a"}), ("annotations", "example.com/scheme")),
    (service(annotations={"a,b": "a"}), ("annotations", "example.com/scheme")),
    (service(annotations={"a" * 64: "a"}), ("annotations", "63")),
    (service(annotations={"a" * 254 + "/a": "a"}), ("annotations", "253")),
    (service(annotations={"leaderlease.dev/ports": "a"}), ("annotations", "leaderlease.dev/")),
    (service(annotations={"a": True}), "must be of type string"),
    (port(protocol="HTTP"), 'supported values: "TCP", "UDP", "SCTP"'),
    (port(name="HTTP"), '"HTTP"'),
    (service(ports=[{"name": "a", "port": 80}, {"name": "a", "port": 81}]), "Duplicate value"),
    (service(ports=[{"name": "a", "port": 80}, {"name": "b", "port": 80}]), "ports"),
    ({"replaces": "controller"}, ("replaces", '"controller"', "NAMESPACE/NAME")),
    ({"replaces": ""}, ("replaces", '""', "NAMESPACE/NAME")),
    ({"replaces": "a.b/controller"}, ("replaces", '"a.b/controller"')),
    ({"replaces": "shop/a..b"}, ("replaces", '"shop/a..b"')),
    ({"replaces": "shop/a/b"}, ("replaces", '"shop/a/b"')),
    ({"replaces": "shop/" + "a" * 254}, ("replaces", "253")),
    ({"replaces": "kube-node-lease/host"}, ("replaces", "heartbeat")),
    ({"replaces": "shop/a", "leaseDuration": "never"}, ("leaseDuration", '"never"')),
    ({"replaces": "shop/a", "leaseDuration": "1500ms"}, ("leaseDuration 1500ms", "replaces", "16s")),
    ({"replaces": "shop/a", "leaseDuration": "62s", "renewDeadline": "2s"}, ("renewDeadline 2s", "half", "62s")),
    ({"replaces": "shop/a", "lockDelay": "1s"}, ("lockDelay 1s", "replaces")),
    ({"replaces": "shop/a", "preference": {"policy": "Ordinal"}}, ("preference", "replaces")),
    ({"shards": 0}, ("spec.shards", "greater than or equal to 1")),
    ({"shards": SHARDS_MAX + 1}, ("spec.shards", f"less than or equal to {SHARDS_MAX}")),
    ({"shards": 4, "keys": True}, ("keys", "shards")),
    ({"keys": True, "lockDelay": "1s"}, ("lockDelay 1s", "keys")),
    *(
        ({**kind, **excluded}, (*kind, *excluded))
        for kind in ({"keys": True}, {"shards": 4})
        for excluded in ({"preference": {"policy": "Ordinal"}}, {"leaderService": SERVICE}, {"replaces": "shop/a"})
    ),
]  # fmt: skip

BAD_NAMES = [
    ("billing." + "x", ("metadata.name", '"billing.x"')),
    ("b" * 53, ("metadata.name", "52")),
]

ENDPOINTS = ["a:7400"]
BAD_QUORUMS: list[tuple[Any, str | tuple[str, ...]]] = [
    ({}, "endpoints: Required value"),
    ({"endpoints": []}, "should have at least 1 items"),
    ({"endpoints": ["a"]}, ('endpoint "a"', "host:port")),
    ({"endpoints": ["http://a:7400"]}, ("http://a:7400", "host:port")),
    ({"endpoints": ["a:0"]}, ('endpoint "a:0"', "host:port")),
    ({"endpoints": ["a:70000"]}, ('endpoint "a:70000"', "host:port")),
    ({"endpoints": ["a:1", "a:1"]}, "Duplicate value"),
    ({"endpoints": ENDPOINTS, "replicas": 4}, ("replicas", "1, 3, 5, 7 or 9")),
    ({"endpoints": ENDPOINTS, "replicas": 0}, ("replicas", "1, 3, 5, 7 or 9")),
    ({"endpoints": ENDPOINTS, "replicas": 11}, ("replicas", "1, 3, 5, 7 or 9")),
    ({"endpoints": ENDPOINTS, "clusterUID": "main"}, ("clusterUID", '"main"')),
]


def refusal(api: ApiServer, path: str, body: dict[str, Any]) -> ApiError:
    """Try to create an object and return the API server's error. Fail if the object is accepted."""
    with pytest.raises(ApiError) as caught:
        api.request("POST", f"{path}?fieldValidation=Strict", body)
    return caught.value


@pytest.mark.parametrize(("spec", "text"), BAD_LEASES, ids=lambda value: str(value)[:60])
def test_invalid_lease_spec_is_rejected_with_helpful_message(
    api: ApiServer, namespace: str, spec: Any, text: str | tuple[str, ...]
) -> None:
    """The message names the field and the value, and explains how to correct it."""
    refused(refusal(api, f"{GROUP}/namespaces/{namespace}/leaderleases", lease(spec)), 422, text)


@pytest.mark.parametrize(("name", "text"), BAD_NAMES, ids=lambda value: str(value)[:30])
def test_invalid_lease_name_is_rejected(api: ApiServer, namespace: str, name: str, text: str | tuple[str, ...]) -> None:
    """A LeaderLease's name must also be valid as a lease name in the quorum and as part of its child objects' names."""
    refused(refusal(api, f"{GROUP}/namespaces/{namespace}/leaderleases", lease({}, name)), 422, text)


@pytest.mark.parametrize(("spec", "text"), BAD_QUORUMS, ids=lambda value: str(value)[:60])
def test_invalid_quorum_spec_is_rejected_with_helpful_message(
    api: ApiServer, spec: Any, text: str | tuple[str, ...]
) -> None:
    refused(refusal(api, QUORUMS, quorum(spec, "bad")), 422, text)


def test_quorum_name_with_a_dot_is_rejected(api: ApiServer) -> None:
    """A LeaderLease could not refer to a quorum whose name contains a dot."""
    refused(refusal(api, QUORUMS, quorum({"endpoints": ENDPOINTS}, "a.b")), 422, ("metadata.name", '"a.b"'))


def test_unknown_field_is_rejected(api: ApiServer, namespace: str) -> None:
    """The request uses strict field validation, as kubectl does, so that a typo is not silently dropped."""
    path = f"{GROUP}/namespaces/{namespace}/leaderleases?fieldValidation=Strict"
    with pytest.raises(ApiError, match=r'unknown field "spec.leaseDurationSeconds"'):
        api.request("POST", path, lease({"leaseDurationSeconds": 3}))


def changed(api: ApiServer, path: str, body: dict[str, Any], **spec: Any) -> dict[str, Any]:
    """Create an object and return a copy with a modified spec, ready for a PUT request."""
    found = api.request("POST", path, body)
    found = copy.deepcopy(found)
    found["spec"].update(spec)
    return dict(found)


def test_quorum_field_of_a_leaderlease_is_immutable(api: ApiServer, namespace: str) -> None:
    path = f"{GROUP}/namespaces/{namespace}/leaderleases"
    body = changed(api, path, lease({}), quorum="other")
    with pytest.raises(ApiError, match='"default" to "other"'):
        api.request("PUT", f"{path}/billing", body)


def test_cluster_uid_can_be_added_but_not_changed_or_removed(api: ApiServer) -> None:
    body = changed(api, QUORUMS, quorum({"endpoints": ENDPOINTS}, "fixed"), clusterUID=UUID)
    body = api.request("PUT", f"{QUORUMS}/fixed", body)
    with pytest.raises(ApiError, match="clusterUID"):
        api.request("PUT", f"{QUORUMS}/fixed", {**body, "spec": {**body["spec"], "clusterUID": OTHER_UUID}})
    with pytest.raises(ApiError, match="clusterUID"):
        api.request("PUT", f"{QUORUMS}/fixed", {**body, "spec": {"endpoints": ENDPOINTS}})


@pytest.mark.parametrize("spec", [{}, None], ids=["empty", "missing"])
def test_empty_spec_gets_every_default(api: ApiServer, namespace: str, spec: Any) -> None:
    """Defaults are in the schema, so every client sees them. Fields derived from leaseDuration have no default."""
    found = api.request("POST", f"{GROUP}/namespaces/{namespace}/leaderleases", lease(spec))
    assert found["spec"] == {
        "quorum": "default",
        "leaseDuration": "3s",
        "lockDelay": "0s",
        "holders": 1,
        "mode": "Active",
        "candidates": {},
        "preference": {"policy": "None"},
    }


def test_defaults_are_not_added_to_list_items(api: ApiServer, namespace: str) -> None:
    """GitOps tools compare list items with the repository, and would report an added default as permanent drift."""
    found = api.request("POST", f"{GROUP}/namespaces/{namespace}/leaderleases", lease({"leaderService": SERVICE}))
    assert found["spec"]["leaderService"] == SERVICE


def test_lease_named_false_is_accepted(api: ApiServer, namespace: str) -> None:
    """The inject label cannot refer to a lease named "false", but a pod annotation or an SDK client can."""
    found = api.request("POST", f"{GROUP}/namespaces/{namespace}/leaderleases", lease({}, "false"))
    assert found["metadata"]["name"] == "false"


def test_label_without_a_value_stays_in_the_selector(api: ApiServer, namespace: str) -> None:
    """A template with an unset variable renders `app:`. Dropping that entry would admit every pod."""
    spec = {"candidates": {"podSelector": {"matchLabels": {"app": None}}}}
    found = api.request("POST", f"{GROUP}/namespaces/{namespace}/leaderleases", lease(spec))
    assert found["spec"]["candidates"]["podSelector"] == {"matchLabels": {"app": ""}}


GOOD = [
    {"keys": True, "lockDelay": "0ms"},
    {"keys": False, "leaderService": SERVICE},
    {"shards": 1, "keys": False},
    {"shards": SHARDS_MAX, "lockDelay": "5s"},
    {"leaseDuration": "100ms"},
    {"leaseDuration": "30s", "retryPeriod": "16s"},
    {"leaseDuration": "100ms", "renewDeadline": "66ms", "retryPeriod": "16ms"},
    {"leaseDuration": "1h", "renewDeadline": "30m"},
    {"leaseDuration": "1m30s", "renewDeadline": "1m", "retryPeriod": "49999ms"},
    {"leaseDuration": "1.5s", "renewDeadline": "1s", "retryPeriod": "250ms"},
    {"lockDelay": "15s", "mode": "Paused", "quorum": "eu-1", "readyWhen": "Declared"},
    {"preference": {"policy": "Ordinal", "noFailback": "10m"}},
    {"preference": {"policy": "Priority", "noFailback": "87600h"}},
    {"candidates": {"podSelector": {"matchLabels": {"app": "billing"}}, "serviceAccountNames": ["billing"]}},
    expression(key="app.kubernetes.io/name", operator="In", values=["billing"]),
    expression(key="app", operator="Exists"),
    expression(key="app", operator="In", values=["billing", "bill ing"]),
    expression(key="bad key!", operator="Exists"),
    expression(key="example.com/track", operator="NotIn", values=["canary", ""]),
    expression(key="canary", operator="DoesNotExist"),
    {"candidates": {"podSelector": {"matchLabels": {"bad key!": "-x"}}}},
    {"leaseDuration": "2500ms", "retryPeriod": "1500ms"},
    {"leaseDuration": "2001ms", "retryPeriod": "1666ms"},
    {"leaderService": SERVICE},
    service(ports=[{"name": "dns", "port": 53}, {"name": "dns-udp", "port": 53, "protocol": "UDP"}]),
    service(type="LoadBalancer", annotations={"example.com/scheme": "internal", "Example.com/A_b.c": "", "a": "1"}),
    *(port(targetPort=name) for name in ("http", "9p", "1-a-2", "a" * 15)),
]


@pytest.mark.parametrize("spec", GOOD, ids=str)
def test_valid_lease_spec_is_stored_unchanged(api: ApiServer, namespace: str, spec: Any) -> None:
    found = api.request("POST", f"{GROUP}/namespaces/{namespace}/leaderleases", lease(spec))
    assert {key: found["spec"].get(key) for key in spec} == spec


@pytest.mark.parametrize("endpoint", ["10.0.0.1:7400", "[fd00::1]:7400", "leaderlease-0.leaderlease.x.svc:7400"])
def test_endpoint_accepts_hostname_or_ip_address_with_port(api: ApiServer, endpoint: str) -> None:
    found = api.request("POST", f"{QUORUMS}?dryRun=All", quorum({"endpoints": [endpoint]}, "good"))
    assert found["spec"]["endpoints"] == [endpoint]


def test_quorum_can_only_be_scaled_to_odd_sizes_up_to_nine(api: ApiServer) -> None:
    """`kubectl scale` uses the scale subresource, which must validate spec.replicas like any other update."""
    api.request("POST", QUORUMS, quorum({"endpoints": ["a:1"]}, "scaled"))
    path, merge = f"{QUORUMS}/scaled", "application/merge-patch+json"
    try:
        api.request("PATCH", f"{path}/scale", {"spec": {"replicas": 5}}, content=merge)
        for replicas in (0, 4, 11):
            with pytest.raises(ApiError, match=r"spec\.replicas"):
                api.request("PATCH", f"{path}/scale", {"spec": {"replicas": replicas}}, content=merge)
        assert api.request("GET", path)["spec"]["replicas"] == 5
    finally:
        api.request("DELETE", path)


def columns(api: ApiServer, path: str) -> list[tuple[str, int]]:
    """Return the names and priorities of a resource's columns."""
    table = api.request("GET", path, accept=TABLE)
    return [(column["name"], column["priority"]) for column in table["columnDefinitions"]]


def test_both_crds_have_the_expected_printer_columns(api: ApiServer, namespace: str) -> None:
    """Columns with priority 1 appear only with `kubectl get -o wide`."""
    assert columns(api, f"{GROUP}/namespaces/{namespace}/leaderleases") == [
        *(("Name", 0), ("Holder", 0), ("Term", 0), ("Ready", 0), ("Since", 0), ("Age", 0)),
        *(("Reason", 1), ("Quorum", 1), ("Cause", 0), ("Shards", 0)),
    ]
    assert columns(api, QUORUMS) == [
        *(("Name", 0), ("Healthy", 0), ("Can Lose", 0), ("Available", 0), ("Epoch", 0), ("Age", 0)),
        *(("Can Lose Hosts", 0), ("Progress", 0), ("Reason", 1), ("Cluster", 1)),
    ]


def test_printer_columns_show_status_fields(api: ApiServer, namespace: str) -> None:
    """On Kubernetes 1.31 and later, this also checks the field selector for spec.quorum."""
    path = f"{GROUP}/namespaces/{namespace}/leaderleases"
    api.request("POST", path, lease({"quorum": "eu"}))
    now = "2026-01-01T00:00:00Z"
    ready = {"type": "Ready", "status": "True", "reason": "LeaderElected", "message": "", "lastTransitionTime": now}
    status = {"holder": {"identity": "billing-1"}, "term": 7, "acquireTime": now, "conditions": [ready]}
    body = {**lease({}), "status": {**status, "quorum": {"summary": "3/3"}}}
    del body["spec"]
    api.request("PATCH", f"{path}/billing/status?fieldManager=t", body, content="application/apply-patch+yaml")
    rows = api.request("GET", path, accept=TABLE)["rows"]
    assert [rows[0]["cells"][i] for i in (0, 1, 2, 3, 6, 7)] == [
        "billing",
        "billing-1",
        7,
        "True",
        "LeaderElected",
        "3/3",
    ]
    if api.version >= (1, 31):
        for quorum, count in (("eu", 1), ("default", 0)):
            assert len(api.request("GET", f"{path}?fieldSelector=spec.quorum%3D{quorum}")["items"]) == count


def test_column_shows_the_tolerated_failures_that_the_operator_of_either_release_writes(api: ApiServer) -> None:
    """The operator of 0.14.0 runs beside these CRDs in an upgrade, and the API server refuses an unknown field."""
    path = f"{QUORUMS}/tolerant"
    api.request("POST", QUORUMS, quorum({"endpoints": ["a:7400"]}, "tolerant"))
    for status in ({"nodeFailuresTolerated": 1, "canLose": 1}, {"nodeFailuresTolerated": 2}):
        body = {**quorum({}, "tolerant"), "status": status}
        del body["spec"]
        api.request("PATCH", f"{path}/status?fieldManager=t", body, content="application/apply-patch+yaml")
        assert api.get(path)["status"] == status
        assert api.request("GET", path, accept=TABLE)["rows"][0]["cells"][2] == status["nodeFailuresTolerated"]
    api.request("DELETE", path)


def test_crds_have_short_names_and_belong_to_the_leadership_category(api: ApiServer) -> None:
    """The category must not share a name with a resource, or `kubectl get leaderlease billing` would fail."""
    found = {r["name"]: r for r in api.request("GET", GROUP)["resources"] if "/" not in r["name"]}
    assert {name: (r["shortNames"], r["categories"], r["namespaced"]) for name, r in found.items()} == {
        "leaderleases": (["ll"], ["leadership"], True),
        "leaderquorums": (["lq"], ["leadership"], False),
    }


@pytest.mark.parametrize(
    ("field", "text"),
    [
        ("leaderlease", "lease"),
        ("leaderlease.spec.renewDeadline", "renewal"),
        ("leaderlease.status.term", "fencing token"),
        ("leaderquorum.spec.endpoints", "nodes"),
    ],
)
def test_kubectl_explain_prints_field_description(api: ApiServer, field: str, text: str) -> None:
    kubectl = binary("kubectl")
    require(kubectl, "no kubectl")
    assert kubectl is not None
    environment = {**os.environ, "KUBECONFIG": str(api.kubeconfig), "HOME": str(api.home)}
    result = subprocess.run([kubectl, "explain", field], capture_output=True, text=True, env=environment, timeout=60)
    assert result.returncode == 0, result.stderr
    assert text in " ".join(result.stdout.split())


def test_every_field_has_a_description(api: ApiServer) -> None:
    found = api.request("GET", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions")["items"]

    def bare(path: str, schema: dict[str, Any]) -> list[str]:
        offenders = [] if schema.get("description") or path.count(".") < 2 else [path]
        for name, child in schema.get("properties", {}).items():
            offenders += bare(f"{path}.{name}", child)
        items = schema.get("items", {})
        return offenders + [
            o for name, child in items.get("properties", {}).items() for o in bare(f"{path}.{name}", child)
        ]

    for crd in found:
        schema = crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
        assert bare(crd["spec"]["names"]["kind"], schema) == []


@pytest.mark.parametrize(
    "spec",
    [
        {"replaces": "kube-system/cert-manager-controller", "leaseDuration": "62s"},
        {"replaces": "shop/1a2b.example.com", "leaseDuration": "16s", "renewDeadline": "10s", "retryPeriod": "2s"},
        {"replaces": f"{'n' * 63}/{'a' * 253}", "lockDelay": "0ms", "preference": {"policy": "None"}},
    ],
    ids=["only a duration", "the timers of client-go", "longest name and explicit defaults"],
)
def test_lease_that_replaces_a_kubernetes_lease_is_accepted(api: ApiServer, namespace: str, spec: Any) -> None:
    path = f"{GROUP}/namespaces/{namespace}/leaderleases?fieldValidation=Strict"
    stored = api.request("POST", path, lease(spec))["spec"]
    assert spec.items() <= stored.items()
    assert stored.get("renewDeadline") == spec.get("renewDeadline"), "the operator derives it from the duration"


@pytest.mark.parametrize(
    ("before", "after"),
    [({}, {"replaces": "shop/a"}), ({"replaces": "shop/a"}, {"replaces": "shop/b"}), ({"replaces": "shop/a"}, None)],
    ids=["added", "changed", "removed with the whole spec"],
)
def test_l24_replaces_is_immutable(api: ApiServer, namespace: str, before: Any, after: Any) -> None:
    path = f"{GROUP}/namespaces/{namespace}/leaderleases"
    stored = api.request("POST", path, lease(before))
    with pytest.raises(ApiError) as caught:
        api.request("PUT", f"{path}/billing", {**stored, "spec": after})
    refused(caught.value, 422, ("replaces cannot be added, changed or removed", "create it again"))
    changed = api.request("PUT", f"{path}/billing", {**stored, "spec": {**before, "leaseDuration": "20s"}})
    assert changed["spec"]["leaseDuration"] == "20s"


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ({}, {"shards": 4}),
        ({"shards": 4}, {"shards": 8}),
        ({"shards": 4}, None),
        ({}, {"keys": True}),
        ({"keys": True}, {"keys": False}),
        ({"keys": True}, None),
    ],
    ids=str,
)
def test_p4_keys_and_shards_are_immutable(api: ApiServer, namespace: str, before: Any, after: Any) -> None:
    path = f"{GROUP}/namespaces/{namespace}/leaderleases"
    stored = api.request("POST", path, lease(before))
    with pytest.raises(ApiError) as caught:
        api.request("PUT", f"{path}/billing", {**stored, "spec": after})
    refused(caught.value, 422, (*(before or after), "another name"))
    paused = api.request("PUT", f"{path}/billing", {**stored, "spec": {"keys": False, **before, "mode": "Paused"}})
    assert paused["spec"]["mode"] == "Paused"
