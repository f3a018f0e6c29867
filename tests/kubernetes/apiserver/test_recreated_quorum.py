"""Existing LeaderLeases follow a recreated or restored quorum, and report that its terms repeat."""

import shutil
from pathlib import Path

import pytest

from leaderlease.client.blocking.client import connect
from support.apiserver import ApiServer
from support.mirror import World, declared, holder, serving, start
from support.operators import Replica
from support.processes import Quorum
from support.waiting import until

QUORUM = "anew"
TERMS = 3

pytestmark = pytest.mark.timeout(400)


@pytest.mark.parametrize("is_watching", [True, False], ids=["the operator sees it", "the operator was down"])
def test_status_follows_a_recreated_quorum_and_keeps_the_highest_term(
    api: ApiServer, namespace: str, tmp_path: Path, is_watching: bool
) -> None:
    """Term 1 of the new quorum is a new grant, so it gets its own timestamps and Events."""
    world = World(api, namespace, QUORUM)
    name = f"{namespace}/billing"
    replicas: list[Replica] = []
    nodes = Quorum(tmp_path / "quorum", auto_declare=False)
    with serving(nodes, api, QUORUM):
        try:
            replica = start(api, replicas, tmp_path, quorum=QUORUM)
            until("it writes", lambda: replica.is_active)
            world.apply()
            until("declared", lambda: declared(world))
            with connect(nodes.endpoints) as client:
                # An operator that is moving to another node does not list a term that begins and ends meanwhile.
                for _ in range(TERMS):
                    with client.acquire(name, "billing-0"):
                        until("the term is told", lambda: holder(world))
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
                assert [entry["term"] for entry in status["history"]] == [1, 3, 2]
                assert status["acquireTime"] > first[TERMS]["acquireTime"] >= first[1]["acquireTime"]
                assert (status["term"], status["transitions"]) == (TERMS, TERMS + 1)
                assert world.mirror()["acquireTime"][:19] == status["acquireTime"][:19]
                lease.release()
            reason = until("the end is told", lambda: world.status()["history"][0].get("reason"))
            # An operator that is moving to another node does not see how the term ends.
            ended = {"Released": "LeaderStepDown", "Unknown": "LeaderTermEnded"}[reason]
            assert world.reasons()[told:] == ["LeaderElected", "TermsRepeat", ended]
        finally:
            for one in replicas:
                one.stop()


def test_running_operator_reports_restored_disks_until_the_terms_are_raised(
    api: ApiServer, namespace: str, tmp_path: Path
) -> None:
    world, name = World(api, namespace, QUORUM), f"{namespace}/billing"
    replicas: list[Replica] = []
    nodes = Quorum(tmp_path / "quorum", 1, auto_declare=False)
    data, backup = nodes.nodes[0].data, tmp_path / "backup"
    with serving(nodes, api, QUORUM):
        try:
            replica = start(api, replicas, tmp_path, quorum=QUORUM)
            world.apply()
            until("declared", lambda: declared(world))
            nodes.stop()
            shutil.copytree(data, backup)
            nodes.start()
            with connect(nodes.endpoints) as client:
                for _ in range(TERMS):
                    client.acquire(name, "billing-0").release()
            until("all terms are told", lambda: world.status().get("term") == TERMS)
            nodes.stop()
            shutil.rmtree(data)
            shutil.copytree(backup, data)
            nodes.start()
            with connect(nodes.endpoints) as client:
                with client.acquire(name, "billing-1") as lease:
                    until("billing-1 in the status", lambda: holder(world) == "billing-1")
                    assert (lease.term, world.status()["term"], world.status()["repeatedTerm"]) == (1, TERMS, TERMS)
                    series = f'leaderlease_repeated_term{{lease="billing",namespace="{namespace}"}} {TERMS}.0'
                    until("the metric has it", lambda: series in replica.http("/metrics"))
                client.quorum.compact(above=TERMS)
            until("the report ends", lambda: "repeatedTerm" not in world.status())
            assert "TermsRepeat" not in str(world.status()["conditions"])
        finally:
            for one in replicas:
                one.stop()


def make_anew(nodes: Quorum) -> None:
    """Wipe all disks and restart the nodes. The cluster UUID stays the same, as it does with the chart."""
    nodes.stop()
    for node in nodes.nodes:
        shutil.rmtree(node.data)
    nodes.start()
