"""Tests for the state machine steps that finish an acquire attempt: grants, denials, timeouts and cancellations."""

from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.node.engine.lease.attempts import SLOW_SHARE
from leaderlease.node.engine.lease.effects import (
    AnnounceChosen,
    AnswerRelease,
    BeginTenure,
    DenyRequest,
    EndTenure,
    FailRequest,
    StartBallot,
    StartConfirmation,
    StartRead,
    StopTimers,
    UpdateTenure,
)
from leaderlease.node.engine.lease.events import (
    AcquireCancelled,
    BallotFinished,
    ConfirmationFinished,
    Event,
    ReadFinished,
    Rejections,
    SessionClosed,
    WakeTimerFired,
)
from leaderlease.node.engine.lease.state import (
    Acquiring,
    Cancel,
    Confirming,
    LeaseState,
    Pause,
    PendingRelease,
    Probing,
    Reacquiring,
    ReleaseKind,
    Tenure,
    Vacating,
)
from leaderlease.node.engine.lease.step import BACKOFF_FIRST_MS, BACKOFF_MAX_MS
from leaderlease.paxos.proposer import Outcome
from support import messages as said
from support.steps import (
    ALICE,
    BALLOT,
    BOB,
    BOBS,
    CAROL,
    DURATION_MS,
    HELD,
    LOCKED,
    NOTHING,
    NOW,
    OLDER,
    POLLER,
    SEQ,
    TERM,
    TEXT,
    YIELD_MS,
    gives,
    lease,
    on,
    reading,
    start,
    stepped,
    tenure,
    tries,
    waits,
)

WON = BallotFinished(Outcome.CHOSEN, BALLOT, HELD, seq=SEQ)
ANNOUNCE = AnnounceChosen(BALLOT, HELD, "acquired")
HOLD = BeginTenure(tenure(), ALICE, SEQ)
CONFIRMING = Confirming(ALICE, BALLOT, HELD)
MOVED = replace(ALICE, held_term=TERM)
RELEASED = (StopTimers(frozenset({BALLOT}), HELD), AnswerRelease(0, TERM))
FIRST_PAUSE_MS = 1 + BACKOFF_FIRST_MS


def test_winner_is_notified_before_nonblocking_candidates_are_denied() -> None:
    turn = {"pinned": ALICE.nonce, "pause": Pause.LEASE_HELD, "failures": 2, "consecutive_grants": 2}
    next_turn = {"pinned": "", "pause": None, "failures": 0, "consecutive_grants": 3, "followed_term": HELD.term}
    assert on(reading(ALICE, BOB, POLLER, attempt=Acquiring(ALICE), **turn), WON) == gives(
        ANNOUNCE, HOLD, DenyRequest(POLLER, HELD, DURATION_MS), attempt=None, tenure=tenure(), queue=(BOB,), **next_turn
    )


def test_node_drops_the_previous_holder_before_it_notifies_the_new_one() -> None:
    def effects(present: Tenure) -> list[Any]:
        return on(lease(ALICE, attempt=Acquiring(ALICE), tenure=present), WON)[0]

    assert effects(tenure(HELD, OLDER)) == [ANNOUNCE, HOLD]
    assert effects(tenure(BOBS)) == [ANNOUNCE, EndTenure(tenure(BOBS), said.OTHER_HOLDER), HOLD]
    earlier = replace(tenure(), session=7)
    assert effects(earlier) == [ANNOUNCE, EndTenure(earlier, TEXT), HOLD]
    assert effects(earlier)[1].reason != said.OTHER_HOLDER


def test_duplicate_acquire_request_fails_when_the_original_is_granted() -> None:
    other = replace(ALICE, session=7)
    effects, _ = on(lease(ALICE, other, attempt=Acquiring(ALICE)), WON)
    assert effects == [ANNOUNCE, FailRequest(other, "unknown", TEXT), HOLD]


def test_node_renews_the_lease_before_notifying_the_winner_of_a_slow_election() -> None:
    before, slow_ms = lease(ALICE, attempt=Acquiring(ALICE), failures=2), DURATION_MS / SLOW_SHARE
    assert on(before, replace(WON, took_ms=slow_ms - 1))[0] == [ANNOUNCE, HOLD]
    confirms = StartConfirmation(ALICE.session, BALLOT, HELD)
    expected = gives(ANNOUNCE, confirms, attempt=CONFIRMING, failures=0, followed_term=HELD.term - 1)
    assert on(before, replace(WON, took_ms=slow_ms)) == expected


def test_new_lease_is_reacquired_only_if_a_member_rejects_its_first_renewal() -> None:
    before = lease(ALICE, attempt=CONFIRMING)
    assert on(before, ConfirmationFinished(True, Rejections.NONE, SEQ))[0] == [HOLD]
    after, effects = stepped(before, ConfirmationFinished(True, Rejections.SOME, SEQ))
    assert effects[0] == HOLD
    assert isinstance(after.attempt, Reacquiring)


def test_node_proposes_the_same_term_again_if_renewal_of_a_pending_grant_is_rejected() -> None:
    assert on(lease(ALICE, attempt=CONFIRMING), ConfirmationFinished(False, Rejections.TOO_MANY)) == gives(
        start(MOVED), attempt=Acquiring(ALICE)
    )


def test_s5_candidate_that_does_not_wait_learns_that_its_interrupted_ballot_may_have_won() -> None:
    def effects(proposed: Any) -> list[Any]:
        return on(lease(POLLER, attempt=Acquiring(POLLER)), BallotFinished(Outcome.PREEMPTED, BALLOT, proposed))[0]

    assert FailRequest(POLLER, "unknown", TEXT) in effects(replace(HELD, holder=POLLER.holder))
    assert FailRequest(POLLER, "unknown", TEXT) not in effects(None)


@pytest.mark.parametrize("attempt", [Acquiring(BOB), Probing(BOB)])
@pytest.mark.parametrize(
    ("failures", "limit_ms"), [(0, 2 * BACKOFF_FIRST_MS), (1, 4 * BACKOFF_FIRST_MS), (99, BACKOFF_MAX_MS)]
)
def test_backoff_after_preempted_ballot_doubles_up_to_limit(attempt: Any, failures: int, limit_ms: int) -> None:
    expected = waits(Pause.BACKOFF, 1 + limit_ms / 2, attempt=None, failures=failures + 1)
    assert (
        on(lease(BOB, attempt=attempt, failures=failures), BallotFinished(Outcome.PREEMPTED, BALLOT, BOBS)) == expected
    )


@pytest.mark.parametrize(
    ("attempt", "event"),
    [
        (Acquiring(BOB), BallotFinished(None, BALLOT, seen=HELD, missing="1 of 3")),
        (CONFIRMING, ConfirmationFinished(False, missing="1 of 3")),
    ],
)
def test_candidate_moves_to_the_front_of_the_queue_when_its_attempt_times_out(attempt: Any, event: Event) -> None:
    before = lease(BOB, ALICE, POLLER, attempt=attempt)
    after, effects = stepped(before, event)
    assert (tuple(after.queue), after.pause, effects) == ((ALICE, BOB, POLLER), Pause.BACKOFF, [])
    assert on(before, event, is_connected=False)[0] == [FailRequest(POLLER, "quorum", "1 of 3")]


def test_nonblocking_acquire_reports_unknown_outcome_when_its_ballot_times_out() -> None:
    assert on(lease(POLLER, attempt=Acquiring(POLLER)), BallotFinished(None, BALLOT))[0] == [
        FailRequest(POLLER, "unknown", TEXT)
    ]
    assert on(lease(BOB, attempt=Acquiring(POLLER, Cancel.REQUEST_ONLY)), BallotFinished(None, BALLOT))[0] == []


def test_request_to_resume_an_expired_term_is_denied_instead_of_queued() -> None:
    before, emptied = lease(MOVED, POLLER, attempt=Acquiring(MOVED)), {"attempt": None, "queue": ()}
    effects, _ = on(before, BallotFinished(Outcome.FAILED, BALLOT, seen=BOBS))
    # No guard has refused that ballot, so the other request gets one of its own.
    assert [effects[0], *map(type, effects[1:])] == [DenyRequest(MOVED, BOBS, None), StartBallot]
    expected = waits(
        Pause.LEASE_HELD, 600 + YIELD_MS, DenyRequest(MOVED, BOBS, 600), DenyRequest(POLLER, BOBS, 600), **emptied
    )
    assert on(before, BallotFinished(Outcome.LIVE, BALLOT, seen=BOBS, free_in_ms=600)) == expected


def test_node_broadcasts_a_competing_grant_only_if_it_completed_that_grant_itself() -> None:
    before = lease(BOB, attempt=Acquiring(BOB), failures=2)
    follows = {"followed_term": HELD.term}
    for outcome, effects, more in ((Outcome.COMPLETED, [ANNOUNCE], follows), (Outcome.LIVE, [], {})):
        expected = waits(Pause.LEASE_HELD, 600 + YIELD_MS, *effects, attempt=None, failures=0, **more)
        assert on(before, BallotFinished(outcome, BALLOT, HELD, HELD, 600)) == expected


def test_candidate_moves_to_the_front_when_phase_1_shows_that_it_holds_the_lease() -> None:
    found = BallotFinished(Outcome.LIVE, BALLOT, seen=HELD)
    assert on(lease(BOB, ALICE, attempt=Acquiring(BOB)), found) == tries(ALICE, queue=(ALICE, BOB), pinned=ALICE.nonce)
    assert on(lease(MOVED, attempt=Acquiring(MOVED)), found) == waits(
        Pause.BACKOFF, FIRST_PAUSE_MS, attempt=None, failures=1
    )


@pytest.mark.parametrize(
    ("event", "marked"),
    [
        (AcquireCancelled(ALICE.session, ALICE.request, True), Acquiring(ALICE, Cancel.FINAL)),
        (AcquireCancelled(ALICE.session, ALICE.request, False), Acquiring(ALICE, Cancel.REQUEST_ONLY)),
        (SessionClosed(ALICE.session), Acquiring(ALICE, is_disconnected=True)),
    ],
)
def test_departing_candidate_does_not_affect_another_candidates_attempt(event: Event, marked: Acquiring) -> None:
    assert on(lease(ALICE, BOB, attempt=Acquiring(ALICE)), event) == gives(queue=(BOB,), attempt=marked)
    assert on(lease(BOB, ALICE, attempt=Acquiring(BOB)), event) == gives(queue=(BOB,))


def test_cancelling_a_granted_request_releases_the_lease_only_if_the_final_flag_is_set() -> None:
    before, cancel = lease(tenure=tenure()), AcquireCancelled(ALICE.session, ALICE.request, True)
    assert on(before, cancel, value=HELD, accepted=BALLOT) == gives(EndTenure(tenure(), TEXT), *RELEASED, tenure=None)
    assert on(before, replace(cancel, is_final=False)) == NOTHING
    assert on(before, replace(cancel, request=99), value=LOCKED) == NOTHING


@pytest.mark.parametrize(
    ("before", "event"),
    [
        (reading(BOB, ALICE), AcquireCancelled(ALICE.session, ALICE.request, True)),
        (lease(attempt=Acquiring(ALICE, Cancel.FINAL)), BallotFinished(Outcome.PREEMPTED, BALLOT)),
        (lease(attempt=Probing(ALICE, Cancel.FINAL)), BallotFinished(Outcome.PREEMPTED, BALLOT)),
    ],
)
def test_cancelling_a_request_releases_a_partially_accepted_lease(before: LeaseState, event: Event) -> None:
    for own in (LOCKED, HELD):
        assert stepped(before, event, value=own)[0].attempt == Vacating(
            PendingRelease(ALICE.nonce, ReleaseKind.RELEASED)
        )
    for other in (None, replace(LOCKED, holder=CAROL.holder)):
        assert on(before, event, value=other)[0] == []


def test_lease_won_after_cancellation_is_released_only_if_the_final_flag_was_set() -> None:
    assert on(lease(attempt=Acquiring(ALICE, Cancel.FINAL)), WON) == gives(ANNOUNCE, *RELEASED, attempt=None)
    assert on(lease(attempt=replace(CONFIRMING, cancel=Cancel.FINAL)), ConfirmationFinished(True)) == gives(
        *RELEASED, attempt=None
    )
    assert on(lease(attempt=Acquiring(ALICE, is_disconnected=True)), WON) == gives(ANNOUNCE, attempt=None)


def test_s5_term_won_for_a_request_that_has_ended_is_revoked_only_if_it_is_a_new_permanent_lock() -> None:
    before, won = lease(attempt=Acquiring(ALICE, Cancel.REQUEST_ONLY)), replace(WON, value=LOCKED)
    assert on(before, WON) == gives(ANNOUNCE, attempt=None)
    assert stepped(before, won)[0].attempt == Vacating(PendingRelease(ALICE.nonce, ReleaseKind.REVOKED, at_most=BALLOT))
    assert on(before, replace(won, seen=LOCKED)) == gives(AnnounceChosen(BALLOT, LOCKED, "acquired"), attempt=None)


def test_newly_granted_lock_is_revoked_if_the_client_has_already_disconnected() -> None:
    before, won = lease(attempt=Acquiring(ALICE, is_disconnected=True)), replace(WON, value=LOCKED)
    assert stepped(before, won)[0].attempt == Vacating(PendingRelease(ALICE.nonce, ReleaseKind.REVOKED, at_most=BALLOT))
    assert on(before, replace(won, seen=LOCKED)) == gives(AnnounceChosen(BALLOT, LOCKED, "acquired"), attempt=None)
    assert on(
        lease(attempt=Confirming(ALICE, BALLOT, LOCKED, is_disconnected=True)), ConfirmationFinished(True)
    ) == gives(attempt=None)


def test_holder_keeps_its_lease_when_a_cancelled_duplicate_request_wins_a_ballot() -> None:
    before = lease(attempt=Acquiring(replace(ALICE, session=7), Cancel.FINAL), tenure=tenure(HELD, OLDER))
    assert on(before, WON) == gives(ANNOUNCE, UpdateTenure(tenure()), attempt=None, tenure=tenure())


@pytest.mark.parametrize(("who", "delay_ms"), [(BOB, 1 + 800 + 800 / 2), (MOVED, FIRST_PAUSE_MS)])
def test_s6_outbid_candidate_waits_for_a_round_trip_but_a_holder_does_not(who: Any, delay_ms: float) -> None:
    result = on(lease(who, attempt=Acquiring(who)), BallotFinished(Outcome.PREEMPTED, BALLOT), majority_trip_ms=800)
    assert result == waits(Pause.BACKOFF, delay_ms, attempt=None, failures=1)


@pytest.mark.parametrize("outcome", [Outcome.PREEMPTED, None])
def test_s6_rival_of_a_half_written_grant_only_reads_until_a_majority_is_free(outcome: Outcome | None) -> None:
    state, _ = stepped(lease(BOB, attempt=Acquiring(BOB)), BallotFinished(outcome, BALLOT, seen=HELD, was_guarded=True))
    for found in (ReadFinished(True, HELD, remaining_ms=900), ReadFinished(True, HELD, is_vacant=True)):
        assert (state.pause, state.check_ms < NOW + BACKOFF_MAX_MS) == (Pause.BACKOFF, True)
        state, effects = stepped(state, WakeTimerFired(state.check_ms))
        assert effects == [StartRead(is_complete=False)]
        state, effects = stepped(state, found)
    assert (effects, state.has_met_guard) == ([start(BOB)], False)


def test_s6_node_that_has_the_winner_of_a_permanent_lock_delays_no_further_try() -> None:
    after, _ = stepped(reading(BOB, has_met_guard=True), ReadFinished(True, LOCKED), value=LOCKED, remaining_ms=None)
    assert after.pause is Pause.LEASE_HELD
