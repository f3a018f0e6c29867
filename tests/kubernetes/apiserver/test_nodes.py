"""Rolling restarts and compaction of the operator's quorum, with a fake StatefulSet controller."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest

import leaderlease
from support.apiserver import ApiServer
from support.mirror import GROUP, serving, start
from support.operators import Replica, condition
from support.processes import Quorum
from support.stateful_set import Controller
from support.waiting import until

QUORUM = "restarted"

pytestmark = pytest.mark.timeout(300)


@pytest.fixture
def controller(api: ApiServer, namespace: str) -> Iterator[Controller]:
    """A fake StatefulSet controller whose pods are at revision ``one``."""
    found = Controller(api, namespace)
    found.start()
    yield found
    found.stop()


@pytest.fixture
def nodes(api: ApiServer, namespace: str, controller: Controller, tmp_path: Path) -> Iterator[Quorum]:
    """A quorum that is managed by a running operator."""
    replicas: list[Replica] = []
    with serving(Quorum(tmp_path / "quorum", auto_declare=False), api, QUORUM) as found:
        try:
            options = ("--nodes", "node", "--namespace", namespace, "--compact-threshold", "5")
            replica = start(api, replicas, tmp_path, *options, quorum=QUORUM)
            until("it writes", lambda: replica.is_active)
            yield found
        finally:
            for one in replicas:
                one.stop()


def updated(api: ApiServer) -> tuple[str, str]:
    """Return the NodesUpdated condition of the LeaderQuorum."""
    return condition(api.get(f"{GROUP}/leaderquorums/{QUORUM}"), "NodesUpdated")


def test_nodes_restart_one_at_a_time_from_highest_ordinal(
    api: ApiServer, namespace: str, controller: Controller, nodes: Quorum
) -> None:
    """The rollout pauses while a restarted node fails to start. The next rollout restarts that node first."""
    clusters = f"/api/v1/namespaces/{namespace}/configmaps/node-clusters"
    known = until("the cluster is remembered", lambda: api.get(clusters))
    quorum = f"{GROUP}/leaderquorums/{QUORUM}"
    status = until("the status is written", lambda: api.get(quorum).get("status"))
    assert known["data"]["clusters"].split() == [status["clusterUID"]]
    until("all is told", lambda: updated(api) == ("True", "AsWanted"))
    controller.order.clear()
    controller.broken.add("node-2")
    controller.roll_out("two")
    until("the first has restarted", lambda: controller.revisions() == ["one", "one", "two"])
    until("it is told", lambda: updated(api) == ("False", "Updating"))
    until("the pod is named", lambda: "node-2 cannot pull image node" in str(api.get(quorum)["status"]["conditions"]))
    controller.broken.clear()
    controller.roll_out("three")
    until("all have restarted", lambda: controller.revisions() == ["three"] * 3)
    assert controller.order == ["node-2", "node-2", "node-1", "node-0"]
    until("it is told", lambda: updated(api) == ("True", "AsWanted"))


def test_rolling_restart_pauses_if_the_quorum_would_lose_its_majority(
    api: ApiServer, controller: Controller, nodes: Quorum
) -> None:
    """One member is down although its pod looks healthy. No other node may restart until that member recovers."""
    until("all is told", lambda: updated(api) == ("True", "AsWanted"))
    away = nodes.nodes[0]
    away.kill()
    quorum = f"{GROUP}/leaderquorums/{QUORUM}"
    until("it is seen", lambda: api.get(quorum)["status"]["healthy"] == 2)
    controller.order.clear()
    controller.roll_out("two")
    until("the others wait", lambda: updated(api) == ("False", "Waiting"))
    assert controller.order == ["node-0"], "node-0 was already down, so restarting it was safe"
    nodes.launch(away)
    nodes.wait_ready()
    until("all have restarted", lambda: controller.revisions() == ["two"] * 3)
    assert controller.order == ["node-0", "node-2", "node-1"]


def test_operator_runs_compaction_when_enough_vacant_leases_accumulate(api: ApiServer, nodes: Quorum) -> None:
    endpoints = api.get(f"{GROUP}/leaderquorums/{QUORUM}")["spec"]["endpoints"]
    events = "/api/v1/namespaces/default/events?fieldSelector=reason%3DQuorumCompacted"

    async def scenario() -> None:
        async with leaderlease.connect(endpoints) as client:
            for name in (f"jobs/day-{day}" for day in range(5)):
                await client.declare(name, duration=30)
                await (await client.acquire(name, "job")).release()
            await asyncio.to_thread(until, "the Event is posted", lambda: api.get(events)["items"])
            members = await client.quorum.members()
            assert (members.epoch, members.vacant) == (2, 0)

    asyncio.run(scenario())
