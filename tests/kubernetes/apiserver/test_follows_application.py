"""Step-down requests, role labels and Service endpoints in response to pod changes."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from leaderlease.client.blocking.client import connect
from support.apiserver import ApiServer
from support.mirror import SERVICE, SLICES, World, declared, holder, start
from support.operators import Replica
from support.processes import Quorum
from support.waiting import until

pytestmark = pytest.mark.timeout(180)

SELECTED = {"podSelector": {"matchLabels": {"app": "billing"}}}
INJECT = "leaderlease.dev/inject"
UNREADY = {"conditions": [{"type": "Ready", "status": "False"}]}


def patch(world: World, pod: str, **body: Any) -> None:
    """Patch a pod. Pass ``pod/status`` as the name to patch its status."""
    path = f"/api/v1/namespaces/{world.namespace}/pods/{pod}"
    world.api.request("PATCH", path, body, content="application/merge-patch+json")


def test_unready_holder_is_asked_to_hand_over_to_ready_pod(world: World, operator: Replica, quorum: Quorum) -> None:
    uids = [world.pod(name, ip) for name, ip in (("billing-0", "10.0.0.10"), ("billing-1", "10.0.0.11"))]
    world.apply()
    until("declared", lambda: declared(world))
    name = f"{world.namespace}/billing"
    with (
        ThreadPoolExecutor(1) as pool,
        connect(quorum.endpoints, pod_uid=uids[0]) as first,
        connect(quorum.endpoints, pod_uid=uids[1]) as second,
    ):
        lease = first.acquire(name, "billing-0")
        waiting = pool.submit(second.acquire, name, "billing-1")
        until("billing-0 in the status", lambda: holder(world) == "billing-0")
        assert not lease.step_down_requested.is_set()
        patch(world, "billing-0/status", status=UNREADY)
        until("it is asked", lambda: lease.step_down_requested.is_set())
        assert lease.successor == "billing-1"
        lease.release(lease.successor)
        after = waiting.result()
        until("billing-1 in the status", lambda: holder(world) == "billing-1")
        after.release()
    series = f'leaderlease_pods_without_leader{{lease="billing",namespace="{world.namespace}"}} 2.0'
    until("both pods lack a leader", lambda: series in operator.http("/metrics"))


@pytest.mark.slow
@pytest.mark.parametrize(("labels", "role"), [({"app": "quarantine"}, "standby"), ({INJECT: None}, "")], ids=str)
def test_holder_is_asked_to_step_down_when_selector_no_longer_matches(
    world: World, operator: Replica, quorum: Quorum, labels: Any, role: str
) -> None:
    """The holder is asked to step down even if there is no successor.

    After the holder releases the lease, its pod loses the leader label and is removed from the Service.
    """
    uid = world.pod("billing-0", "10.0.0.10")
    world.apply(candidates=SELECTED, leaderService=SERVICE)
    until("declared", lambda: declared(world))
    with connect(quorum.endpoints, pod_uid=uid) as client:
        lease = client.acquire(f"{world.namespace}/billing", "billing-0")
        until("it is labelled", lambda: world.role("billing-0") == "leader")
        patch(world, "billing-0", metadata={"labels": labels})
        until("it is asked", lambda: lease.step_down_requested.is_set())
        lease.release()
        until("nobody leads", lambda: not holder(world))
        until("label and Service follow", lambda: (world.role("billing-0"), world.addresses()) == (role, []))


@pytest.mark.slow
def test_role_label_is_removed_when_pod_no_longer_belongs_to_a_lease(
    world: World, api: ApiServer, operator: Replica, replicas: list[Replica], tmp_path: Path
) -> None:
    """A pod loses its role label if it loses the inject label, stops matching the selector or terminates.

    Each change is tested once while the operator is running and once while it is stopped. The remaining pod loses its
    role label when the LeaderLease is deleted.
    """
    changes: dict[str, Any] = {
        "unwatched": lambda pod: patch(world, pod, metadata={"labels": {INJECT: None}}),
        "unselected": lambda pod: patch(world, pod, metadata={"labels": {"app": "other"}}),
        "over": lambda pod: patch(world, f"{pod}/status", status={"phase": "Succeeded"}),
    }
    pods = ["stays", *(f"{change}-{when}" for change in changes for when in ("seen", "unseen"))]
    for pod in pods:
        world.pod(pod, "10.0.0.10", **{INJECT: "false"})
    world.apply(candidates=SELECTED)

    def labelled() -> set[str]:
        return {pod for pod in pods if world.role(pod)}

    until("all are labelled", lambda: labelled() == set(pods))
    for name, change in changes.items():
        change(f"{name}-seen")
    until("three have lost the label", lambda: labelled() == {pod for pod in pods if not pod.endswith("-seen")})
    operator.stop()
    for name, change in changes.items():
        change(f"{name}-unseen")
    start(api, replicas, tmp_path)
    until("the next operator has removed three more", lambda: labelled() == {"stays"})
    world.delete()
    until("the last one has lost it", lambda: not labelled())


@pytest.mark.slow
def test_service_endpoint_reflects_readiness_even_if_the_leader_pod_is_not_watched(
    world: World, operator: Replica, quorum: Quorum
) -> None:
    """Without a podSelector, a pod that the operator does not watch can lead, so its readiness must be polled."""
    uid = world.pod("billing-0", "10.0.0.10")
    patch(world, "billing-0", metadata={"labels": {INJECT: None}})
    world.apply(leaderService=SERVICE)
    until("declared", lambda: declared(world))

    def ready() -> list[bool]:
        found = world.api.get(f"{SLICES.format(world.namespace)}/billing-leader-leader") or {}
        return [one["conditions"]["ready"] for one in found.get("endpoints") or ()]

    with connect(quorum.endpoints, pod_uid=uid) as client:
        lease = client.acquire(f"{world.namespace}/billing", "billing-0")
        until("the Service leads to it", lambda: ready() == [True])
        patch(world, "billing-0/status", status=UNREADY)
        until("the endpoint is not ready", lambda: ready() == [False])
        assert not lease.step_down_requested.is_set()
        lease.release()
