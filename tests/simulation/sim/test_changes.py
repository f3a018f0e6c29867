"""Tests that simulated membership changes keep all invariants, and that the checkers detect injected bugs."""

from collections.abc import Iterator

import pytest

from leaderlease.paxos import proposer, reconfiguration, table
from leaderlease.paxos.acceptor import Acceptor
from leaderlease.paxos.majority import quorum_of
from leaderlease.paxos.messages import Renew, Renewed
from leaderlease.paxos.register import expiry
from simulation.sim.interruptions import STEPS
from simulation.sim.plan import CHANGES, plan_of_changes
from simulation.sim.reaching import assert_reaches
from simulation.sim.world import Result, World

pytestmark = pytest.mark.slow

SEEDS_MAX = 200
"""A test runs up to this many seeds until it sees the expected events, so it depends on no particular seed."""
WANTED = {
    "replace": {"a member lost its disk", "a lost member was replaced automatically"},
    "add": {"a learner became a member", "a timer was carried into an epoch"},
    "remove": {"a member was removed", "a removed node ended"},
    "move": {"a member moved to another machine"},
    "resize": {"a quorum went from 1 to 3 to 5 to 3 to 1"},
    "race": {"one of two changes at once won"},
    "sleep": {"a member slept for several epochs"},
    "compact": {"a quorum was compacted", "a node dropped registers", "a compaction found a lease expired"},
    "recover": {"a majority of disks was lost under a holder", "a term of a later era"},
}


def _runs(*kinds: str, interruptions: float = 0.03) -> Iterator[Result]:
    return (World(plan_of_changes(seed, kinds, interruptions)).run() for seed in range(SEEDS_MAX))


@pytest.mark.parametrize("kind", CHANGES)
def test_each_kind_of_membership_change_completes_without_violations(kind: str) -> None:
    """All checkers are active, and clients hold leases during the change."""
    assert_reaches(_runs(kind), WANTED[kind])


@pytest.mark.slow
def test_membership_change_survives_crash_or_partition_at_every_step() -> None:
    """The change must complete once the faults stop."""
    wanted = {f"a node {how} when it {step}" for step in STEPS for how in ("crashed", "was cut off")}
    assert_reaches(_runs("compact", "compact", "move", interruptions=0.2), wanted)


def test_checker_detects_a_node_that_renews_leases_in_an_epoch_it_has_left(monkeypatch: pytest.MonkeyPatch) -> None:
    renew = Acceptor.renew

    def renew_although_closed(acceptor: Acceptor, msg: Renew, now_ms: int) -> Renewed:
        following, acceptor.next = acceptor.next, None
        answer = renew(acceptor, msg, now_ms)
        acceptor.next = following
        return answer

    monkeypatch.setattr(Acceptor, "renew", renew_although_closed)
    assert any("has ended for it" in result.violation for result in _runs("move", interruptions=0.2))


def test_checker_detects_new_epoch_whose_state_was_copied_from_minority(monkeypatch: pytest.MonkeyPatch) -> None:
    """Copying the state from only a minority would let two epochs choose values at the same time."""
    monkeypatch.setattr(reconfiguration, "quorum_of", lambda members: quorum_of({min(members)}))
    assert any("can still decide" in result.violation for result in _runs("compact", interruptions=0.2))


def test_checker_detects_an_epoch_change_that_restarts_a_lease_timer(monkeypatch: pytest.MonkeyPatch) -> None:
    """Restarting the timer would revive an expired lease."""
    monkeypatch.setattr(table, "carried_expiry", lambda value, ends_ms, now_ms: expiry(value, now_ms))
    assert any("than any member had left" in result.violation for result in _runs("compact"))


def test_checker_detects_an_epoch_change_that_shortens_a_lease_timer(monkeypatch: pytest.MonkeyPatch) -> None:
    """The violation is reported as soon as the member enters the new epoch, before a second holder can be elected."""
    carried = table.carried_expiry
    monkeypatch.setattr(table, "carried_expiry", lambda value, ends_ms, now_ms: carried(value, ends_ms - 100, now_ms))
    assert any("ends before its holder" in result.violation for result in _runs("compact"))


@pytest.mark.parametrize("kind", ["recover", "compact"])
def test_checker_detects_proposal_below_minimum_term(kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The violation is reported when the term is proposed, before any client receives it."""
    decide = proposer.decide
    monkeypatch.setattr(proposer, "decide", lambda intent, seen, floor=0: decide(intent, seen))
    assert any(result.violation.startswith("tokens") and "proposes term" in result.violation for result in _runs(kind))
