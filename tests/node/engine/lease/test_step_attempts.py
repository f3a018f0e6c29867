"""Single steps that end an attempt for a candidate: grants, denials, timeouts and cancels."""

from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.node.engine.lease.effects import Announce, Answer, Confirm, Deny, Drop, Fail, Hold, Keep, StopTimers
from leaderlease.node.engine.lease.events import Cancelled, Closed, Counted, Ended, Event
from leaderlease.node.engine.lease.queue import SLOW_SHARE
from leaderlease.node.engine.lease.state import Acquiring, Asking, Confirming, Duty, Lease, Mending, Tenure, Vacating
from leaderlease.node.engine.lease.turn import BACKOFF_FIRST_MS, BACKOFF_MAX_MS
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
    OLDER,
    POLLER,
    SEQ,
    TERM,
    TEXT,
    TURN_MS,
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

WON = Ended(Outcome.CHOSEN, BALLOT, HELD, seq=SEQ)
ANNOUNCE = Announce(BALLOT, HELD, "acquired")
HOLD = Hold(tenure(), ALICE, SEQ)
CONFIRMING = Confirming(ALICE, BALLOT, HELD)
MOVED = replace(ALICE, held_term=TERM)
RELEASED = (StopTimers(frozenset({BALLOT}), HELD), Answer(0, TERM))
FIRST_PAUSE_MS = 1 + BACKOFF_FIRST_MS


def test_a_grant_is_announced_then_reported_and_denies_those_that_do_not_wait() -> None:
    turn = {"pinned": ALICE.nonce, "pause": "held", "failures": 2, "consecutive_grants": 2}
    next_turn = {"pinned": "", "pause": "", "failures": 0, "consecutive_grants": 3}
    assert on(reading(ALICE, BOB, POLLER, attempt=Acquiring(ALICE), **turn), WON) == gives(
        ANNOUNCE, HOLD, Deny(POLLER, HELD, DURATION_MS), attempt=None, tenure=tenure(), queue=(BOB,), **next_turn
    )


def test_a_grant_first_ends_the_tenure_of_another_holder_or_connection() -> None:
    def effects(present: Tenure) -> list[Any]:
        return on(lease(ALICE, attempt=Acquiring(ALICE), tenure=present), WON)[0]

    assert effects(tenure(HELD, OLDER)) == [ANNOUNCE, HOLD]
    assert effects(tenure(BOBS)) == [ANNOUNCE, Drop(tenure(BOBS), said.OTHER_HOLDER), HOLD]
    earlier = replace(tenure(), session=7)
    assert effects(earlier) == [ANNOUNCE, Drop(earlier, TEXT), HOLD]
    assert effects(earlier)[1].reason != said.OTHER_HOLDER


def test_a_slow_grant_is_renewed_before_it_is_reported() -> None:
    before, slow_ms = lease(ALICE, attempt=Acquiring(ALICE), failures=2), DURATION_MS / SLOW_SHARE
    assert on(before, replace(WON, took_ms=slow_ms - 1))[0] == [ANNOUNCE, HOLD]
    expected = gives(ANNOUNCE, Confirm(ALICE.session, BALLOT, HELD), attempt=CONFIRMING, failures=0)
    assert on(before, replace(WON, took_ms=slow_ms)) == expected


def test_a_confirmed_value_is_granted_and_gets_a_new_ballot_if_a_member_refused() -> None:
    before = lease(ALICE, attempt=CONFIRMING)
    assert on(before, Counted(True, "", SEQ))[0] == [HOLD]
    after, effects = stepped(before, Counted(True, "some", SEQ))
    assert effects[0] == HOLD
    assert isinstance(after.attempt, Mending)


def test_a_refused_confirmation_starts_a_ballot_for_the_same_term() -> None:
    assert on(lease(ALICE, attempt=CONFIRMING), Counted(False, "most")) == gives(start(MOVED), attempt=Acquiring(ALICE))


@pytest.mark.parametrize("attempt", [Acquiring(BOB), Asking(BOB)])
@pytest.mark.parametrize(
    ("failures", "limit_ms"), [(0, 2 * BACKOFF_FIRST_MS), (1, 4 * BACKOFF_FIRST_MS), (99, BACKOFF_MAX_MS)]
)
def test_the_pause_after_a_preempted_ballot_doubles_up_to_a_limit(attempt: Any, failures: int, limit_ms: int) -> None:
    expected = waits("later", 1 + limit_ms / 2, attempt=None, failures=failures + 1)
    assert on(lease(BOB, attempt=attempt, failures=failures), Ended(Outcome.PREEMPTED, BALLOT, BOBS)) == expected


@pytest.mark.parametrize(
    ("attempt", "event"),
    [
        (Acquiring(BOB), Ended(None, BALLOT, seen=HELD, missing="1 of 3")),
        (CONFIRMING, Counted(False, missing="1 of 3")),
    ],
)
def test_after_a_timeout_the_holder_goes_first_unless_the_majority_is_lost(attempt: Any, event: Event) -> None:
    before = lease(BOB, ALICE, POLLER, attempt=attempt)
    after, effects = stepped(before, event)
    assert (tuple(after.queue), after.pause, effects) == ((ALICE, BOB, POLLER), "later", [])
    assert on(before, event, is_connected=False)[0] == [Fail(POLLER, "quorum", "1 of 3")]


def test_a_timeout_is_reported_as_unknown_to_a_candidate_that_does_not_wait() -> None:
    assert on(lease(POLLER, attempt=Acquiring(POLLER)), Ended(None, BALLOT))[0] == [Fail(POLLER, "unknown", TEXT)]
    assert on(lease(BOB, attempt=Acquiring(POLLER, "old")), Ended(None, BALLOT))[0] == []


def test_a_holder_whose_term_has_ended_is_denied_although_it_would_wait() -> None:
    before, emptied = lease(MOVED, POLLER, attempt=Acquiring(MOVED)), {"attempt": None, "queue": ()}
    expected = gives(Deny(MOVED, BOBS, None), Deny(POLLER, BOBS, None), **emptied)
    assert on(before, Ended(Outcome.FAILED, BALLOT, seen=BOBS)) == expected
    expected = waits("held", 600 + TURN_MS, Deny(MOVED, BOBS, 600), Deny(POLLER, BOBS, 600), **emptied)
    assert on(before, Ended(Outcome.LIVE, BALLOT, seen=BOBS, free_in_ms=600)) == expected


def test_the_grant_of_another_candidate_is_announced_only_if_this_ballot_completed_it() -> None:
    before = lease(BOB, attempt=Acquiring(BOB), failures=2)
    for outcome, effects in ((Outcome.COMPLETED, [ANNOUNCE]), (Outcome.LIVE, [])):
        expected = waits("held", 600 + TURN_MS, *effects, attempt=None, failures=0)
        assert on(before, Ended(outcome, BALLOT, HELD, HELD, 600)) == expected


def test_a_ballot_that_finds_the_holder_in_this_queue_denies_nobody() -> None:
    found = Ended(Outcome.LIVE, BALLOT, seen=HELD)
    assert on(lease(BOB, ALICE, attempt=Acquiring(BOB)), found) == tries(ALICE, queue=(ALICE, BOB), pinned=ALICE.nonce)
    assert on(lease(MOVED, attempt=Acquiring(MOVED)), found) == waits("later", FIRST_PAUSE_MS, attempt=None, failures=1)


@pytest.mark.parametrize(
    ("event", "marked"),
    [
        (Cancelled(ALICE.session, ALICE.request, True), Acquiring(ALICE, "final")),
        (Cancelled(ALICE.session, ALICE.request, False), Acquiring(ALICE, "old")),
        (Closed(ALICE.session), Acquiring(ALICE, is_gone=True)),
    ],
)
def test_a_candidate_that_leaves_marks_only_its_own_attempt(event: Event, marked: Acquiring) -> None:
    assert on(lease(ALICE, BOB, attempt=Acquiring(ALICE)), event) == gives(queue=(BOB,), attempt=marked)
    assert on(lease(BOB, ALICE, attempt=Acquiring(BOB)), event) == gives(queue=(BOB,))


def test_only_a_final_cancel_of_the_same_request_releases_a_grant() -> None:
    before, cancel = lease(tenure=tenure()), Cancelled(ALICE.session, ALICE.request, True)
    assert on(before, cancel, value=HELD) == gives(Drop(tenure(), TEXT), *RELEASED, tenure=None)
    assert on(before, replace(cancel, is_final=False)) == NOTHING
    assert on(before, replace(cancel, request=99), value=LOCKED) == NOTHING


@pytest.mark.parametrize(
    ("before", "event"),
    [
        (reading(BOB, ALICE), Cancelled(ALICE.session, ALICE.request, True)),
        (lease(attempt=Acquiring(ALICE, "final")), Ended(Outcome.PREEMPTED, BALLOT)),
        (lease(attempt=Asking(ALICE, "final")), Ended(Outcome.PREEMPTED, BALLOT)),
    ],
)
def test_a_cancel_releases_a_permanent_lock_that_only_some_members_accepted(before: Lease, event: Event) -> None:
    assert stepped(before, event, value=LOCKED)[0].attempt == Vacating(Duty(ALICE.nonce, "released"))
    for other in (None, HELD, replace(LOCKED, holder=CAROL.holder)):
        assert on(before, event, value=other)[0] == []


def test_a_lease_that_is_won_too_late_is_released_only_after_a_final_cancel() -> None:
    assert on(lease(attempt=Acquiring(ALICE, "final")), WON) == gives(ANNOUNCE, *RELEASED, attempt=None)
    assert on(lease(attempt=replace(CONFIRMING, cancel="final")), Counted(True)) == gives(*RELEASED, attempt=None)
    assert on(lease(attempt=Acquiring(ALICE, "old")), WON) == gives(ANNOUNCE, attempt=None)
    assert on(lease(attempt=Acquiring(ALICE, is_gone=True)), WON) == gives(ANNOUNCE, attempt=None)


def test_a_permanent_lock_for_a_closed_connection_is_revoked_only_if_this_ballot_created_it() -> None:
    before, won = lease(attempt=Acquiring(ALICE, is_gone=True)), replace(WON, value=LOCKED)
    assert stepped(before, won)[0].attempt == Vacating(Duty(ALICE.nonce, "revoked", at_most=BALLOT))
    assert on(before, replace(won, seen=LOCKED)) == gives(Announce(BALLOT, LOCKED, "acquired"), attempt=None)
    assert on(lease(attempt=Confirming(ALICE, BALLOT, LOCKED, is_gone=True)), Counted(True)) == gives(attempt=None)


def test_another_connection_of_the_holder_continues_under_a_ballot_that_was_cancelled() -> None:
    before = lease(attempt=Acquiring(replace(ALICE, session=7), "final"), tenure=tenure(HELD, OLDER))
    assert on(before, WON) == gives(ANNOUNCE, Keep(tenure()), attempt=None, tenure=tenure())
