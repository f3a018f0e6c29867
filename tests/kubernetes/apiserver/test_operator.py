"""The operator against a real API server and a real quorum of three processes."""

from contextlib import closing
from pathlib import Path

import pytest

from leaderlease.client.blocking.client import Client, connect
from support import messages as said
from support.apiserver import ApiServer
from support.mirror import (
    GROUP,
    LEASES,
    QUORUM,
    SERVICE,
    SLICES,
    World,
    declared,
    holder,
    renewals,
    series,
    start,
)
from support.operators import Replica, condition
from support.processes import Quorum
from support.refusals import names
from support.waiting import until

SETTLE, ROUNDS = 10, 60
"""The number of renewals without an API write before the measurement (SETTLE) and during it (ROUNDS, about 15 s)."""
LOOKS = 3
"""The minimum number of reconciles per lease in each measured interval."""
STRETCH_MAX_S = 90.0

pytestmark = pytest.mark.timeout(180)


def test_kubernetes_objects_are_updated_when_lease_is_acquired_and_released(
    world: World, operator: Replica, quorum: Quorum
) -> None:
    """The test checks the LeaderLease status, the Kubernetes Lease, the EndpointSlice, role labels and Events."""
    uids = {name: world.pod(name, ip) for name, ip in (("billing-0", "10.0.0.10"), ("billing-1", "10.0.0.11"))}
    world.apply(leaderService=SERVICE, candidates={"podSelector": {"matchLabels": {"app": "billing"}}})
    until("declared", lambda: declared(world))
    assert condition(world.lease(), "LeaderElected") == ("False", "NoCandidate")
    name = f"{world.namespace}/billing"
    with (
        connect(quorum.endpoints, pod_uid=uids["billing-0"]) as first,
        connect(quorum.endpoints, pod_uid=uids["billing-1"]) as second,
    ):
        assert sorted(uids.values()) == sorted(first.declared(name)[name].pods or ())
        lease = first.acquire(name, "billing-0")
        until("billing-0 in the status", lambda: holder(world) == "billing-0")
        status = world.status()
        assert status["holder"] == {
            "identity": "billing-0",
            "podName": "billing-0",
            "podUID": uids["billing-0"],
            "nodeName": "node-1",
        }
        assert status["term"] == lease.term
        assert condition(world.lease(), "Ready") == ("True", "LeaderElected")
        until("traffic", lambda: world.addresses() == ["10.0.0.10"])
        until("roles", lambda: (world.role("billing-0"), world.role("billing-1")) == ("leader", "standby"))
        assert world.mirror()["holderIdentity"] == "billing-0"

        lease.release()
        until("no traffic", lambda: world.addresses() == [])
        until("vacant", lambda: not holder(world))
        assert "holderIdentity" not in world.mirror()
        lease = second.acquire(name, "billing-1")
        until("billing-1 in the status", lambda: holder(world) == "billing-1")
        assert world.addresses() == ["10.0.0.11"]
        assert (world.role("billing-0"), world.role("billing-1")) == ("standby", "leader")
        assert world.status()["transitions"] == 2
        history = world.status()["history"]
        assert [(one["term"], one["holder"]) for one in history] == [
            (lease.term, "billing-1"),
            (lease.term - 1, "billing-0"),
        ]
        assert world.reasons().count("LeaderElected") == 2
        lease.release()


def test_terms_keep_increasing_when_a_leaderlease_is_deleted_and_recreated(
    world: World, operator: Replica, client: Client
) -> None:
    """Deleting a LeaderLease must complete immediately, without waiting for the operator."""
    name = f"{world.namespace}/billing"
    world.apply()
    until("declared", lambda: declared(world))
    client.acquire(name, "billing-0").release()
    until("term 1", lambda: world.status().get("term") == 1)
    world.delete()
    assert not world.lease()
    until("withdrawn", lambda: name not in client.declared(name))
    world.apply()
    until("declared again", lambda: name in client.declared(name))
    lease = client.acquire(name, "billing-1")
    assert lease.term == 2
    until("term 2", lambda: world.status().get("term") == 2)
    assert world.status()["transitions"] == 1
    lease.release()


@pytest.mark.slow
def test_operator_does_not_withdraw_manually_declared_leases(
    world: World, api: ApiServer, replicas: list[Replica], tmp_path: Path, client: Client
) -> None:
    """Two leases are declared without a LeaderLease. Only the one that this cluster has declared may be withdrawn."""
    mine, gone = f"{world.namespace}/mine", f"{world.namespace}/gone"
    client.declare(mine, duration="1s")
    world.apply("gone")
    first = start(api, replicas, tmp_path)
    until("declared", lambda: declared(world, "gone"))
    first.stop()
    world.delete("gone")
    operator = start(api, replicas, tmp_path)
    until("it writes", lambda: operator.is_active)
    until("withdrawn", lambda: gone not in client.declared(world.namespace))
    assert mine in client.declared(world.namespace)


def test_operator_redeclares_a_lease_when_its_spec_or_its_pods_change(
    world: World, operator: Replica, client: Client
) -> None:
    name = f"{world.namespace}/billing"
    world.apply()
    until("declared", lambda: declared(world))
    service_accounts = {"serviceAccountNames": ["billing"], "podSelector": {"matchLabels": {"app": "billing"}}}
    world.apply(leaseDuration="10s", lockDelay="15s", mode="Paused", candidates=service_accounts)
    until("declared", lambda: declared(world))
    spec = client.declared(name)[name]
    assert (spec.duration_ms, spec.lock_delay_ms, spec.mode) == (10_000, 15_000, "Paused")
    assert (spec.service_accounts, spec.pods) == (("billing",), ())
    assert condition(world.lease(), "LeaderElected") == ("False", "Paused")
    uid = world.pod("billing-0", "10.0.0.10")
    until("admitted", lambda: client.declared(name)[name].pods == (uid,))
    world.api.request("DELETE", f"/api/v1/namespaces/{world.namespace}/pods/billing-0?gracePeriodSeconds=0")
    until("not admitted", lambda: client.declared(name)[name].pods == ())


@pytest.mark.slow
def test_existing_service_and_lease_with_same_name_are_not_overwritten(
    world: World, operator: Replica, client: Client
) -> None:
    """A conflicting Service sets the Stalled condition. A conflicting Lease is simply left unchanged."""
    path = f"/api/v1/namespaces/{world.namespace}/services"
    theirs = {"metadata": {"name": "billing-leader"}, "spec": {"ports": [{"port": 1}], "selector": {"app": "x"}}}
    world.api.request("POST", path, {"apiVersion": "v1", "kind": "Service", **theirs})
    lease = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "billing"}}
    world.api.request("POST", LEASES.format(world.namespace), {**lease, "spec": {"holderIdentity": "me"}})
    world.apply(leaderService=SERVICE)
    until("stalled", lambda: condition(world.lease(), "Stalled") == ("True", "NameTaken"))
    held = client.acquire(f"{world.namespace}/billing", "billing-0")
    until("billing-0 in the status", lambda: holder(world) == "billing-0")
    assert world.api.get(f"{path}/billing-leader")["spec"]["selector"] == {"app": "x"}
    assert world.mirror() == {"holderIdentity": "me"}
    held.release()


@pytest.mark.slow
def test_operator_recreates_deleted_child_objects_and_removes_obsolete_ones(
    world: World, operator: Replica, client: Client
) -> None:
    world.pod("billing-0", "10.0.0.10")
    world.apply(leaderService=SERVICE)
    until("declared", lambda: declared(world))
    held = client.acquire(f"{world.namespace}/billing", "billing-0")
    # The status is written last, so no write that could recreate a child is still in flight.
    until("billing-0 in the status", lambda: holder(world) == "billing-0")
    services = f"/api/v1/namespaces/{world.namespace}/services"
    mirror, one_slice = LEASES.format(world.namespace), SLICES.format(world.namespace)
    for path in (f"{one_slice}/billing-leader-leader", f"{services}/billing-leader", f"{mirror}/billing"):
        uid = world.api.get(path)["metadata"]["uid"]
        world.api.request("DELETE", path)
        again = until(f"{path} again", lambda: world.api.get(path))  # noqa: B023
        assert again["metadata"]["uid"] != uid
    assert world.addresses() == ["10.0.0.10"]
    assert world.mirror()["holderIdentity"] == "billing-0"
    world.apply(leaderService={**SERVICE, "name": "other"})
    until("the other Service", lambda: world.api.get(f"{services}/other"))
    until("the old one is gone", lambda: world.api.get(f"{services}/billing-leader") is None)
    held.release()


@pytest.mark.slow
def test_lease_with_unknown_quorum_reports_quorum_not_found(world: World, operator: Replica) -> None:
    world.apply(quorum="elsewhere")
    until("stalled", lambda: condition(world.lease(), "Ready") == ("False", "QuorumNotFound"))


@pytest.mark.slow
def test_idle_operator_writes_nothing(
    world: World, api: ApiServer, replicas: list[Replica], tmp_path: Path, client: Client, quorum: Quorum
) -> None:
    """Renewals and periodic reconciles must not cause writes.

    One lease is held, one was released, and one was never acquired.
    """
    operator, second = (start(api, replicas, tmp_path, "--resync", "1") for _ in range(2))
    world.pod("billing-0", "10.0.0.10")
    for name in ("billing", "let-go", "new"):
        world.apply(name, leaderService={**SERVICE, "name": f"{name}-leader"}, retryPeriod="500ms")
        until("declared", lambda: declared(world, name))  # noqa: B023
    held, gone = (client.acquire(f"{world.namespace}/{name}", "billing-0") for name in ("billing", "let-go"))
    until("the whole status", lambda: holder(world) == "billing-0" and world.role("billing-0") == "leader")
    until("both are routed", lambda: world.addresses() == world.addresses("let-go-leader") == ["10.0.0.10"])
    until("both are in the status", lambda: holder(world, "let-go"))
    gone.release()
    until("the end is told", lambda: world.status("let-go")["history"][0].get("reason"))
    assert world.addresses("let-go-leader") == world.addresses("new-leader") == []

    def writes(since: int) -> list[tuple[str, str, int]]:
        return [
            write
            for write in (*operator.writes(api, since), *second.writes(api, since))
            # Ignore other namespaces: a new replica reports the pods without a sidecar that earlier tests left there.
            if "/namespaces/" not in write[1] or f"/namespaces/{world.namespace}/" in write[1]
        ]

    def looks() -> float:
        """Return the average number of reconciles per lease, summed over both replicas."""
        scrapes = [one.http("/metrics") for one in (operator, second)]
        total = sum(series(text, 'leaderlease_reconcile_total{kind="lease",result="ok"}') for text in scrapes)
        return total / series(scrapes[0], "leaderlease_reconcile_leases")

    def stretch(rounds: int) -> list[tuple[str, str, int]]:
        since, began, looked = api.audit_end(), renewals(quorum), looks()
        until("leases are renewed", lambda: renewals(quorum) >= began + rounds, STRETCH_MAX_S)
        until("leases are looked at", lambda: looks() >= looked + LOOKS, STRETCH_MAX_S)
        return writes(since)

    until("what the start had to do has ended", lambda: not stretch(SETTLE), STRETCH_MAX_S)
    assert stretch(ROUNDS) == []
    assert held.remaining() > 0
    held.release()


def test_standby_replica_takes_over_when_active_replica_is_killed(
    world: World, api: ApiServer, operator: Replica, replicas: list[Replica], tmp_path: Path, client: Client
) -> None:
    """The standby only has to wait for the operator's own lease to expire."""
    second = start(api, replicas, tmp_path)
    world.apply()
    until("declared", lambda: declared(world))
    assert not second.is_active
    assert second.writes(api) == []
    assert operator.writes(api)
    held = client.acquire(f"{world.namespace}/billing", "billing-0")
    until("billing-0 in the status", lambda: holder(world) == "billing-0")
    name = "leaderlease-system/operator"
    assert (client.declared(name)[name].duration_ms, client.declared(name)[name].lock_delay_ms) == (8_000, 0)
    operator.kill()
    held.release()
    until("the end of the term in the status", lambda: not holder(world))
    until("the other replica writes", lambda: second.is_active)
    assert second.writes(api)


@pytest.mark.slow
def test_loss_and_recovery_of_majority_are_reported(
    world: World, api: ApiServer, operator: Replica, quorum: Quorum, client: Client
) -> None:
    """Without a majority the operator cannot hold its own lease, but it must still report the outage."""
    world.apply()
    until("declared", lambda: declared(world))

    def health() -> tuple[str, str]:
        return condition(api.get(f"{GROUP}/leaderquorums/{QUORUM}"), "Available")

    until("available", lambda: health() == ("True", "MajorityAnswers"))
    gone = quorum.nodes[:2]
    for node in gone:
        node.kill()
    try:
        until("no majority", lambda: health()[0] == "False")
        until("on the lease", lambda: condition(world.lease(), "Ready")[0] == "False")
    finally:
        for node in gone:
            quorum.launch(node)
        quorum.wait_ready()
    until("available again", lambda: health() == ("True", "MajorityAnswers"))
    events = api.request("GET", "/apis/events.k8s.io/v1/namespaces/default/events")["items"]
    told = [one["reason"] for one in events if one["regarding"]["name"] == QUORUM]
    assert {"QuorumLost", "QuorumRestored"} <= set(told)
    until("it writes again", lambda: operator.is_active)


@pytest.mark.slow
def test_restarted_operator_does_not_rewrite_up_to_date_objects(
    world: World, api: ApiServer, operator: Replica, replicas: list[Replica], tmp_path: Path, client: Client
) -> None:
    world.pod("billing-0", "10.0.0.10")
    world.apply(leaderService=SERVICE)
    until("declared", lambda: declared(world))
    held = client.acquire(f"{world.namespace}/billing", "billing-0")
    until("the whole status", lambda: holder(world) == "billing-0" and world.role("billing-0") == "leader")
    operator.stop()
    second = start(api, replicas, tmp_path)
    until("it writes", lambda: second.is_active)
    held.release()
    until("it writes what is new", lambda: not holder(world))
    # The first write must be the EndpointSlice update for the release, which shows that the restart wrote nothing.
    # Writes to the namespaces of other tests are ignored.
    writes = [write for write in second.writes(api) if f"/namespaces/{world.namespace}/" in write[1]]
    assert "endpointslices" in writes[0][1], writes


def test_operator_serves_health_and_metrics_endpoints(operator: Replica) -> None:
    assert operator.http("/livez") == "ok\n"
    text = operator.http("/readyz?verbose")
    names(text, "objects: ok", f"role: {said.WRITES}")
    metrics = operator.http("/metrics")
    for name in ("reconcile_total", "reconcile_duration_seconds", "reconcile_queue_depth", "api_requests_total"):
        assert f"leaderlease_{name}" in metrics


@pytest.mark.slow
def test_operator_exits_0_on_sigterm_and_standby_takes_over(
    api: ApiServer, operator: Replica, replicas: list[Replica], client: Client, tmp_path: Path
) -> None:
    second = start(api, replicas, tmp_path)
    name = "leaderlease-system/operator"
    term = client.get(name).term
    assert operator.stop() == 0
    until("the other writes", lambda: second.is_active)
    with closing(client.watch(name, since=term)) as transitions:
        assert next(transitions).kind == "released"
