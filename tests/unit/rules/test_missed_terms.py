"""Tests that a request which its client has left at a node wins no permanent lock after its nonce has had one (S5)."""

import pytest

from leaderlease.node.engine.lease.step import RECHECK_MS
from leaderlease.paxos.lease import Holder
from leaderlease.paxos.messages import Chosen
from leaderlease.wire.session import Failed, Granted
from support.nodes import NAME, Client, Cluster, Filter, between, holding, nowhere, of_kind
from support.vacant import in_memory, keep_in_memory, sweep

ALICE, BOB, CAROL = Holder("alice", "", "a" * 32), Holder("bob", "", "b" * 32), Holder("carol", "", "c" * 32)


def _is_transfer(source: str, target: str, message: object) -> bool:
    return target == "3" and isinstance(message, Chosen) and message.reason == "transferred"


def _is_anything_else(source: str, target: str, message: object) -> bool:
    return target == "3" and not _is_transfer(source, target, message)


def _waiting(cluster: Cluster, member: int, who: Holder) -> Client:
    client = cluster[member].client(who.name)
    client.acquire(who, duration_ms=None)
    cluster.run(20)
    return client


def _terms(client: Client) -> list[int]:
    return [granted.term for granted in client.got(Granted)]


def _answers(client: Client) -> tuple[list[int], list[str]]:
    return _terms(client), [failed.code for failed in client.got(Failed)]


def _keep_alive(cluster: Cluster, client: Client) -> None:
    """Let a connection deliver messages until its node has read the lock again."""
    for _ in range(RECHECK_MS // 200 + 10):
        client.keepalive()
        cluster.run(200)


@pytest.mark.parametrize(
    "missed",
    [_is_transfer, _is_anything_else, between("13", "23")],
    ids=["start", "end", "everything"],
)
def test_s5_request_that_was_left_behind_wins_no_lock_at_a_node_that_has_missed_its_term(missed: Filter) -> None:
    cluster = Cluster()
    bob = holding(cluster, 1, None, BOB)
    left, alice = _waiting(cluster, 3, ALICE), _waiting(cluster, 1, ALICE)
    cluster.loses = missed
    bob.release(BOB, "alice")
    cluster.run()
    assert _terms(alice) == [2]
    alice.release(ALICE)
    cluster.run(20)
    cluster.loses = nowhere
    _keep_alive(cluster, left)
    assert _answers(left) == ([], ["unknown"])
    assert [node.holder() for node in cluster.nodes.values()] == ["", "", ""]


def test_s5_lock_is_not_transferred_to_a_request_that_was_left_behind() -> None:
    cluster = Cluster()
    bob = holding(cluster, 1, None, BOB)
    left, alice = _waiting(cluster, 3, ALICE), _waiting(cluster, 1, ALICE)
    _waiting(cluster, 1, CAROL)
    cluster.loses = of_kind(Chosen, target="3")
    bob.release(BOB, "alice")
    cluster.run()
    alice.release(ALICE, "carol")
    cluster.run()
    carol = cluster[3].client("carol")
    carol.acquire(CAROL, duration_ms=None, held_term=3)
    cluster.run(20)
    assert _terms(carol) == [3]
    carol.release(CAROL, "alice")
    cluster.run(100)
    assert _answers(left) == ([], ["unknown"])
    assert [node.holder() for node in cluster.nodes.values()] == ["", "", ""]


def test_s5_candidate_that_asks_again_gets_the_lock_at_a_node_that_has_missed_a_term() -> None:
    cluster = Cluster()
    cluster.loses = between("13", "23")
    holding(cluster, 1, None, BOB).release(BOB)
    cluster.run(100)
    cluster.loses = nowhere
    alice = _waiting(cluster, 3, ALICE)
    cluster.run(300)
    assert _answers(alice) == ([], ["unknown"])
    alice.acquire(ALICE, duration_ms=None)
    cluster.run(20)
    assert _answers(alice) == ([2], ["unknown"])


def test_s5_candidate_keeps_its_place_while_its_node_sees_every_term() -> None:
    cluster = Cluster()
    bob = holding(cluster, 1, None, BOB)
    alice, carol = _waiting(cluster, 3, ALICE), _waiting(cluster, 1, CAROL)
    bob.release(BOB, "carol")
    cluster.run(20)
    carol.release(CAROL)
    cluster.run(100)
    assert _answers(alice) == ([3], [])


@pytest.mark.parametrize("is_compacted", [False, True], ids=["on disk", "compacted"])
def test_s5_term_that_is_not_in_memory_does_not_count_as_missed(
    is_compacted: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    keep_in_memory(monkeypatch, 0)
    cluster = Cluster()
    holding(cluster, 1, None, BOB).release(BOB)
    sweep(cluster)
    if is_compacted:
        cluster.compact()
    assert NAME not in in_memory(cluster, 3)
    alice = _waiting(cluster, 3, ALICE)
    assert (len(_terms(alice)), alice.got(Failed)) == (1, [])
