"""The operator's writes for a LeaderLease under quotas, admission policies, competing writers, deletion and restore.

The unaffected objects must follow the leader, the status must explain the failure, and all objects must converge
afterwards.
"""

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any

import pytest

from leaderlease.controller.workers import WORKERS
from support.admission import REFUSAL, Admission, Request, change, refuse, resource_of
from support.apiserver import ApiError, ApiServer
from support.mirror import GROUP, QUORUM, SERVICE, World, start
from support.operators import Replica, condition
from support.processes import Quorum
from support.tenant import FOLLOW_S, MERGE, Tenant, write_failure
from support.waiting import PATIENCE_S, until
from support.writes import DELETION, MANAGER, MUTATION, POLICY, QUOTA, RESTORE, STRAYS, TENANT, meeting

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

CHILDREN = ("service", "slice", "mirror")
KINDS = {"service": "Service", "slice": "EndpointSlice", "mirror": "Lease", "roles": "Pod", "events": "Event"}
COUNTED = {
    "service": "services",
    "slice": "count/endpointslices.discovery.k8s.io",
    "mirror": "count/leases.coordination.k8s.io",
}
MUTATIONS = {
    "service": ("/spec/ports/0/targetPort", 9),
    "slice": ("/endpoints", []),
    "mirror": ("/spec/holderIdentity", "thief"),
    "roles": ("/metadata/labels/leaderlease.dev~1role", "thief"),
    "events": ("/metadata/labels", {"team": "shop"}),
    "status": ("/status/term", 99),
}
EDITS: dict[str, dict[str, Any]] = {
    "service": {"spec": {"ports": [{"name": "http", "port": 81}]}, "metadata": {"ownerReferences": None}},
    "slice": {"endpoints": [{"addresses": ["10.9.9.9"]}], "metadata": {"labels": {"leaderlease.dev/lease": None}}},
    "mirror": {"spec": {"holderIdentity": "thief"}},
    "roles": {"metadata": {"labels": {"leaderlease.dev/role": "thief"}}},
    "status": {"status": {"holder": {"identity": "thief", "podName": "thief", "nodeName": "elsewhere"}}},
}


@pytest.fixture(scope="module")
def admission(api: ApiServer) -> Iterator[Admission]:
    """The cluster's policy engine."""
    with Admission(api) as found:
        yield found


@pytest.fixture(scope="module")
def operator(api: ApiServer, quorum: Quorum, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Replica]:
    """An operator replica that all tests share, so that any lasting effects of a fault are detected."""
    for kind in (f"{GROUP}/%sleaderleases", "/api/v1/%spods"):  # those of earlier modules would cause writes
        for space in {one["metadata"]["namespace"] for one in api.get(kind % "")["items"]}:
            api.request("DELETE", kind % f"namespaces/{space}/" + "?gracePeriodSeconds=0")
    replica = start(api, [], tmp_path_factory.mktemp("obstacles"))
    try:
        until("it writes", lambda: replica.is_active)
        yield replica
        assert "Traceback" not in replica.log.read_text()
    finally:
        replica.stop()


@pytest.fixture
def tenant(api: ApiServer, namespace: str, quorum: Quorum, operator: Replica) -> Iterator[Tenant]:
    """A tenant namespace with two pods and no LeaderLease."""
    with Tenant(api, namespace).running(quorum.endpoints) as found:
        yield found


@pytest.fixture
def led(tenant: Tenant) -> Tenant:
    """A tenant whose LeaderLease has a leader and whose objects are all up to date."""
    tenant.create()
    tenant.elect()
    tenant.until_followed(timeout_s=PATIENCE_S)
    return tenant


def writes_of(world: World, *copies: str) -> Callable[[Request], bool]:
    """Return a predicate that matches the writes of the given ``TENANT`` entries in one namespace."""
    resources = {TENANT[copy].resource for copy in copies}
    return lambda request: request.get("namespace") == world.namespace and resource_of(request) in resources


def until_quoted(tenant: Tenant, copy: str, *words: str) -> None:
    """Wait until a status condition reports a failed write to the object ``copy`` and contains all of ``words``.

    A failure to write the LeaderLease's own status is reported on the LeaderQuorum and in an Event instead.
    """
    if copy == "status":
        path, name = f"{GROUP}/leaderquorums/{QUORUM}", f"status of LeaderLease {tenant.namespace}/billing"
        until(name, lambda: all(word in write_failure(tenant.api.get(path)) for word in (name, *words)))
        until("an Event says so", lambda: any("status is out of date" in one["note"] for one in tenant.events()))
        return
    words = (f"{KINDS[copy]} {tenant.namespace}/", *words)
    until(f"the status has {words}", lambda: all(word in tenant.problem() for word in words))
    is_traffic = copy in ("service", "slice")
    assert condition(tenant.lease(), "Ready") == (("False", "WriteFailed") if is_traffic else ("True", "LeaderElected"))


def refuses_a_secret(world: World) -> bool:
    """Return whether a ResourceQuota prevents the creation of a Secret."""
    path = f"/api/v1/namespaces/{world.namespace}/secrets?dryRun=All"
    try:
        world.api.request("POST", path, {"metadata": {"name": "probe"}})
    except ApiError as error:
        return "exceeded quota" in error.message
    return False


@pytest.mark.parametrize("copy", meeting(TENANT, QUOTA))
def test_exhausted_quota_is_reported_and_does_not_block_other_writes(
    tenant: Tenant, operator: Replica, copy: str
) -> None:
    """The test sets the ResourceQuota's status itself, in place of the quota controller."""
    quotas, none = f"/api/v1/namespaces/{tenant.namespace}/resourcequotas", {COUNTED[copy]: "0", "secrets": "0"}
    tenant.api.request("POST", quotas, {"metadata": {"name": "tenant"}, "spec": {"hard": none}})
    tenant.api.request("PATCH", f"{quotas}/tenant/status", {"status": {"hard": none, "used": none}}, content=MERGE)
    until("the API server enforces it", lambda: refuses_a_secret(tenant))
    tenant.create()
    for _ in range(2):
        tenant.elect()
        tenant.until_followed(without=[copy])
    until_quoted(tenant, copy, "Refused", "exceeded quota: tenant")
    until("an Event warns", lambda: "WriteFailed" in tenant.reasons())
    tenant.api.request("DELETE", f"{quotas}/tenant")
    tenant.until_converged(operator)


@pytest.mark.parametrize("copy", meeting(TENANT, POLICY))
def test_write_denied_by_policy_is_reported_and_retried(
    led: Tenant, operator: Replica, admission: Admission, copy: str
) -> None:
    """Denied Events must be posted later, even though the status has already been updated."""
    with admission.applying(refuse, writes_of(led, copy)):
        if copy == "service":
            led.delete_copy(copy)  # a new leader does not change it
        led.elect()
        led.until_followed(without=[copy])
        until_quoted(led, copy, "Refused", REFUSAL)
    led.until_converged(operator)
    until("the quorum has no problem", lambda: not write_failure(led.api.get(f"{GROUP}/leaderquorums/{QUORUM}")))


@pytest.mark.parametrize("copy", meeting(TENANT, MUTATION))
def test_field_mutated_by_policy_is_reported_and_later_restored(
    led: Tenant, operator: Replica, admission: Admission, copy: str
) -> None:
    """Mutated Events are not reported, because the operator does not compare Events with what it wrote."""
    path, value = MUTATIONS[copy]
    with admission.applying(change({"op": "add", "path": path, "value": value}), writes_of(led, copy)) as changed:
        if copy == "service":
            led.delete_copy(copy)
        led.elect()
        led.until_followed(without=[copy] if copy != "events" else [])
        if copy != "events":
            until_quoted(led, copy, "ChangedByPolicy")
        assert changed
    led.elect()
    led.until_converged(operator)


@pytest.mark.parametrize("copy", meeting(TENANT, MANAGER))
def test_field_changed_by_another_manager_is_restored(led: Tenant, operator: Replica, copy: str) -> None:
    """No value written by the other field manager may remain after the lease is released."""
    led.patch(copy, EDITS[copy])
    led.until_followed()
    led.elect()
    led.until_followed()
    led.patch(copy, EDITS[copy])
    led.release()
    led.until_converged(operator)
    assert [one["port"] for one in led.api.get(led.path("service"))["spec"]["ports"]] == [80]
    assert "holder" not in led.status()


@pytest.mark.parametrize("copy", meeting(TENANT, DELETION))
def test_deleted_child_object_is_recreated(led: Tenant, operator: Replica, copy: str) -> None:
    """Deleted Events are not recreated, because Events expire anyway."""
    if copy == "events":
        led.api.request("DELETE", f"/apis/events.k8s.io/v1/namespaces/{led.namespace}/events")
    else:
        led.delete_copy(copy)
    led.elect()
    led.until_followed()
    led.until_converged(operator)


@pytest.mark.parametrize("owner_uid", ["", "0" * 32], ids=["without its owner", "with an earlier owner"])
@pytest.mark.parametrize("copy", meeting(TENANT, RESTORE))
def test_object_restored_from_backup_is_adopted_without_being_replaced(
    led: Tenant, operator: Replica, copy: str, owner_uid: str
) -> None:
    """The restore tool becomes a co-owner of every field, but the operator must still remove outdated values."""
    restored = CHILDREN if copy == "status" else (copy,)
    backups, status = {one: led.api.get(led.path(one)) for one in restored}, led.status()
    led.release()
    led.delete()
    until("the roles are removed", lambda: not led.role("billing-0") and not led.role("billing-1"))
    for one in CHILDREN:
        led.delete_copy(one)
    for one, backup in backups.items():
        led.restore(one, backup, owner_uid=owner_uid)
    uids = [led.api.get(led.path(one))["metadata"]["uid"] for one in restored]
    led.create()
    if copy == "status":
        led.patch("status", {"status": status})
    led.until_followed()
    led.elect()
    led.until_followed()
    assert [led.api.get(led.path(one))["metadata"]["uid"] for one in restored] == uids
    for ports in ([{"name": "admin", "port": 90}], SERVICE["ports"]):
        led.create(leaderService={**SERVICE, "ports": ports})
        wanted = [one["port"] for one in ports]
        until("the ports follow", lambda wanted=wanted: service_ports(led) == wanted)
    led.until_converged(operator)


def service_ports(tenant: Tenant) -> list[int]:
    """Return the ports of the leader Service."""
    return sorted(one["port"] for one in tenant.api.get(tenant.path("service"))["spec"]["ports"])


@pytest.mark.parametrize("copy", meeting(STRAYS, POLICY))
def test_leaderlease_stays_ready_when_an_obsolete_object_cannot_be_deleted(
    led: Tenant, operator: Replica, admission: Admission, copy: str
) -> None:
    stray = led.api.get(led.path(copy))
    stray["metadata"]["name"] = "earlier"
    is_write = writes_of(led, copy)
    with admission.applying(refuse, lambda request: is_write(request) and request["operation"] == "DELETE"):
        led.restore(copy, stray, owner_uid=led.lease()["metadata"]["uid"])
        led.elect()
        led.until_followed()
        until("it is quoted", lambda: REFUSAL in led.problem())
        assert condition(led.lease(), "Ready") == ("True", "LeaderElected")
    led.until_converged(operator)
    assert led.api.get(f"{led.path(copy).rpartition('/')[0]}/earlier") is None


def test_fields_added_by_other_managers_are_kept_and_cause_no_writes(
    led: Tenant, operator: Replica, admission: Admission
) -> None:
    """Another manager adds an owner, a port, an annotation and a condition, and a policy adds a label."""
    owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "inventory", "uid": "1"}
    for copy in CHILDREN:
        owners = led.api.get(led.path(copy))["metadata"]["ownerReferences"]
        led.patch(copy, {"metadata": {"ownerReferences": [owner, *owners]}})
    ports = led.api.get(led.path("service"))["spec"]["ports"]
    led.patch("service", {"spec": {"ports": [{"name": "metrics", "port": 79}, *ports]}})
    led.patch("mirror", {"metadata": {"annotations": {"example.com/seen": "yes"}}})
    audited = {**led.status()["conditions"][0], "type": "Audited"}
    led.patch("status", {"status": {"conditions": [audited, *led.status()["conditions"]]}})
    label = change({"op": "add", "path": "/metadata/labels/team", "value": "shop"})
    with admission.applying(label, writes_of(led, *CHILDREN, "roles")):
        led.elect()
        led.until_followed()
        led.until_converged(operator)
    assert service_ports(led) == [79, 80]
    assert condition(led.lease(), "Audited")[0] == "True"
    assert all(owner in led.api.get(led.path(copy))["metadata"]["ownerReferences"] for copy in CHILDREN)


def test_field_manager_that_repeatedly_reverts_operator_writes_is_reported(led: Tenant, operator: Replica) -> None:
    """The operator backs off from the contested Lease and keeps updating the other objects."""

    def is_reported() -> bool:
        if led.mirror().get("holderIdentity") != "thief":
            led.patch("mirror", EDITS["mirror"])
        return "ChangedByAnother: Lease" in led.problem()

    until("the fight is reported", is_reported)
    led.elect()
    led.until_followed()


def test_unready_leader_is_asked_to_step_down_while_all_writes_are_denied(led: Tenant, admission: Admission) -> None:
    """A handover does not need any write to the API server."""
    with ThreadPoolExecutor(1) as pool, admission.applying(refuse, writes_of(led, *TENANT)):
        waiting = pool.submit(led.clients["billing-1"].acquire, led.held.name, "billing-1", timeout=PATIENCE_S)
        led.delete_copy("service")
        exited = {"name": "app", "image": "app", "imageID": "", "restartCount": 1, "ready": False}
        status = {"conditions": [{"type": "Ready", "status": "False"}], "containerStatuses": [exited]}
        led.api.request("PATCH", f"{led.path('roles')}/status", {"status": status}, content=MERGE)
        until("it is asked to step down", led.held.step_down_requested.is_set)
        led.release()
        waiting.result().release()


def test_hanging_webhook_does_not_block_status_updates_or_other_tenants(
    led: Tenant, operator: Replica, admission: Admission, quorum: Quorum
) -> None:
    """The tenant has more leases than the operator has workers, and the webhook stalls writes for all of them."""
    led.api.request("POST", "/api/v1/namespaces", {"metadata": {"name": f"{led.namespace}-other"}})
    with ExitStack() as stack:
        other = stack.enter_context(Tenant(led.api, f"{led.namespace}-other").running(quorum.endpoints))
        with admission.holding(writes_of(led, *CHILDREN, "roles", "events")) as held:
            for number in range(3 * WORKERS):
                led.apply(f"lease-{number}", leaderService={**SERVICE, "name": f"lease-{number}"})
            until("writes are held", lambda: held)
            other.create()
            other.elect()
            other.until_followed()
            led.elect()
            until("the status names the problem", lambda: "NoAnswer: EndpointSlice" in led.problem())
            assert led.behind() == ["slice", "mirror", "roles", "events"]
        until("all leases have converged", lambda: "queue_depth 0.0" in operator.http("/metrics"))
        led.until_converged(operator)


def test_retry_after_header_from_a_webhook_does_not_delay_other_writes(led: Tenant, admission: Admission) -> None:
    """The API server forwards the webhook's Retry-After, so the response looks like API server throttling."""
    status = {"code": 429, "message": REFUSAL, "details": {"retryAfterSeconds": 60}}
    with admission.applying(lambda _: {"allowed": False, "status": status}, writes_of(led, "mirror")):
        for _ in range(2):
            led.elect()
            led.until_followed(without=["mirror"])


def test_recreated_namespace_is_reconciled_without_delay(led: Tenant, quorum: Quorum, operator: Replica) -> None:
    """The test empties and finalizes the deleted namespace itself, in place of the namespace controller."""
    api, path = led.api, f"/api/v1/namespaces/{led.namespace}"
    api.request("DELETE", path)
    led.delete_copy("service")
    until("a write is refused", lambda: operator.count("leaderlease_reconcile_total", 'result="ending"'))
    led.release()
    led.delete()
    for copy in CHILDREN:
        led.delete_copy(copy)
    api.request("DELETE", f"{path}/pods?gracePeriodSeconds=0")
    api.request("PUT", f"{path}/finalize", {**api.get(path), "spec": {"finalizers": []}})
    api.request("POST", "/api/v1/namespaces", {"metadata": {"name": led.namespace}})
    with Tenant(api, led.namespace).running(quorum.endpoints) as again:
        again.create()
        until("the Service is created", lambda: api.get(again.path("service")), timeout_s=FOLLOW_S)
        again.elect()
        again.until_followed()
