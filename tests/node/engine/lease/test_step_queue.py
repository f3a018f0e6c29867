"""Single steps of a lease's queue: the order of candidates, when a ballot starts, and the standby."""

from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.node.engine.lease.effects import Ask, Confirm, Deny, Drop, Fail, Read, StandBy, Start
from leaderlease.node.engine.lease.events import (
    Asked,
    Cancelled,
    Dropped,
    Ended,
    Heard,
    Redeclared,
    Spoke,
    TimersStopped,
)
from leaderlease.node.engine.lease.holding import SETTLE_MS, STANDBY_GRACE_STEPS
from leaderlease.node.engine.lease.queue import ANSWER_MAX_MS, DEFER_MS
from leaderlease.node.engine.lease.standby import STAND_BY_AGAIN_MS
from leaderlease.node.engine.lease.state import (
    WAITERS_MAX,
    Acquiring,
    Asking,
    Candidate,
    Confirming,
    Order,
    Standby,
    places,
)
from leaderlease.node.engine.lease.turn import BACKOFF_MAX_MS, RECHECK_MS
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.messages import CandidateInfo
from leaderlease.paxos.proposer import Prepared
from support.steps import (
    ALICE,
    BALLOT,
    BOB,
    BOBS,
    CAROL,
    HELD,
    LOCKED,
    LOOK,
    NEWER,
    NOTHING,
    NOW,
    OLDER,
    POLLER,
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

MOVED = replace(ALICE, held_term=TERM)
"""The holder, after it has come from another node."""
GUARDED = {"accepted": BALLOT, "value": HELD, "remaining_ms": 600}
UNREADY = replace(CAROL, info=CandidateInfo("carol", is_unready=True))
PREFERRED = replace(CAROL, info=CandidateInfo("carol", priority=9))
SILENT = replace(BOB, is_silent=True)
ORDER = Order(place=2, promised_place=0, step_ms=3, is_steady=True)
STEADY = GUARDED | {"chosen": BALLOT, "order": ORDER}
PROMISES = Prepared(NEWER, frozenset("12"), BALLOT, HELD)
READY = Standby(BALLOT, TERM, 0, PROMISES, is_released=True)


def test_a_full_queue_and_a_released_nonce_are_refused() -> None:
    refused = gives(Fail(ALICE, "refused", TEXT))
    assert on(reading(*[BOB] * WAITERS_MAX), Asked(ALICE)) == refused
    assert on(lease(), Asked(ALICE, has_released=True)) == refused


@pytest.mark.parametrize(("event", "copy"), [(Asked(ALICE), HELD), (Asked(ALICE, True), None), (Asked(MOVED), None)])
def test_a_holder_that_asks_again_goes_first_and_at_once(event: Asked, copy: Value | None) -> None:
    who = event.candidate
    expected = tries(who, queue=(who, BOB), pinned=who.nonce, pause="", failures=0)
    assert on(lease(BOB, pause="later", failures=3), event, value=copy) == expected


def test_candidates_are_ordered_by_pin_readiness_preference_and_arrival() -> None:
    assert on(reading(BOB), Asked(PREFERRED)) == gives(queue=(BOB, PREFERRED))
    assert on(reading(BOB), Asked(PREFERRED), preference="Priority") == gives(queue=(PREFERRED, BOB))
    assert on(reading(BOB, UNREADY), Asked(ALICE)) == gives(queue=(BOB, ALICE, UNREADY))
    assert on(reading(UNREADY, pinned=UNREADY.nonce), Asked(BOB)) == gives(queue=(UNREADY, BOB))


def test_a_holder_is_delayed_only_by_a_failed_ballot() -> None:
    assert on(reading(MOVED, pause="held"), LOOK, value=BOBS, remaining_ms=600) == tries(MOVED)
    assert on(reading(ALICE, pause="turn"), LOOK, **GUARDED) == tries(ALICE)
    assert on(lease(MOVED, pause="later"), LOOK) == NOTHING


def test_a_moved_holder_is_confirmed_without_a_disk_only_for_its_own_running_term() -> None:
    confirms = gives(Confirm(ALICE.session, BALLOT, HELD), attempt=Confirming(MOVED, BALLOT, HELD))
    assert on(lease(MOVED), LOOK, **GUARDED, is_stalled=True) == confirms
    for other in ({"remaining_ms": 0}, {"value": replace(HELD, term=TERM - 1)}, {"value": replace(BOBS, term=TERM)}):
        assert on(lease(MOVED), LOOK, **GUARDED | other) == tries(MOVED)


@pytest.mark.parametrize(("left_ms", "delay_ms"), [(1, 2 + TURN_MS), (2 * RECHECK_MS, RECHECK_MS), (None, RECHECK_MS)])
def test_waiting_candidates_start_nothing_while_this_member_guards(left_ms: int | None, delay_ms: int) -> None:
    assert on(lease(BOB), LOOK, value=HELD, remaining_ms=left_ms) == gives(check_ms=NOW + delay_ms)


def test_all_members_are_asked_regularly_whether_a_permanent_lock_has_ended() -> None:
    locked = {"value": LOCKED, "remaining_ms": None}
    assert on(lease(BOB, check_ms=NOW + 1), LOOK, **locked) == NOTHING
    assert on(lease(BOB, check_ms=NOW), LOOK, **locked) == gives(Read(True), is_reading=True, check_ms=0)
    assert on(reading(BOB, check_ms=NOW), LOOK, **locked) == gives(check_ms=0)


def test_a_candidate_that_does_not_wait_is_denied_only_by_a_majority() -> None:
    reads = gives(Read(False), is_reading=True)
    assert on(lease(BOB, POLLER), LOOK, **GUARDED) == reads
    assert on(lease(BOB, POLLER, pause="held"), LOOK) == reads
    assert on(lease(BOB, POLLER, pause="turn"), LOOK) == NOTHING
    assert on(lease(BOB, pause="held"), LOOK) == NOTHING


@pytest.mark.parametrize(
    ("left_ms", "delay_ms"), [(0, 1), (600, 600), (2 * RECHECK_MS, RECHECK_MS), (None, RECHECK_MS)]
)
def test_a_read_that_finds_a_holder_pauses_the_queue_until_it_may_expire(left_ms: int | None, delay_ms: int) -> None:
    expected = waits("held", delay_ms + TURN_MS, Deny(POLLER, HELD, left_ms), queue=(BOB,), is_reading=False)
    assert on(reading(BOB, POLLER), Heard(True, HELD, False, left_ms)) == expected


def test_a_read_does_not_interfere_with_a_ballot_in_progress() -> None:
    other = replace(POLLER, request=99)
    before = reading(POLLER, other, attempt=Acquiring(POLLER))
    expected = waits("held", 600 + TURN_MS, Deny(other, HELD, 600), queue=(POLLER,), is_reading=False)
    assert on(before, Heard(True, HELD, False, 600)) == expected
    assert on(before, Heard(True, HELD, True)) == gives(is_reading=False)


def test_a_read_that_finds_a_candidate_of_this_queue_serves_it_first() -> None:
    expected = tries(ALICE, queue=(ALICE, BOB), pinned=ALICE.nonce, pause="", is_reading=False)
    assert on(reading(BOB, ALICE, pause="held"), Heard(True, HELD)) == expected


def test_without_a_majority_only_waiting_candidates_stay() -> None:
    expected = waits("later", BACKOFF_MAX_MS, Fail(POLLER, "quorum", ""), queue=(BOB,))
    assert on(lease(BOB, POLLER), LOOK, is_connected=False) == expected
    expected = waits("later", BACKOFF_MAX_MS, Fail(POLLER, "quorum", "1 of 3"), queue=(BOB,), is_reading=False)
    assert on(reading(BOB, POLLER), Heard(False, missing="1 of 3")) == expected


def test_a_node_with_a_stalled_disk_starts_a_ballot_only_for_a_holder() -> None:
    assert on(lease(BOB), LOOK, is_stalled=True) == waits("later", BACKOFF_MAX_MS)
    assert on(lease(MOVED), LOOK, is_stalled=True) == on(lease(MOVED), LOOK)


@pytest.mark.parametrize(("who", "preference"), [(BOB, "Priority"), (UNREADY, "")])
@pytest.mark.parametrize(("value", "term"), [(HELD, TERM), (None, 0)])
def test_a_better_candidate_of_another_node_goes_first_once_in_each_term(
    who: Candidate, preference: str, value: Value | None, term: int
) -> None:
    better, equal = (Heard(True, value, True, 0, (info,)) for info in (PREFERRED.info, who.info))
    assert on(lease(who), LOOK, preference=preference) == gives(Read(True), is_reading=True)
    assert on(lease(who, pinned=who.nonce), LOOK, preference=preference) == tries(who)
    assert on(reading(who), better, preference=preference) == waits("turn", DEFER_MS, left_term=term, is_reading=False)
    goes = tries(who, is_reading=False)
    assert on(reading(who, left_term=term), better, preference=preference) == goes
    assert on(reading(who, pinned=who.nonce), better, preference=preference) == goes
    assert on(reading(who), equal, preference=preference) == goes


def test_a_new_declaration_updates_sorts_and_refuses_candidates() -> None:
    event, failed = Redeclared((PREFERRED,), ((ALICE, "no more"),)), Fail(ALICE, "refused", "no more")
    own, other = (lease(ALICE, BOB, CAROL, attempt=Acquiring(who)) for who in (ALICE, BOB))
    assert on(own, event) == gives(failed, queue=(BOB, PREFERRED), attempt=Acquiring(ALICE, "old"))
    assert on(other, event, preference="Priority") == gives(failed, queue=(PREFERRED, BOB))


def test_a_quiet_candidate_is_asked_during_phase_1() -> None:
    ask = Ask(BOB.session, True)
    assert on(lease(BOB), LOOK, value=HELD, silence="ask") == gives(ask, Start("", None), attempt=Asking(BOB))
    only_asks = gives(ask, attempt=Asking(BOB, is_ready=True), check_ms=NOW + ANSWER_MAX_MS)
    assert on(lease(BOB, prepared=NEWER), LOOK, silence="ask") == only_asks
    assert on(lease(BOB, standby=READY), LOOK, silence="ask", promised=NEWER) == only_asks


def test_a_quiet_holder_is_not_asked() -> None:
    assert on(lease(ALICE), LOOK, value=HELD, silence="ask") == tries(ALICE)
    assert on(lease(MOVED), LOOK, silence="ask") == tries(MOVED)
    assert on(lease(MOVED), LOOK, silence="gone") == tries(MOVED)


def test_phase_2_needs_the_promises_and_the_answer_in_either_order() -> None:
    promised, spoke = Ended(None, NEWER, is_prepared=True), Spoke(BOB.session)
    asking, ready, answered = Asking(BOB), Asking(BOB, is_ready=True), Asking(BOB, has_spoken=True)
    phase_2 = start(BOB, is_prepared=True)
    assert on(lease(BOB, attempt=asking), spoke) == gives(attempt=answered)
    assert on(lease(BOB, attempt=answered), promised) == gives(phase_2, attempt=Acquiring(BOB))
    waiting = {"attempt": ready, "prepared": NEWER, "check_ms": NOW + ANSWER_MAX_MS}
    assert on(lease(BOB, attempt=asking), promised) == gives(**waiting)
    assert on(lease(BOB, **waiting), Spoke(CAROL.session)) == NOTHING
    assert on(lease(BOB, **waiting), spoke) == gives(phase_2, attempt=Acquiring(BOB), prepared=None, check_ms=0)


@pytest.mark.parametrize("left", [Asking(BOB, "final"), Asking(BOB, "old"), Asking(BOB, is_gone=True)])
def test_phase_2_does_not_start_for_a_candidate_that_has_left(left: Asking) -> None:
    promised = Ended(None, NEWER, is_prepared=True)
    assert on(lease(attempt=replace(left, has_spoken=True)), promised) == gives(attempt=None, prepared=NEWER)
    assert on(lease(attempt=replace(left, is_ready=True), prepared=NEWER), Spoke(BOB.session)) == gives(attempt=None)


def test_a_silent_candidate_keeps_its_place_and_is_skipped_until_it_speaks() -> None:
    listen = Ask(BOB.session, False)
    assert on(lease(BOB, CAROL), LOOK, silence="gone") == waits("turn", 0, listen, queue=(SILENT, CAROL))
    asked = lease(BOB, CAROL, attempt=Asking(BOB, is_ready=True), check_ms=NOW - 1)
    assert on(asked, LOOK) == waits("turn", 0, listen, queue=(SILENT, CAROL), attempt=None)
    assert on(lease(SILENT, CAROL, pause="turn", check_ms=NOW), LOOK) == tries(CAROL, pause="", check_ms=0)
    assert on(lease(SILENT), Spoke(CAROL.session)) == NOTHING
    assert on(lease(SILENT, CAROL), Spoke(BOB.session)) == tries(BOB, queue=(BOB, CAROL))


@pytest.mark.parametrize(
    ("before", "extra_ms"), [(None, 0), (Standby(OLDER, TERM - 1, 0), 0), (Standby(OLDER, TERM, 0), STAND_BY_AGAIN_MS)]
)
def test_a_standby_is_planned_by_the_place_of_the_node(before: Standby | None, extra_ms: int) -> None:
    planned = Standby(BALLOT, TERM, NOW + extra_ms + ORDER.place * ORDER.step_ms)
    assert on(reading(BOB, standby=before), LOOK, **STEADY) == gives(standby=planned)
    assert stepped(reading(BOB, standby=before), LOOK, **STEADY)[0].wake_ms == planned.due_ms


@pytest.mark.parametrize(("promised_place", "starts"), [(0, True), (1, False), (2, True), (3, True)])
def test_a_standby_starts_once_unless_an_earlier_node_stands_by(promised_place: int, starts: bool) -> None:
    around = STEADY | {"order": replace(ORDER, promised_place=promised_place)}
    effects, started = [StandBy(BALLOT, ALICE.nonce)] if starts else [], Standby(BALLOT, TERM, 0)
    assert on(reading(BOB, standby=Standby(BALLOT, TERM, NOW)), LOOK, **around) == gives(*effects, standby=started)
    assert on(reading(BOB, standby=started), LOOK, **around) == NOTHING


@pytest.mark.parametrize(
    ("queue", "other"),
    [
        ((), {}),
        ((POLLER,), {}),
        ((UNREADY,), {}),
        ((BOB,), {"chosen": OLDER}),
        ((BOB,), {"preference": "Priority"}),
        ((BOB,), {"remaining_ms": None}),
        ((BOB,), {"is_stalled": True}),
        ((BOB,), {"order": None}),
        ((BOB,), {"order": replace(ORDER, is_steady=False)}),
    ],
)
def test_a_planned_standby_is_dropped_if_it_cannot_help(queue: tuple[Candidate, ...], other: dict[str, Any]) -> None:
    assert on(reading(*queue, standby=Standby(BALLOT, TERM, NOW)), LOOK, **STEADY | other) == gives(standby=None)


def test_a_tenure_proves_that_its_own_ballot_is_chosen() -> None:
    around = STEADY | {"chosen": OLDER}
    assert stepped(reading(BOB, tenure=tenure()), LOOK, **around)[0].standby is not None
    assert on(reading(BOB, tenure=tenure(HELD, OLDER)), LOOK, **around) == NOTHING


def test_promises_in_advance_are_used_once_and_only_for_a_new_term() -> None:
    used = replace(READY, prepared=None)
    expected = gives(start(BOB, standby=PROMISES), attempt=Acquiring(BOB), standby=used)
    assert on(lease(BOB, standby=READY), LOOK, promised=NEWER) == expected
    assert on(lease(BOB, standby=READY), LOOK, promised=Ballot(40, "2", 1)) == tries(BOB, standby=used)
    assert on(lease(MOVED, standby=READY), LOOK, promised=NEWER) == tries(MOVED, standby=used)
    assert on(lease(MOVED, prepared=NEWER), LOOK) == tries(MOVED, prepared=None)


def test_after_a_release_the_node_that_stands_by_goes_first() -> None:
    event, before = TimersStopped(BALLOT, HELD, False), lease(BOB, pause="held")
    mine, others = replace(ORDER, promised_place=ORDER.place), replace(ORDER, promised_place=1)
    assert on(before, event, order=mine) == tries(BOB, pause="")
    assert on(before, event, order=others) == waits("turn", STANDBY_GRACE_STEPS * ORDER.step_ms + TURN_MS)
    assert on(before, event, order=ORDER) == waits("turn", SETTLE_MS + TURN_MS)
    assert on(lease(), event, order=others) == NOTHING


def test_places_count_from_the_node_after_the_holders() -> None:
    ranks, removed = {"1": 0, "2": 1, "3": 2}, Ballot(40, "9", 1)
    assert [places(ranks, member, OLDER, OLDER) for member in "312"] == [(1, 0), (2, 0), (3, 0)]
    assert [places(ranks, "3", OLDER, Ballot(40, member, 1))[1] for member in "3129"] == [1, 2, 3, 0]
    assert [places(ranks, member, removed, removed)[0] for member in "2319"] == [1, 2, 3, 3]


def test_a_lost_majority_does_not_discard_the_other_effects_of_a_step() -> None:
    effects, _ = on(lease(POLLER, tenure=tenure()), Dropped(ALICE.session, ALICE.nonce), is_connected=False)
    assert effects == [Drop(tenure(), TEXT), Fail(POLLER, "quorum", "")]


def test_a_final_cancel_stays_final() -> None:
    """What the ballot wins is still released at once."""
    before = lease(attempt=Acquiring(ALICE, "final"))
    assert on(before, Redeclared((), ((ALICE, "no more"),))) == gives(Fail(ALICE, "refused", "no more"))
    assert on(before, Cancelled(ALICE.session, ALICE.request, False)) == gives()
