"""LeaderLeases with keys or shards, with a real operator, API server and quorum."""

from pathlib import Path
from typing import Any

import pytest

from leaderlease.client.blocking.client import Client, connect
from support.mirror import GROUP, World, declared, start
from support.operators import Replica, condition
from support.processes import Quorum
from support.tables import first_in_ci
from support.tenant import MERGE
from support.waiting import until

pytestmark = pytest.mark.timeout(180)


def create(world: World, **spec: Any) -> str:
    """Apply the LeaderLease, wait until it is declared, and return its name at the quorum."""
    world.apply(**spec)
    until("declared", lambda: declared(world))
    return f"{world.namespace}/billing"


def reconcile(world: World, operator: Replica) -> None:
    """Make the operator check the LeaderLease again."""
    checks = operator.count("leaderlease_reconcile_total", 'kind="lease"')
    touch = {"metadata": {"annotations": {"example.com/touched": str(checks)}}}
    world.api.request("PATCH", f"{GROUP}/namespaces/{world.namespace}/leaderleases/billing", touch, content=MERGE)
    until("it has checked", lambda: operator.count("leaderlease_reconcile_total", 'kind="lease"') > checks)


def test_p5_shards_are_reported_and_keep_their_count(world: World, own_operator: Replica, client: Client) -> None:
    world.pod("a", "10.0.0.1")
    name = create(world, shards=3)
    for shard, owner in enumerate("aba"):
        client.acquire(f"{name}/{shard}", owner)
    until("all are held", lambda: condition(world.lease(), "FullyOwned") == ("True", "AllShardsHeld"))
    assert world.status()["held"] == "3/3"
    assert world.status()["owners"] == [{"identity": "a", "shards": 2}, {"identity": "b", "shards": 1}]
    assert condition(world.lease(), "Ready") == ("True", "Declared")
    assert (world.mirror(), world.role("a"), world.reasons()) == ({}, "", [])
    metrics = ("operator_shards", "operator_shards_held", "pods_without_leader")
    assert [own_operator.count(f"leaderlease_{metric}") for metric in metrics] == [3, 3, 0]

    world.delete()
    until("paused", lambda: client.declaration(name).spec.mode == "Paused")
    withdrawn = client.declaration(name)
    for other in ({"shards": 4}, {}):
        world.apply(**other)
        until("stalled", lambda: condition(world.lease(), "Stalled") == ("True", "SetMismatch"))
        assert condition(world.lease(), "WriteFailed") == ("", "")
        world.delete()
    assert client.declaration(name) == withdrawn
    create(world, shards=3)
    assert client.declaration(name).spec.mode == "Active"
    assert own_operator.count("leaderlease_reconcile_actions_total", "Withdraw") == 1
    create(world, shards=3, mode="Paused")
    assert own_operator.count("leaderlease_operator_shards") == 0


@pytest.mark.slow
def test_cause_follows_the_application_of_a_pod_that_holds_a_lease_and_shards(
    world: World, own_operator: Replica, quorum: Quorum
) -> None:
    def set_state(**state: Any) -> None:
        app = {"name": "app", "image": "app", "imageID": "", "ready": False, "restartCount": 0, "state": state}
        path = f"/api/v1/namespaces/{world.namespace}/pods/a/status"
        world.api.request("PATCH", path, {"status": {"containerStatuses": [app]}}, content=MERGE)

    def causes() -> set[str | None]:
        return {world.status(short).get("cause") for short in ("billing", "web")}

    uid = world.pod("a", "10.0.0.1", **{"leaderlease.dev/inject": "web.billing"})
    name = create(world, shards=1)
    world.apply("web")
    until("declared", lambda: declared(world, "web"))
    with connect(quorum.endpoints, pod_uid=uid) as holder:
        for lease in (f"{name}/0", f"{world.namespace}/web"):
            holder.acquire(lease, "a")
        set_state(waiting={"reason": "CrashLoopBackOff"})
        until("both have the cause", lambda: causes() == {"ProgramNotRunning"})
        assert condition(world.lease("web"), "Ready") == ("False", "ProgramNotRunning")
        set_state(running={})
        until("neither has a cause", lambda: causes() == {None})
        assert condition(world.lease("web"), "Ready") == ("True", "LeaderElected")


@pytest.mark.slow
def test_p5_keys_cause_no_writes_and_leave_the_role_to_another_lease(
    world: World, own_operator: Replica, client: Client
) -> None:
    world.pod("a", "10.0.0.1", **{"leaderlease.dev/inject": "billing.web"})
    name = create(world, keys=True)
    world.apply("web")
    until("declared", lambda: declared(world, "web"))
    client.acquire(f"{world.namespace}/web", "a")
    until("it leads", lambda: world.role("a") == "leader" and "holder" in world.status("web"))
    reconcile(world, own_operator)

    def writes() -> list[Any]:
        return [one for one in own_operator.writes(world.api) if "/pods/" in one[1] or "leases/billing" in one[1]]

    before = writes()
    for key in range(20):
        client.acquire(f"{name}/{key}", "a").release()
    reconcile(world, own_operator)
    world.delete()
    until("withdrawn", lambda: client.declaration(name).spec is None)
    own_operator.stop()
    assert writes() == before


@pytest.mark.slow
def test_p12_set_that_is_recreated_without_an_operator_is_withdrawn_first(
    world: World, own_operator: Replica, replicas: list[Replica], client: Client, tmp_path: Path
) -> None:
    kinds = {"billing": {"shards": 2}, "sealed": {"shards": 2}, "jobs": {"keys": True}, "single": {}}
    for short, spec in kinds.items():
        world.apply(short, **spec)
    until("declared", lambda: all(declared(world, short) for short in kinds))
    own_operator.stop()
    later = {"sealed": {"replaces": f"{world.namespace}/old"}, "single": {"shards": 2}}
    for short in kinds:
        world.delete(short)
        world.apply(short, **later.get(short, {}))
    start(world.api, replicas, tmp_path, "--watch-namespace", world.namespace)
    until("declared", lambda: declared(world, "jobs") and declared(world, "single"))
    assert client.try_acquire(f"{world.namespace}/jobs", "a")
    assert client.try_acquire(f"{world.namespace}/single/0", "a")
    stalled = ("billing", "sealed")
    until("stalled", lambda: all(world.status(short).get("cause") == "SetMismatch" for short in stalled))
    until("paused", lambda: {client.declaration(f"{world.namespace}/{x}").spec.mode for x in stalled} == {"Paused"})


@pytest.mark.slow
def test_p12_single_lease_that_is_recreated_as_a_set_waits_for_its_holder(
    world: World, own_operator: Replica, client: Client
) -> None:
    def why_not_ready() -> str:
        return next((one["message"] for one in world.status().get("conditions", ()) if one["type"] == "Ready"), "")

    name = create(world)
    with client.acquire(name, "alice"):
        world.delete()
        world.apply(keys=True)
        until("the status names the holder", lambda: "keys" in why_not_ready() and "alice" in why_not_ready())
        assert not declared(world)
    until("declared", lambda: declared(world))
    assert client.declaration(name).spec.keys


@pytest.mark.parametrize(
    "label", first_in_ci(["app", "leaderlease.dev/inject", None]), ids=["unselected", "unwatched", "deleted"]
)
def test_p17_owner_is_asked_to_step_down(
    world: World, own_operator: Replica, quorum: Quorum, label: str | None
) -> None:
    uids = [world.pod("a", "10.0.0.1"), world.pod("b", "10.0.0.2")]
    name = create(world, shards=2, candidates={"podSelector": {"matchLabels": {"app": "billing"}}})
    with connect(quorum.endpoints, pod_uid=uids[0]) as first, connect(quorum.endpoints, pod_uid=uids[1]) as second:
        until("admitted", lambda: set(first.declaration(name).spec.pods) == set(uids))
        kept = [second.acquire(f"{name}/{part}", "b") for part in ("seat-0", "0")]
        shard = first.acquire(f"{name}/1", "a")
        path = f"/api/v1/namespaces/{world.namespace}/pods/a"
        if label:
            world.api.request("PATCH", path, {"metadata": {"labels": {label: None}}}, content=MERGE)
        else:
            world.api.request("DELETE", path)
        until("it is asked", shard.ending.is_set)
        assert shard.remaining() > 0
        assert not any(lease.ending.is_set() for lease in kept)


def test_p17_pod_whose_application_has_exited_is_asked_only_for_its_seat(
    world: World, own_operator: Replica, client: Client
) -> None:
    world.pod("a", "10.0.0.1", {"name": "leaderlease", "image": "agent"})
    name = create(world, shards=1)
    seat, shard = (client.acquire(f"{name}/{part}", "a") for part in ("seat-0", "0"))
    other = client.acquire(f"{name}/seat-1", "b")
    state = {"terminated": {"exitCode": 1}}
    app = {"name": "app", "image": "app", "imageID": "", "ready": False, "restartCount": 0, "state": state}
    path = f"/api/v1/namespaces/{world.namespace}/pods/a/status"
    world.api.request("PATCH", path, {"status": {"containerStatuses": [app]}}, content=MERGE)
    until("it is asked", seat.ending.is_set)
    assert not any(lease.ending.is_set() for lease in (shard, other))


@pytest.mark.slow
def test_cause_names_a_drain_that_hangs_until_it_ends(world: World, own_operator: Replica, client: Client) -> None:
    name = create(world, shards=2)
    for seat, owner in enumerate("ab"):
        client.acquire(f"{name}/seat-{seat}", owner)
    shards = [client.acquire(f"{name}/{shard}", "a") for shard in range(2)]
    until("it hangs", lambda: world.status().get("cause") == "DrainStuck")
    assert (world.status()["held"], condition(world.lease(), "FullyOwned")) == ("2/2", ("False", "DrainStuck"))
    shards[0].release()
    client.acquire(f"{name}/0", "b")
    until("it has ended", lambda: condition(world.lease(), "FullyOwned") == ("True", "AllShardsHeld"))
    assert "cause" not in world.status()
