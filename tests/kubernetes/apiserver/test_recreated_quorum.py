"""Existing LeaderLeases follow a recreated quorum, whose terms start again at 1."""

import shutil
from pathlib import Path

import pytest

from leaderlease.client.blocking.client import connect
from leaderlease.local.quorum import LocalQuorum
from support.apiserver import ApiServer
from support.mirror import World, declared, holder, serving, start
from support.operators import Replica
from support.waiting import until

QUORUM = "anew"
TERMS = 3

pytestmark = pytest.mark.timeout(400)


@pytest.mark.parametrize("is_watching", [True, False], ids=["the operator sees it", "the operator was down"])
def test_lease_history_is_reset_when_quorum_is_recreated(
    api: ApiServer, namespace: str, tmp_path: Path, is_watching: bool
) -> None:
    """Term 1 of the new quorum is a new grant, so it gets its own timestamps and Events."""
    world = World(api, namespace, QUORUM)
    name = f"{namespace}/billing"
    replicas: list[Replica] = []
    nodes = LocalQuorum(tmp_path / "quorum", auto_declare=False)
    with serving(nodes, api, QUORUM):
        try:
            replica = start(api, replicas, tmp_path, quorum=QUORUM)
            until("it writes", lambda: replica.is_active)
            world.apply()
            until("declared", lambda: declared(world))
            with connect(nodes.endpoints) as client:
                for _ in range(TERMS):
                    client.acquire(name, "billing-0").release()
            until("all terms are told", lambda: len(world.status().get("history") or ()) == TERMS)
            until("the end is told", lambda: not holder(world))
            first = {entry["term"]: entry for entry in world.status()["history"]}
            told = len(world.reasons())
            if not is_watching:
                replica.stop()
            make_anew(nodes)
            if not is_watching:
                replica = start(api, replicas, tmp_path, quorum=QUORUM)
            until("it writes", lambda: replica.is_active)
            with connect(nodes.endpoints) as client:
                until("declared again", lambda: name in client.declared(name))
                lease = client.acquire(name, "billing-1")
                assert lease.term == 1
                until("billing-1 in the status", lambda: holder(world) == "billing-1")
                status = world.status()
                assert [entry["term"] for entry in status["history"]] == [1]
                assert status["acquireTime"] > first[TERMS]["acquireTime"] >= first[1]["acquireTime"]
                assert (status["term"], status["transitions"]) == (1, TERMS + 1)
                assert world.mirror()["acquireTime"][:19] == status["acquireTime"][:19]
                lease.release()
            reason = until("the end is told", lambda: world.status()["history"][0].get("reason"))
            # An operator that is moving to another node does not see how the term ends.
            ended = {"Released": "LeaderStepDown", "Unknown": "LeaderTermEnded"}[reason]
            assert world.reasons()[told:] == ["LeaderElected", ended]
        finally:
            for one in replicas:
                one.stop()


def make_anew(nodes: LocalQuorum) -> None:
    """Wipe all disks and restart the nodes. The cluster UUID stays the same, as it does with the chart."""
    nodes.stop()
    for node in nodes.nodes:
        shutil.rmtree(node.data)
    nodes.start()
