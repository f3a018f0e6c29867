"""Tests for the state machine steps of a held lease: new ballots, releases and messages from other nodes."""

import pytest
from msgspec.structs import replace

from leaderlease.node.engine.lease.effects import (
    AbandonBallot,
    AnnounceChosen,
    AnswerRelease,
    AwaitResponse,
    BeginTenure,
    EndTenure,
    FailRequest,
    HurryBallot,
    StartBallot,
    StopTimers,
    UpdateTenure,
)
from leaderlease.node.engine.lease.events import (
    BallotFinished,
    LeaseAbandoned,
    LeaseExpired,
    ReleaseQueued,
    ReleaseRequested,
    RenewalRejected,
    SessionClosed,
    TimersStopped,
    ValueChosen,
    WakeTimerFired,
)
from leaderlease.node.engine.lease.releases import PENDING_RELEASES_MAX, VACATE_PAUSE_MS, VACATE_RETRIES_MAX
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
    Transferring,
    Vacating,
)
from leaderlease.node.engine.lease.step import BACKOFF_MAX_MS, RECHECK_MS
from leaderlease.node.engine.lease.vacancy import (
    CONSECUTIVE_GRANTS_MAX,
    RANK_MS,
    SETTLE_MS,
    SUCCESSOR_GRACE_MS,
)
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.proposer import Acquire, Outcome, Transfer, Vacate
from support import messages as said
from support.steps import (
    ALICE,
    BALLOT,
    BOB,
    BOBS,
    CALLER,
    CAROL,
    DURATION_MS,
    HELD,
    LOCK_DELAY_MS,
    LOCKED,
    LOOK,
    NEWER,
    NOTHING,
    NOW,
    OLDER,
    SEQ,
    TERM,
    TEXT,
    VACANT,
    WALL,
    YIELD_MS,
    gives,
    lease,
    on,
    promises_for,
    reading,
    stepped,
    tenure,
    tries,
    waits,
)

TENURE = tenure()
REACQUIRING = tenure(reacquire_ms=NOW, reacquire_until_ms=NOW + DURATION_MS)
RELEASE = ReleaseRequested(ALICE.nonce, "", True, CALLER)
PENDING = PendingRelease(ALICE.nonce, ReleaseKind.RELEASED, CALLER)
END_OF_TERM = StartBallot(ALICE.nonce, Vacate(ALICE.nonce, term=TERM))
ENDING_TERM = Vacating(replace(PENDING, term=TERM))
DONE = AnswerRelease(CALLER, TERM)
BALLOTS = frozenset({BALLOT})
BUSY = Acquiring(CAROL)
"""An attempt in progress, which prevents any other ballot from starting."""


@pytest.mark.parametrize(("value", "limit_ms"), [(HELD, DURATION_MS), (LOCKED, RECHECK_MS)])
def test_node_proposes_the_same_value_again_when_a_renewal_is_rejected(value: Value, limit_ms: int) -> None:
    reacquiring = tenure(value, reacquire_ms=NOW, reacquire_until_ms=NOW + limit_ms)
    intent = Acquire(ALICE.holder, value.duration_ms, LOCK_DELAY_MS, value.acquired_at_ms, TERM)
    expected = gives(
        StartBallot(ALICE.nonce, intent, ALICE.session), tenure=reacquiring, attempt=Reacquiring(reacquiring)
    )
    assert on(lease(tenure=tenure(value)), RenewalRejected(tenure(value))) == expected


@pytest.mark.parametrize("present", [None, tenure(BOBS), tenure(reacquire_ms=NOW + 1)])
def test_stale_or_duplicate_renewal_rejection_is_ignored(present: Tenure | None) -> None:
    assert on(lease(tenure=present), RenewalRejected(TENURE)) == NOTHING


def test_node_reacquiring_a_lease_waits_for_a_majority_only_until_the_deadline() -> None:
    later = replace(REACQUIRING, reacquire_ms=NOW + BACKOFF_MAX_MS)
    assert on(lease(tenure=REACQUIRING), LOOK, is_connected=False) == gives(tenure=later)
    assert on(lease(tenure=tenure(reacquire_ms=NOW, reacquire_until_ms=NOW)), LOOK) == gives(
        tenure=tenure(reacquire_until_ms=NOW)
    )


def test_holder_switches_to_new_ballot_once_it_is_chosen() -> None:
    before = lease(tenure=REACQUIRING, attempt=Reacquiring(REACQUIRING))
    kept = tenure(HELD, NEWER, reacquire_until_ms=REACQUIRING.reacquire_until_ms)
    expected = gives(AnnounceChosen(NEWER, HELD, ""), UpdateTenure(kept, SEQ), tenure=kept, attempt=None)
    assert on(before, BallotFinished(Outcome.CHOSEN, NEWER, HELD, seq=SEQ)) == expected


@pytest.mark.parametrize("present", [None, tenure(BOBS), replace(TENURE, session=7)])
def test_ballot_for_previous_holder_does_not_affect_current_holder(present: Tenure | None) -> None:
    before = lease(tenure=present, attempt=Reacquiring(REACQUIRING))
    assert on(before, BallotFinished(Outcome.CHOSEN, NEWER, HELD)) == gives(
        AnnounceChosen(NEWER, HELD, ""), attempt=None
    )
    assert on(before, BallotFinished(Outcome.LIVE, NEWER)) == gives(attempt=None)


@pytest.mark.parametrize("outcome", [Outcome.CHOSEN, Outcome.LIVE, Outcome.COMPLETED, Outcome.FAILED])
def test_holder_loses_its_lease_if_its_node_finds_another_value_while_reacquiring_it(outcome: Outcome) -> None:
    before = lease(tenure=REACQUIRING, attempt=Reacquiring(REACQUIRING))
    reason = said.TERM_ENDED if outcome is Outcome.CHOSEN else said.OTHER_HOLDER
    assert on(before, BallotFinished(outcome, NEWER, BOBS, seen=BOBS)) == gives(
        EndTenure(REACQUIRING, reason), tenure=None, attempt=None
    )


@pytest.mark.parametrize("outcome", [Outcome.COMPLETED, Outcome.FAILED])
def test_holder_of_an_ended_term_is_not_told_of_another_holder_if_there_is_none(outcome: Outcome) -> None:
    before = lease(tenure=REACQUIRING, attempt=Reacquiring(REACQUIRING))
    assert on(before, BallotFinished(outcome, NEWER, seen=VACANT)) == gives(
        EndTenure(REACQUIRING, said.TERM_ENDED), tenure=None, attempt=None
    )


@pytest.mark.parametrize(
    ("outcome", "age_ms", "limit_ms"),
    [(None, 0, BACKOFF_MAX_MS), (Outcome.PREEMPTED, 10, 10), (Outcome.PREEMPTED, 900, BACKOFF_MAX_MS)],
)
def test_failed_attempt_to_reacquire_a_lease_is_retried_after_a_random_backoff(
    outcome: Outcome | None, age_ms: int, limit_ms: int
) -> None:
    """After a preemption, the backoff is capped at the time already spent trying to reacquire the lease."""
    reacquiring = replace(REACQUIRING, reacquire_until_ms=REACQUIRING.reacquire_until_ms - age_ms)
    before = lease(tenure=reacquiring, attempt=Reacquiring(reacquiring))
    later = replace(reacquiring, reacquire_ms=NOW + 1 + limit_ms / 2)
    assert on(before, BallotFinished(outcome, NEWER, HELD), jitter=0.5) == gives(tenure=later, attempt=None)


@pytest.mark.parametrize(
    ("value", "reason"),
    [(BOBS, said.OTHER_HOLDER), (VACANT, said.REVOKED), (replace(HELD, term=TERM + 2), said.TERM_ENDED)],
)
def test_holder_loses_its_lease_only_to_a_value_chosen_with_a_higher_ballot(value: Value, reason: str) -> None:
    assert on(lease(tenure=TENURE), ValueChosen(NEWER, value)) == gives(EndTenure(TENURE, reason), tenure=None)
    assert on(lease(tenure=TENURE), ValueChosen(OLDER, value)) == NOTHING


def test_node_stops_reacquiring_a_lease_when_the_holder_moves_to_another_node() -> None:
    before = lease(tenure=tenure(reacquire_ms=NOW + 1), attempt=BUSY)
    assert on(before, ValueChosen(NEWER, HELD)) == gives(tenure=TENURE)
    assert on(before, ValueChosen(BALLOT, HELD)) == gives(HurryBallot())


MOVED = replace(ALICE, held_term=TERM)
REJECTED = tenure(reacquire_ms=NOW)


@pytest.mark.parametrize(
    ("before", "is_hurried"),
    [
        (lease(MOVED, BOB, attempt=Acquiring(BOB)), True),
        (lease(MOVED, attempt=Probing(BOB)), True),
        (lease(BOB, tenure=REJECTED, attempt=Acquiring(BOB)), True),
        (lease(MOVED, attempt=Acquiring(MOVED)), False),
        (lease(ALICE, BOB, attempt=Acquiring(BOB)), False),
        (lease(BOB, tenure=TENURE, attempt=Acquiring(BOB)), False),
        (lease(tenure=REJECTED, attempt=Reacquiring(REJECTED)), False),
        (lease(MOVED, BOB, attempt=Confirming(BOB, NEWER, BOBS)), False),
    ],
)
def test_ballot_is_hurried_only_while_a_holder_waits_behind_it(before: LeaseState, is_hurried: bool) -> None:
    assert on(before, LOOK) == (gives(HurryBallot()) if is_hurried else NOTHING)


def test_node_discards_its_prepared_ballot_when_another_node_grants_the_lease() -> None:
    before = lease(consecutive_grants=3, pinned=BOB.nonce, prepared=promises_for(BALLOT))
    assert on(before, ValueChosen(NEWER, HELD)) == gives(consecutive_grants=0, pinned="", prepared=None)
    assert on(before, ValueChosen(OLDER, VACANT)) == gives(consecutive_grants=0)


def test_queued_request_fails_if_its_client_releases_the_lease_through_another_node() -> None:
    event = TimersStopped(BALLOT, HELD, False)
    expected = waits(Pause.YIELDING, SETTLE_MS + YIELD_MS, FailRequest(ALICE, "refused", TEXT), queue=(BOB,))
    assert on(lease(BOB, ALICE), event) == expected


def test_lease_can_be_abandoned_only_by_the_session_that_holds_it() -> None:
    before = lease(tenure=TENURE)
    assert on(before, LeaseAbandoned(ALICE.session, ALICE.nonce)) == gives(EndTenure(TENURE, TEXT), tenure=None)
    assert on(before, SessionClosed(ALICE.session)) == gives(EndTenure(TENURE, ""), tenure=None)
    for event in (
        LeaseAbandoned(BOB.session, ALICE.nonce),
        LeaseAbandoned(ALICE.session, BOB.nonce),
        SessionClosed(BOB.session),
    ):
        assert on(before, event) == NOTHING


@pytest.mark.parametrize(("copy", "ballots"), [(HELD, BALLOTS | {NEWER}), (BOBS, BALLOTS)])
def test_releasing_a_lease_stops_the_expiry_timer_of_every_ballot_that_granted_it(
    copy: Value, ballots: frozenset[Ballot]
) -> None:
    expected = gives(EndTenure(TENURE, TEXT), StopTimers(ballots, HELD), DONE, tenure=None)
    assert on(lease(tenure=TENURE), RELEASE, accepted=NEWER, value=copy) == expected


def test_node_stops_reacquiring_a_lease_when_it_is_released() -> None:
    expected = gives(
        EndTenure(TENURE, TEXT), AbandonBallot(HELD), StopTimers(BALLOTS, HELD), DONE, tenure=None, attempt=None
    )
    assert on(lease(tenure=TENURE, attempt=Reacquiring(TENURE)), RELEASE) == expected


def test_third_party_release_does_not_stop_expiry_timers() -> None:
    assert on(lease(tenure=TENURE), replace(RELEASE, is_holder=False)) == gives(
        EndTenure(TENURE, TEXT), DONE, tenure=None
    )


@pytest.mark.parametrize("is_holder", [True, False])
def test_release_of_permanent_lock_is_persisted_before_it_is_acknowledged(is_holder: bool) -> None:
    lock = tenure(LOCKED)
    expected = gives(EndTenure(lock, TEXT), END_OF_TERM, tenure=None, attempt=ENDING_TERM)
    assert on(lease(tenure=lock), replace(RELEASE, is_holder=is_holder)) == expected


def test_release_request_cancels_a_pending_acquire_only_if_their_nonces_match() -> None:
    before = lease(ALICE, attempt=Acquiring(ALICE))
    assert on(before, RELEASE) == gives(attempt=Acquiring(ALICE, Cancel.FINAL), pending_releases=(PENDING,))
    assert on(before, replace(RELEASE, is_holder=False)) == gives(
        FailRequest(ALICE, "refused", TEXT),
        attempt=Acquiring(ALICE, Cancel.REQUEST_ONLY),
        queue=(),
        pending_releases=(replace(PENDING, is_holder=False),),
    )
    assert on(lease(BOB, attempt=Acquiring(BOB), tenure=tenure(BOBS)), RELEASE) == gives(pending_releases=(PENDING,))


def test_successor_on_same_node_gets_lease_in_one_ballot() -> None:
    assert on(lease(CAROL, BOB, tenure=TENURE), replace(RELEASE, successor="bob")) == gives(
        EndTenure(TENURE, TEXT),
        StartBallot(
            ALICE.nonce, Transfer(ALICE.nonce, BOB.holder, DURATION_MS, LOCK_DELAY_MS, WALL, TERM), BOB.session
        ),
        attempt=Transferring(HELD, BALLOTS, BOB, CALLER),
        tenure=None,
        queue=(BOB, CAROL),
        pinned=BOB.nonce,
    )


@pytest.mark.parametrize("before", [reading(CAROL, tenure=TENURE), lease(BOB, tenure=TENURE, attempt=BUSY)])
def test_successor_name_is_broadcast_if_direct_transfer_is_not_possible(before: LeaseState) -> None:
    expected = gives(EndTenure(TENURE, TEXT), StopTimers(BALLOTS, HELD, "bob"), DONE, tenure=None)
    assert on(before, replace(RELEASE, successor="bob")) == expected


def test_transfer_grants_lease_before_replying_to_former_holder() -> None:
    before = lease(BOB, attempt=Transferring(HELD, BALLOTS, BOB, CALLER))
    effects, _ = on(before, BallotFinished(Outcome.CHOSEN, NEWER, BOBS, seq=SEQ))
    assert effects == [
        AnnounceChosen(NEWER, BOBS, "transferred"),
        BeginTenure(tenure(BOBS, NEWER, BOB), BOB, SEQ),
        DONE,
    ]


def test_failed_transfer_falls_back_to_ordinary_release() -> None:
    failed = BallotFinished(Outcome.PREEMPTED, NEWER, BOBS)
    timed, permanent = (lease(attempt=Transferring(value, BALLOTS, BOB, CALLER)) for value in (HELD, LOCKED))
    assert on(timed, failed) == gives(StopTimers(BALLOTS, HELD, "bob"), DONE, attempt=None)
    for_bob = Vacating(replace(ENDING_TERM.release, successor="bob"))
    assert on(permanent, failed) == gives(END_OF_TERM, attempt=for_bob)


def test_number_of_queued_releases_is_limited() -> None:
    full = tuple(replace(PENDING, caller=CALLER + 1 + number) for number in range(PENDING_RELEASES_MAX))
    assert on(lease(attempt=BUSY, pending_releases=full[:-1]), ReleaseQueued(full[-1])) == gives(pending_releases=full)
    assert on(lease(attempt=BUSY, pending_releases=full), ReleaseQueued(PENDING)) == gives(
        AnswerRelease(CALLER, 0, "unknown", TEXT)
    )


def test_release_that_a_client_repeats_without_a_majority_is_queued_once() -> None:
    kept = replace(PENDING, caller=0)
    assert on(lease(attempt=BUSY, pending_releases=(kept,)), ReleaseQueued(kept)) == gives()


def test_queued_release_requests_run_in_order_unless_the_first_is_blocked() -> None:
    bobs = PendingRelease(BOB.nonce, ReleaseKind.REVOKED, at_most=BALLOT, due_ms=NOW, is_holder=False)
    before = lease(pending_releases=(PENDING, bobs), attempt=Reacquiring(TENURE))
    assert on(before, BallotFinished(Outcome.LIVE, NEWER, seen=BOBS)) == gives(
        StartBallot(ALICE.nonce, Vacate(ALICE.nonce)), attempt=Vacating(PENDING), pending_releases=(bobs,)
    )
    assert on(before, BallotFinished(None, NEWER, seen=BOBS)) == gives(
        StartBallot(BOB.nonce, Vacate(BOB.nonce, BALLOT, False)),
        attempt=Vacating(bobs),
        pending_releases=(PENDING,),
        blocked_by=BOB.nonce,
    )


def test_completed_release_removes_the_holder_only_if_the_nonce_matches() -> None:
    chosen, effects = BallotFinished(Outcome.CHOSEN, NEWER, VACANT), (AnnounceChosen(NEWER, VACANT, "released"), DONE)
    own, other = (lease(attempt=Vacating(PENDING), tenure=tenure(value)) for value in (HELD, BOBS))
    assert on(own, chosen) == gives(EndTenure(TENURE, TEXT), *effects, tenure=None, attempt=None)
    assert on(other, chosen) == gives(*effects, attempt=None)


@pytest.mark.parametrize(
    ("kind", "outcome", "is_rejected"),
    [
        (ReleaseKind.RELEASED, Outcome.CHOSEN, True),
        (ReleaseKind.RELEASED, Outcome.FAILED, False),
        (ReleaseKind.REVOKED, Outcome.CHOSEN, False),
    ],
)
def test_queued_acquire_fails_once_a_release_with_the_same_nonce_is_committed(
    kind: ReleaseKind, outcome: Outcome, is_rejected: bool
) -> None:
    before = reading(ALICE, attempt=Vacating(replace(PENDING, kind=kind)))
    effects, _ = on(before, BallotFinished(outcome, NEWER, VACANT))
    assert (FailRequest(ALICE, "refused", TEXT) in effects) is is_rejected


@pytest.mark.parametrize(
    ("release", "outcome", "seen", "is_done"),
    [
        pytest.param(replace(PENDING, tries=1), Outcome.FAILED, VACANT, True, id="its earlier ballot has ended it"),
        pytest.param(replace(PENDING, tries=1), Outcome.COMPLETED, VACANT, True, id="completed its earlier ballot"),
        pytest.param(PENDING, Outcome.FAILED, VACANT, False, id="vacant before the first ballot"),
        pytest.param(replace(PENDING, tries=1), Outcome.COMPLETED, BOBS, False, id="another holder"),
        pytest.param(replace(PENDING, tries=1), Outcome.FAILED, None, False, id="never held"),
        pytest.param(replace(PENDING, is_holder=False), Outcome.FAILED, HELD, True, id="left to expire"),
        pytest.param(replace(PENDING, is_holder=False), Outcome.FAILED, BOBS, False, id="another nonce"),
        pytest.param(replace(PENDING, is_holder=False), Outcome.LIVE, HELD, False, id="guarded for another"),
        pytest.param(PENDING, Outcome.FAILED, HELD, False, id="continued under a higher ballot"),
    ],
)
def test_release_request_that_writes_nothing_is_answered_from_the_stored_value(
    release: PendingRelease, outcome: Outcome, seen: Value | None, is_done: bool
) -> None:
    answer = DONE if is_done else AnswerRelease(CALLER, 0, "not_holder", TEXT)
    assert on(lease(attempt=Vacating(release)), BallotFinished(outcome, NEWER, seen=seen)) == gives(
        answer, attempt=None
    )


def test_release_request_is_retried_if_preempted_while_committing_tombstone() -> None:
    again = replace(PENDING, tries=2, due_ms=NOW + 2 + VACATE_PAUSE_MS / 2)
    before = lease(attempt=Vacating(replace(PENDING, tries=1)))
    assert on(before, BallotFinished(Outcome.PREEMPTED, NEWER, seen=VACANT)) == gives(
        attempt=None, pending_releases=(again,)
    )


def test_preempted_release_request_is_retried_a_limited_number_of_times() -> None:
    preempted, other = BallotFinished(Outcome.PREEMPTED, NEWER, VACANT), PendingRelease(BOB.nonce, ReleaseKind.RELEASED)
    due_ms = NOW + 2 + VACATE_PAUSE_MS / 2
    last = replace(PENDING, tries=VACATE_RETRIES_MAX, due_ms=due_ms)
    before = lease(attempt=Vacating(replace(PENDING, tries=VACATE_RETRIES_MAX - 1)), pending_releases=(other,))
    assert on(before, preempted) == gives(attempt=None, pending_releases=(replace(other, due_ms=due_ms), last))
    assert on(lease(attempt=Vacating(last)), preempted) == gives(
        AnswerRelease(CALLER, 0, "unknown", TEXT), attempt=None
    )


def test_release_through_another_node_affects_only_the_matching_holder() -> None:
    assert on(lease(tenure=TENURE), TimersStopped(NEWER, HELD, False)) == gives(EndTenure(TENURE, TEXT), tenure=None)
    assert on(lease(tenure=tenure(BOBS)), TimersStopped(OLDER, HELD, False)) == NOTHING


def test_release_through_another_node_removes_the_holder_and_its_queued_request() -> None:
    effects, _ = on(lease(ALICE, tenure=TENURE), TimersStopped(NEWER, HELD, False))
    assert effects == [EndTenure(TENURE, TEXT), FailRequest(ALICE, "refused", TEXT)]


def test_ballot_starts_immediately_for_named_successor_while_others_wait() -> None:
    event = TimersStopped(BALLOT, HELD, False, "bob")
    assert on(lease(CAROL, BOB, pause=Pause.LEASE_HELD), event) == tries(
        BOB, queue=(BOB, CAROL), pinned=BOB.nonce, pause=None
    )
    assert on(lease(CAROL), event) == waits(Pause.YIELDING, SUCCESSOR_GRACE_MS)


def test_node_yields_to_its_peers_after_granting_a_lease_too_many_times_in_a_row() -> None:
    mine, others = TimersStopped(BALLOT, HELD, True), TimersStopped(BALLOT, HELD, False)
    assert on(lease(BOB, consecutive_grants=1, pause=Pause.LEASE_HELD), mine) == tries(BOB, pause=None)
    assert on(lease(BOB, consecutive_grants=1), others) == waits(Pause.YIELDING, SETTLE_MS + YIELD_MS)
    after_all = waits(Pause.YIELDING, SETTLE_MS + YIELD_MS + 5 * RANK_MS)
    assert on(lease(BOB, consecutive_grants=CONSECUTIVE_GRANTS_MAX), mine, nodes=5) == after_all


def test_node_waits_its_turn_before_starting_ballot_for_expired_lease() -> None:
    assert on(lease(BOB), LeaseExpired()) == waits(Pause.YIELDING, SETTLE_MS + YIELD_MS)


def test_r1_ballot_for_a_vacant_lease_does_not_use_the_nonce_of_the_last_holder() -> None:
    """With that nonce, it would pass the guards of the members at which the holder still renews."""
    probe = AwaitResponse(BOB.session, sends_probe=True)
    assert on(lease(BOB), LOOK, value=HELD, is_silent=True) == gives(probe, StartBallot("", None), attempt=Probing(BOB))


def test_vacant_lease_without_candidates_starts_no_ballot_and_no_timer() -> None:
    assert on(lease(), LeaseExpired()) == NOTHING
    assert on(lease(pause=Pause.LEASE_HELD), TimersStopped(BALLOT, HELD, True)) == gives(pause=None)
    assert on(lease(check_ms=NOW + 1), WakeTimerFired(NOW)) == NOTHING
    assert on(lease(check_ms=NOW), WakeTimerFired(NOW)) == gives(check_ms=0)


def test_lease_is_idle_only_without_holder_candidates_or_pending_work() -> None:
    assert lease().is_idle()
    assert lease(prepared=promises_for(BALLOT)).is_idle()
    in_use = {
        "attempt": BUSY,
        "tenure": TENURE,
        "pending_releases": (PENDING,),
        "wake_ms": NOW,
    }
    for state in (lease(BOB), reading(), *(lease(**{name: value}) for name, value in in_use.items())):
        assert not state.is_idle()


@pytest.mark.parametrize(
    ("before", "wake_ms"),
    [
        (lease(), 0),
        (lease(check_ms=NOW + 5), NOW + 5),
        (lease(check_ms=NOW + 5, tenure=tenure(reacquire_ms=NOW + 3)), NOW + 3),
        (lease(check_ms=NOW + 5, tenure=tenure(reacquire_ms=NOW + 7)), NOW + 5),
        (lease(pending_releases=(replace(PENDING, due_ms=NOW + 4), replace(PENDING, due_ms=NOW + 2))), NOW + 2),
        (lease(check_ms=NOW + 5, attempt=BUSY), 0),
        (lease(check_ms=NOW + 5, attempt=Probing(BOB)), NOW + 5),
    ],
)
def test_wakeup_timer_is_set_for_the_earliest_pending_action(before: LeaseState, wake_ms: int) -> None:
    assert stepped(before, LOOK)[0].wake_ms == wake_ms


def test_acquire_request_stays_cancelled_when_a_third_party_releases_the_lease() -> None:
    before = lease(attempt=Acquiring(ALICE, Cancel.FINAL))
    assert on(before, replace(RELEASE, is_holder=False)) == gives(pending_releases=(replace(PENDING, is_holder=False),))
