"""Tests for edge cases of a single ballot attempt: decisions, retransmissions, rejections and late replies."""

import pytest

from leaderlease.errors import InvariantViolated
from leaderlease.paxos.ballot import COUNTER_JUMP_MAX, ZERO, Ballot
from leaderlease.paxos.lease import Holder, Value
from leaderlease.paxos.majority import quorum_of
from leaderlease.paxos.messages import Accept, Accepted, Evidence, Guarded, Nack, Prepare, Promise
from leaderlease.paxos.proposer import (
    Acquire,
    Attempt,
    Decision,
    Intent,
    Outcome,
    Phase,
    Proposer,
    Transfer,
    Vacate,
    Write,
    decide,
)
from support.core import ALICE, BOB, CHARLIE, KEY, ballot_of

HELD = Value(4, ALICE, 1_000, 50, 77)
NEVER = Value(4, ALICE, None, 50, 77)
VACANT = Value(4, None, 1_000)


def _attempt(members: str = "123", number: int = 53, intent: Intent | None = None, nonce: str = BOB.nonce) -> Attempt:
    attempt = Attempt(KEY, ballot_of(number), 1, quorum_of(members), nonce, intent)
    attempt.start()
    return attempt


def _promise(attempt: Attempt, member: str, number: int = 0, value: Value | None = None) -> list[tuple[str, object]]:
    return list(attempt.on_promise(member, Promise(KEY, attempt.ballot, ballot_of(number), value)))


def _live(attempt: Attempt, member: str, number: int, who: Holder) -> list[tuple[str, object]]:
    live = Guarded(KEY, attempt.ballot, 500, ballot_of(number), Value(1, who, 1_000))
    return list(attempt.on_guarded(member, live))


# --- what phase 2 may propose -----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("intent", "seen", "expected"),
    [
        (Acquire(BOB, 2_000, 30, 99), None, Decision(Value(1, BOB, 2_000, 30, 99), True)),
        (Acquire(BOB, 2_000, 30, 99), HELD, Decision(Value(5, BOB, 2_000, 30, 99), True)),
        (Acquire(BOB, 2_000, 30, 99), VACANT, Decision(Value(5, BOB, 2_000, 30, 99), True)),
        (Acquire(BOB, 2_000, 30, 99), NEVER, Decision(NEVER, False)),
        (Acquire(ALICE, 2_000, 30, 99), HELD, Decision(HELD, True)),
        (Acquire(ALICE, 2_000, 30, 99), NEVER, Decision(NEVER, True)),
        (Acquire(ALICE, 2_000, 30, 99, held_term=4), HELD, Decision(HELD, True)),
        (Acquire(ALICE, 2_000, 30, 99, held_term=3), HELD, None),
        (Acquire(BOB, 2_000, 30, 99, held_term=4), HELD, None),
        (Transfer(ALICE.nonce, BOB, 2_000, 30, 99), HELD, Decision(Value(5, BOB, 2_000, 30, 99), True)),
        (Transfer(ALICE.nonce, BOB, None, 30, 99), NEVER, Decision(Value(5, BOB, None, 30, 99), True)),
        (Transfer(CHARLIE.nonce, ALICE, 2_000, 30, 99), HELD, Decision(HELD, True)),
        (Transfer(CHARLIE.nonce, BOB, 2_000, 30, 99), HELD, None),
        (Transfer(ALICE.nonce, BOB, 2_000, 30, 99), None, None),
        (Transfer(ALICE.nonce, BOB, 2_000, 30, 99), VACANT, None),
        (Vacate(ALICE.nonce), NEVER, Decision(Value(4, None, None, 0, 0), True)),
        (Vacate(ALICE.nonce), HELD, Decision(Value(4, None, 1_000, 0, 0), True)),
        (Vacate(ALICE.nonce, term=4), NEVER, Decision(Value(4, None, None, 0, 0), True)),
        (Vacate(ALICE.nonce, term=3), NEVER, Decision(NEVER, False)),
        (Vacate(ALICE.nonce, term=3), HELD, None),
        (Vacate(""), NEVER, Decision(NEVER, False)),
        (Vacate(""), HELD, None),
        (Vacate(BOB.nonce), NEVER, Decision(NEVER, False)),
        (Vacate(BOB.nonce), HELD, None),
        (Vacate(ALICE.nonce), VACANT, None),
        (Vacate(""), VACANT, None),
        (Vacate(""), None, None),
        (Write(b"x"), None, Decision(Value(1, None, None, 0, 0, b"x"), True)),
        (Write(b"x"), Value(4, None, None, body=b"w"), Decision(Value(5, None, None, 0, 0, b"x"), True)),
        (Write(b"x", after=4), Value(4, None, None, body=b"w"), Decision(Value(5, None, None, 0, 0, b"x"), True)),
        (Write(b"x", after=3), Value(4, None, None, body=b"w"), Decision(Value(4, None, None, body=b"w"), False)),
        (Write(b"x", after=0), None, Decision(Value(1, None, None, 0, 0, b"x"), True)),
        (Write(b"x", after=1), None, None),
    ],
)
def test_r7_proposer_chooses_the_correct_value_for_each_kind_of_request(
    intent: Intent, seen: Value | None, expected: Decision | None
) -> None:
    """Each case checks the holder, term and duration, and whether the request succeeds (H13, H18, H19, H20)."""
    assert decide(intent, seen) == expected


def test_h21_ballot_for_the_end_of_another_nonce_completes_a_permanent_lock_but_no_lease() -> None:
    """Accepting a lease again would restart its timers, although it may have expired."""
    assert decide(Vacate(BOB.nonce), HELD) is None
    assert decide(Vacate(BOB.nonce), NEVER) == Decision(NEVER, False)


# --- phase 1 ----------------------------------------------------------------------------------------------------


def test_attempt_has_no_decision_until_value_is_proposed() -> None:
    attempt = _attempt()
    assert (attempt.decision, attempt.intent) == (None, None)
    _promise(attempt, "1")
    _promise(attempt, "2")
    intent = Acquire(BOB, 1_000)
    attempt.propose(intent)
    assert attempt.intent == intent
    assert attempt.decision == Decision(Value(1, BOB, 1_000), is_wanted=True)


def test_r1_promise_overrides_an_earlier_rejection_from_the_same_member() -> None:
    """A promise shows that the member no longer considers the lease held, so the proposer need not wait for expiry."""
    attempt = _attempt("12345")
    _live(attempt, "2", 13, ALICE)
    assert set(attempt.guarded) == {"2"}
    _promise(attempt, "2", 13, Value(1, ALICE, 1_000))
    assert attempt.guarded == {}
    _live(attempt, "2", 13, ALICE)
    assert attempt.guarded == {}, "a delayed Guarded reply must not undo the promise"


@pytest.mark.parametrize("what", ["ballot", "member"])
def test_r6_proposer_ignores_rejections_for_other_ballots_or_from_non_members(what: str) -> None:
    """Only replies to the current ballot from current members are counted (R6, R8)."""
    attempt = _attempt()
    ballot = ballot_of(43) if what == "ballot" else attempt.ballot
    live = Guarded(KEY, ballot, 500, ballot_of(13), Value(1, ALICE, 1_000))
    assert attempt.on_guarded("9" if what == "member" else "2", live) == []
    assert (attempt.guarded, attempt.reported) == ({}, {})


def test_r1_duplicate_rejection_does_not_make_the_proposer_give_up() -> None:
    """A ``Guarded`` reply (the lease is held) is final only if the member has seen evidence of the newer holder.

    In this test, the duplicate reply arrives before the proposer sends that evidence.
    """
    attempt = _attempt("123")
    _live(attempt, "2", 13, ALICE)
    _live(attempt, "2", 13, ALICE)
    shown = Prepare(
        1, KEY, ballot_of(53), BOB.nonce, (Evidence(ballot_of(13), ALICE.nonce), Evidence(ballot_of(24), CHARLIE.nonce))
    )
    assert _live(attempt, "3", 24, CHARLIE) == [("2", shown)]
    assert attempt.outcome is None, "member 2 is being retried and member 1 has not replied"
    _promise(attempt, "1")
    assert attempt.outcome is None, "member 2 may still promise"


def test_r1_prepare_is_resent_once_for_each_outdated_holder_that_a_member_reports() -> None:
    """The resent Prepare includes the newest holder's ballot to show that the reported holder has been replaced."""
    attempt = _attempt("123")
    _live(attempt, "2", 13, ALICE)
    (first,) = _live(attempt, "3", 35, CHARLIE)
    assert first[0] == "2"
    (again,) = _live(attempt, "2", 24, BOB)
    assert again == (
        "2",
        Prepare(
            1,
            KEY,
            ballot_of(53),
            BOB.nonce,
            (Evidence(ballot_of(24), BOB.nonce), Evidence(ballot_of(35), CHARLIE.nonce)),
        ),
    )
    assert (attempt.outcome, attempt.unmoved) == (None, set()), "member 2 should be retried"
    assert _live(attempt, "2", 24, BOB) == []
    assert attempt.unmoved == {"2"}, "member 2 has seen the evidence and still considers the lease held"


@pytest.mark.parametrize(("current", "outdated"), ["12", "21"])
def test_r1_prepare_is_resent_only_to_the_member_that_reported_an_outdated_holder(current: str, outdated: str) -> None:
    attempt = _attempt()
    _live(attempt, current, 24, CHARLIE)
    assert [member for member, _ in _live(attempt, outdated, 13, ALICE)] == [outdated]


def test_nack_preempts_the_ballot_even_if_another_member_reports_the_lease_as_held() -> None:
    """Another proposer has a higher ballot, so waiting for the lease to expire would not be enough."""
    attempt = _attempt("123")
    _live(attempt, "2", 13, ALICE)
    attempt.on_nack("3", Nack(KEY, attempt.ballot, ballot_of(64)))
    assert attempt.outcome is Outcome.PREEMPTED
    guards = _attempt("123")
    _live(guards, "2", 13, ALICE)
    _live(guards, "3", 13, ALICE)
    assert guards.outcome is Outcome.LIVE


def test_prepare_is_resent_only_to_members_that_have_not_replied() -> None:
    """Promise, Guarded and Nack all count as replies. The resent message is identical to the original."""
    attempt = _attempt("1234567")
    _promise(attempt, "1")
    _live(attempt, "2", 13, ALICE)
    attempt.on_nack("3", Nack(KEY, attempt.ballot, ballot_of(64)))
    assert attempt.repeat() == [(member, Prepare(1, KEY, ballot_of(53), BOB.nonce)) for member in "4567"]


# --- rejections after phase 1 ---


def test_prepared_ballot_is_preempted_when_majority_sends_nack() -> None:
    """With five members, the ballot survives two Nack replies but not three."""
    attempt = _attempt("12345", nonce="")
    for member in "123":
        _promise(attempt, member)
    assert attempt.phase is Phase.PREPARED
    for member in "12":
        attempt.on_nack(member, Nack(KEY, attempt.ballot, ballot_of(64)))
        assert attempt.outcome is None
    attempt.on_nack("3", Nack(KEY, attempt.ballot, ballot_of(74)))
    assert (attempt.outcome, attempt.phase, attempt.preempted_by) == (Outcome.PREEMPTED, Phase.DONE, ballot_of(74))


def test_r6_later_nack_does_not_cancel_earlier_acceptance() -> None:
    """A member can accept a value and then reject a retransmission of the same Accept (H34)."""
    attempt = _attempt("123", intent=Acquire(BOB, 1_000))
    _promise(attempt, "1")
    _promise(attempt, "3")
    attempt.on_accepted("1", Accepted(KEY, attempt.ballot))
    for member in "12":
        attempt.on_nack(member, Nack(KEY, attempt.ballot, ballot_of(64)))
        assert attempt.outcome is None, "member 3 may still accept"
    attempt.on_accepted("3", Accepted(KEY, attempt.ballot))
    assert attempt.outcome is Outcome.CHOSEN


def test_phase_2_is_preempted_when_majority_rejects() -> None:
    """The attempt records the highest competing ballot, which the next ballot must exceed."""
    attempt = _attempt("123", intent=Acquire(BOB, 1_000))
    _promise(attempt, "1")
    _promise(attempt, "3")
    attempt.on_nack("2", Nack(KEY, attempt.ballot, ballot_of(74)))
    assert attempt.outcome is None
    attempt.on_nack("1", Nack(KEY, attempt.ballot, ballot_of(64)))
    assert (attempt.outcome, attempt.preempted_by) == (Outcome.PREEMPTED, ballot_of(74))
    assert attempt.repeat() == []


def test_accept_is_sent_to_all_members_and_resent_only_if_unacknowledged() -> None:
    """The Accept is sent even to members that did not send a promise."""
    attempt = _attempt("123", intent=Acquire(BOB, 1_000))
    _promise(attempt, "1")
    sent = _promise(attempt, "3", 13, Value(6, ALICE, 1_000))
    accept = Accept(1, KEY, ballot_of(53), Value(7, BOB, 1_000))
    assert sent == [(member, accept) for member in "123"]
    attempt.on_accepted("2", Accepted(KEY, attempt.ballot))
    assert attempt.repeat() == [("1", accept), ("3", accept)]


# --- ballots ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("counter", "expected"),
    [(0, 8), (7, 8), (8, 9), (7 + COUNTER_JUMP_MAX, 8 + COUNTER_JUMP_MAX), (8 + COUNTER_JUMP_MAX, 8)],
)
def test_r3_proposer_outbids_a_competing_ballot_unless_that_ballot_is_implausibly_high(
    counter: int, expected: int
) -> None:
    """The counter never decreases, and a jump of exactly ``COUNTER_JUMP_MAX`` is allowed (H12)."""
    proposer = Proposer("1", 3)
    proposer.counter = 7
    proposer.observe(Ballot(counter, "2", 1))
    assert proposer.next_ballot() == Ballot(expected, "1", 3)


def test_proposer_does_not_wait_for_disconnected_member_after_nack() -> None:
    """One member is unreachable and another has promised a higher ballot, so the next ballot can start immediately."""
    attempt = Attempt(KEY, ballot_of(1), 1, quorum_of("123"), ALICE.nonce, Acquire(ALICE, 1_000), frozenset("12"))
    attempt.start()
    attempt.on_promise("1", Promise(KEY, attempt.ballot, ZERO, None))
    assert attempt.outcome is None
    attempt.on_nack("2", Nack(KEY, attempt.ballot, ballot_of(64)))
    assert attempt.outcome is Outcome.PREEMPTED


@pytest.mark.parametrize(
    ("promised", "accepted", "expected"), [("1", "", False), ("12", "", True), ("123", "1", False), ("123", "12", True)]
)
def test_s12_proposer_detects_when_it_needs_votes_from_members_that_have_not_replied(
    promised: str, accepted: str, expected: bool
) -> None:
    attempt = _attempt("12345", intent=Acquire(BOB, 1_000))
    for member in promised:
        _promise(attempt, member)
    for member in accepted:
        attempt.on_accepted(member, Accepted(KEY, attempt.ballot))
    attempt.on_nack("5", Nack(KEY, attempt.ballot, ballot_of(64)))
    assert attempt.needs_silent_members() is expected


def test_s12_ballot_is_divided_once_a_majority_has_promised_or_reported_a_running_timer() -> None:
    attempt = _attempt()
    _promise(attempt, "1")
    assert not attempt.is_divided()
    _live(attempt, "2", 11, ALICE)
    assert attempt.is_divided()


def test_s12_ballot_is_not_divided_while_a_member_is_being_shown_evidence() -> None:
    attempt = _attempt()
    _promise(attempt, "1", 22, Value(2, BOB, 1_000))
    assert _live(attempt, "2", 11, ALICE) != []
    assert not attempt.is_divided()
    _live(attempt, "2", 11, ALICE)
    assert attempt.is_divided()


def test_r1_prepare_is_not_resent_when_members_agree_on_the_holder() -> None:
    attempt = _attempt()
    _live(attempt, "1", 11, ALICE)
    assert _live(attempt, "2", 22, ALICE) == []
    assert attempt.outcome is Outcome.LIVE


def test_saving_a_ballot_for_later_use_requires_promises_from_a_majority() -> None:
    attempt = _attempt()
    _promise(attempt, "1")
    with pytest.raises(InvariantViolated):
        attempt.keep()


def test_phase_2_is_preempted_when_one_member_rejects_and_another_is_unreachable() -> None:
    attempt = Attempt(KEY, ballot_of(53), 1, quorum_of("123"), BOB.nonce, Acquire(BOB, 1_000), frozenset("12"))
    for member in "12":
        _promise(attempt, member)
    attempt.on_accepted("1", Accepted(KEY, attempt.ballot))
    attempt.on_nack("2", Nack(KEY, attempt.ballot, ballot_of(62)))
    assert attempt.outcome is Outcome.PREEMPTED
