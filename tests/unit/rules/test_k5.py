"""Tests that no two clients believe at once although a new epoch forgets the promises of the previous one (K5)."""

from typing import Any

import pytest

from leaderlease.client.core.campaigns import MOVING_MAX
from leaderlease.node.engine.core.reads import Reading
from leaderlease.paxos.ballot import Ballot, first_counter
from leaderlease.paxos.evidence import lifts_guard
from leaderlease.paxos.lease import Holder, Value
from leaderlease.paxos.messages import Accept, CopyPage, Evidence, Prepare, Renew, SyncPage
from support.core import ALICE, BOB
from support.nodes import KEY, Cluster, hang_disk, nowhere, of_kind
from support.programs import DURATION_MS, Program, run
from support.traffic import Traffic

ALICE_ELSEWHERE = Holder("alice", "", "e" * 32)


def _superseded_grant(size: int) -> tuple[Cluster, Program, Program]:
    """Return a cluster in epoch 2, Alice, who has not read her grant of epoch 1, and Bob, who waits at the last member.

    Alice's lease has expired, and a majority has promised it to Bob. Only his node has his value, and it is cut off.
    """
    cluster, last = Cluster(size + 1), str(size)
    alice, bob = Program(cluster, 1), Program(cluster, last)
    run(cluster, 20, alice)
    alice.want(ALICE)
    cluster.run(10)
    bob.want(BOB)
    cluster.loses = of_kind(Accept, CopyPage, source=last)
    run(cluster, DURATION_MS + 50, bob)
    # The last member chooses its sources, itself among them, before any other has opened the epoch.
    cluster.holds = lambda source, target, message: isinstance(message, CopyPage) and target != last
    cluster.loses = of_kind(Prepare, Accept, CopyPage, source=last)
    cluster.change(1, remove=str(size + 1), run_ms=400)
    cluster.let_through()
    run(cluster, 400, bob)
    members = [cluster[number + 1] for number in range(size)]
    assert [(node.driver.epoch, node.holder()) for node in members] == [(2, "alice")] * (size - 1) + [(2, "bob")]
    cluster.loses = lambda source, target, message: last in (source, target)
    # Get past S4, by which the node would renew nothing for a client that was silent for so long.
    alice.link.session.heard_ms = cluster.now_ms
    return cluster, alice, bob


def _wake(cluster: Cluster, alice: Program) -> None:
    """Let Alice send her overdue keepalive, which restarts her timers, and then read her grant."""
    alice.core.tick(alice.now)
    alice.send()
    cluster.run(10)
    run(cluster, 100, alice)
    assert alice.campaigns[0] in alice.believed()


@pytest.mark.parametrize("changes_again", [False, True])
def test_late_grant_of_an_earlier_epoch_is_not_used_beside_the_next_holder(changes_again: bool) -> None:
    cluster, alice, bob = _superseded_grant(3)
    alice.want(ALICE_ELSEWHERE, "shop/other")
    cluster.run(10)
    _wake(cluster, alice)
    if changes_again:
        # The copy takes the highest ballot, and keeps only the timers of its holder.
        cluster.loses = lambda source, target, message: source == "2" and isinstance(message, CopyPage)
        cluster.change(1, remove="2", run_ms=400)
        assert cluster[1].driver.epoch == 3
    cluster.loses = nowhere
    run(cluster, 2 * DURATION_MS, bob, paused=(alice,))
    assert bob.believed()


def _renewed_under_the_old_ballot() -> tuple[Cluster, Program, Program]:
    """Members 1 to 3 accept Alice's new ballot. She moves to member 4, and only 1, 2 and 4 hear her renewals."""
    cluster, alice, bob = _superseded_grant(5)

    def is_lost(source: str, target: str, message: Any) -> bool:
        return "5" in (source, target) or (type(message), target) in ((Accept, "4"), (SyncPage, "4"), (Renew, "3"))

    cluster.loses = lambda source, target, message: "5" in (source, target) or (type(message), target) == (Accept, "4")
    _wake(cluster, alice)
    cluster.loses = is_lost
    alice.link.cut()
    alice.connect(4)
    run(cluster, DURATION_MS + 100, alice, bob)
    assert [cluster[member].register().accepted.epoch for member in "12345"] == [2, 2, 2, 1, 1]
    assert [cluster[member].is_live() for member in "12345"] == [True, True, False, True, False]
    return cluster, alice, bob


def test_value_of_an_earlier_epoch_does_not_lift_the_guard_of_a_holder() -> None:
    cluster, alice, bob = _renewed_under_the_old_ballot()
    cluster.loses = lambda source, target, message: (source == "5" and target in "12") or type(message) is SyncPage
    run(cluster, 1_000, bob, paused=(alice,))
    assert alice.believed()
    run(cluster, 2 * DURATION_MS, bob, paused=(alice,))
    assert bob.believed()


def test_value_of_an_earlier_epoch_does_not_make_a_read_report_a_held_lease_as_vacant() -> None:
    cluster, _, _ = _renewed_under_the_old_ballot()
    cluster.loses = lambda source, target, message: source == "5" and (target in "12" or type(message) is Prepare)
    readings: list[Reading] = []
    cluster[5].sessions.reads.read(KEY, readings.append)
    cluster.run(400)
    assert [(reading.answered, reading.is_vacant) for reading in readings] == [({"3", "4", "5"}, False)]


@pytest.mark.parametrize(
    ("duration_ms", "epoch", "is_lifted"), [(1_000, 1, False), (1_000, 2, True), (None, 1, True), (None, 2, True)]
)
def test_evidence_of_an_earlier_epoch_counts_only_against_a_permanent_lock(
    duration_ms: int | None, epoch: int, is_lifted: bool
) -> None:
    """Two half-finished locks would otherwise block each other permanently."""
    seen = [Evidence(Ballot(first_counter(epoch) + 2, "3", 1), BOB.nonce)]
    assert lifts_guard(seen, Ballot(1, "1", 1), Value(1, ALICE, duration_ms), 2) is is_lifted


def test_holder_moves_after_a_change_of_members_without_a_ballot_while_a_disk_stalls() -> None:
    """Its new connection is granted another lease meanwhile, which must not make the moving ones suspect."""
    cluster = Cluster()
    alice = Program(cluster, 1)
    held = [alice.want(Holder("alice", "", f"{number:032x}"), f"shop/{number}") for number in range(MOVING_MAX + 2)]
    run(cluster, 100, alice)
    cluster.compact(1, run_ms=400)
    run(cluster, 100, alice)
    cluster.crash(1)
    held.append(alice.want(ALICE))
    sent = Traffic(cluster, of_kind(Prepare, Accept))
    alice.connect(2)
    cluster.run(10)
    hang_disk(cluster, 3)
    run(cluster, DURATION_MS + 100, alice)
    assert alice.believed() == held
    assert {message.key for message in sent.messages} == {KEY}


def test_late_grant_is_confirmed_without_a_ballot_once_the_lease_has_one_of_this_epoch() -> None:
    cluster = Cluster()
    alice = Program(cluster, 1)
    alice.want(ALICE_ELSEWHERE, "shop/other")
    run(cluster, 100, alice)
    cluster.compact(1, run_ms=400)
    late = alice.want(ALICE)
    cluster.run(DURATION_MS // 2)
    sent = Traffic(cluster, of_kind(Prepare, Accept))
    run(cluster, 100, alice)
    assert late in alice.believed()
    assert sent.messages == []
