"""Event handlers that add and remove waiting candidates, and decide when to acquire the lease for the next candidate.

- The local acceptor's state is used to skip unnecessary ballots, but a candidate is denied the lease only on the basis
  of responses from a majority (H8).
- If a client cancels its request permanently, any lease acquired for that request is released. If the client only loses
  its connection, the lease is left to expire.
"""

from typing import Final

from msgspec.structs import replace

from leaderlease.node.engine.lease import attempts, events, missed_terms, releases
from leaderlease.node.engine.lease.candidates import QueuedCandidate, request_key
from leaderlease.node.engine.lease.effects import FailRequest, StartRead
from leaderlease.node.engine.lease.preference import ranking
from leaderlease.node.engine.lease.state import WAITERS_MAX, CandidateAttempt, Hints, Pause, Probing, with_cancel
from leaderlease.node.engine.lease.step import (
    BACKOFF_MAX_MS,
    HAS_RELEASED,
    RECHECK_MS,
    Step,
    end_tenure,
    pause_queue,
    pin_first,
    schedule_check,
)
from leaderlease.paxos.messages import CandidateInfo

DEFER_MS: Final = 500
DEFER_TRIPS: Final = 2.5
"""How long a node waits for a higher-ranked candidate at another node to acquire a vacant lease."""


def on_acquire_requested(step: Step, event: events.AcquireRequested) -> None:
    """Add a candidate to the queue.

    A candidate that already holds the lease goes to the front. Other candidates are ordered by rank, then by arrival.
    """
    lease = step.lease
    context = step.context
    candidate = event.candidate
    if lease.queue.size >= WAITERS_MAX:
        text = f"{WAITERS_MAX} candidates are already waiting at this node; use another node"
        step.effects.append(FailRequest(candidate, "refused", text))
        return
    if event.has_released:
        step.effects.append(FailRequest(candidate, "refused", HAS_RELEASED))
        return
    if lease.tenure is not None and lease.tenure.supersedes(candidate):
        step.effects.append(FailRequest(candidate, "unknown", attempts.ANOTHER_WAS_GRANTED))
        return
    missed_terms.note_request(step, event)
    if not candidate.is_waiting and attempts.is_looking(step):
        candidate = replace(candidate, is_late=True)
    is_accepted = context.value is not None and context.value.nonce == candidate.nonce
    if is_accepted or event.is_last_holder or candidate.held_term:
        # The holder has moved here from another node. The guards block only other candidates.
        lease.queue = lease.queue.led_by(candidate)
        lease.pinned = candidate.nonce
        lease.pause = None
        lease.failures = 0
        if candidate.held_term and isinstance(lease.attempt, Probing) and lease.attempt.is_prepared:
            # S12: a holder cannot wait for the probe of a silent candidate, which is repeated later.
            lease.attempt = None
    else:
        lease.queue = lease.queue.joined(candidate).ranked(context.preference, lease.pinned)


def on_acquire_cancelled(step: Step, event: events.AcquireCancelled) -> None:
    """Remove a cancelled request from the queue.

    If the cancellation is final, also release any lease that has been or is being granted for the request.
    """
    lease = step.lease
    tenure = step.lease.tenure
    attempt = step.lease.attempt
    cancelled = (event.session, event.request)
    candidate = lease.queue.get(event.session, event.request)
    if candidate is not None:
        lease.queue = lease.queue.without_one(candidate)
    if isinstance(attempt, CandidateAttempt) and request_key(attempt.candidate) == cancelled:
        lease.attempt = with_cancel(attempt, is_final=event.is_final)
    elif event.is_final and candidate is not None:
        releases.release_partial_grant(step, candidate)
    if event.is_final and tenure is not None and (tenure.session, tenure.request) == cancelled:
        end_tenure(step, "it was cancelled")
        releases.release_tenure(step, tenure)


def on_session_closed(step: Step, event: events.SessionClosed) -> None:
    """Remove a closed session's candidates from the queue. If the session holds the lease, let the lease expire."""
    lease = step.lease
    attempt = step.lease.attempt
    lease.queue = lease.queue.without(lease.queue.of_session(event.session))
    if isinstance(attempt, CandidateAttempt) and attempt.candidate.session == event.session:
        lease.attempt = replace(attempt, is_disconnected=True)
    if lease.tenure is not None and lease.tenure.session == event.session:
        end_tenure(step, "")


def on_candidates_changed(step: Step, event: events.CandidatesChanged) -> None:
    """Update the waiting candidates, and reject any that are no longer eligible under the lease declaration."""
    lease = step.lease
    attempt = step.lease.attempt
    refused = [candidate for candidate, _ in event.refused]
    if attempt is None and any(candidate.is_barred for candidate in lease.queue):
        # Another candidate may be next now. Only the context of the next step says whether that one is silent.
        pause_queue(step, Pause.YIELDING, 0)
    lease.queue = lease.queue.without(refused).updated(event.changed).ranked(step.context.preference, lease.pinned)
    if isinstance(attempt, CandidateAttempt) and request_key(attempt.candidate) in map(request_key, refused):
        lease.attempt = with_cancel(attempt, is_final=False)
    step.effects += [FailRequest(who, "refused", why.text, why.cause, why.field) for who, why in event.refused]


def serve(step: Step, candidate: QueuedCandidate, hints: Hints) -> None:
    """Start acquiring the lease for the next candidate, unless the candidate must wait or a quorum read is needed."""
    lease = step.lease
    context = step.context
    is_accepted = context.value is not None and context.value.nonce == candidate.nonce
    is_guarded = context.remaining_ms != 0 and not hints.is_vacant
    if candidate.held_term or is_accepted:
        if lease.pause is not Pause.BACKOFF:
            attempts.start_attempt(step, candidate)
    elif lease.is_reading:
        return
    elif is_guarded and (holder := _queued_holder(step)) is not None:
        pin_first(step, (holder,))
        serve(step, holder, hints)
    elif is_guarded and not lease.queue.has_non_waiting:
        _schedule_guard_check(step)
    elif lease.pause is not None:
        if lease.queue.has_non_waiting and lease.pause is Pause.LEASE_HELD:
            start_read(step, is_complete=False)
    elif context.is_stalled:
        pause_queue(step, Pause.BACKOFF, BACKOFF_MAX_MS)
    elif is_guarded or ((context.preference or candidate.info.is_unready) and candidate.nonce != lease.pinned):
        start_read(step, is_complete=not is_guarded)
    elif lease.has_met_guard:
        # S6: a ballot could not pass that grant, and would outbid the one that completes it. A read disturbs nobody.
        start_read(step, is_complete=False)
    else:
        attempts.start_attempt(step, candidate)


def _queued_holder(step: Step) -> QueuedCandidate | None:
    """Return the candidate that this member has accepted as the holder, if it waits here and can be served.

    Its previous node has proposed it while it was moving here, so it does not know that it holds the lease (S4).
    """
    value = step.context.value
    queued = step.lease.queue.with_nonce(value.nonce) if value is not None else ()
    return next((one for one in queued if not (one.is_silent or one.is_barred)), None)


def _schedule_guard_check(step: Step) -> None:
    """Schedule a fallback check of a held lease, in case this node misses its expiry or release."""
    remaining_ms = step.context.remaining_ms
    if remaining_ms is not None:
        # A short pause would last until this check, and keep every request that does not wait from its answer.
        step.lease.pause = step.lease.pause and Pause.LEASE_HELD
        schedule_check(step, min(RECHECK_MS, 1 + remaining_ms + step.context.yield_ms))
    elif not step.lease.check_ms:
        # Never replace a scheduled check: frequent requests would postpone it indefinitely.
        schedule_check(step, RECHECK_MS)


def start_read(step: Step, *, is_complete: bool) -> None:
    """Start reading the lease from a majority, or from all reachable members if ``is_complete`` is true."""
    step.lease.is_reading = True
    step.effects.append(StartRead(is_complete))


def on_read_finished(step: Step, event: events.ReadFinished) -> None:
    """Handle the result of a quorum read.

    If the lease is vacant or its holder is queued at this node, try to acquire the lease for the next candidate.
    Otherwise pause the queue.
    """
    lease = step.lease
    lease.is_reading = False
    if not event.is_available:
        attempts.report_no_quorum(step, event.missing)
    elif event.is_vacant or attempts.pin_holder(step, event.value):
        candidate = lease.queue.next
        if candidate is None or lease.attempt is not None:
            return
        term = event.value.term if event.value is not None else 0
        if lease.yielded_term != term and _is_outranked(step, candidate, event.elsewhere):
            # Yield only once in each term, in case the better candidate never takes the lease.
            lease.yielded_term = term
            pause_queue(step, Pause.YIELDING, max(DEFER_MS, DEFER_TRIPS * step.context.slowest_trip_ms))
        else:
            lease.pause = None
            attempts.start_attempt(step, candidate)
    else:
        attempts.deny_non_waiting(step, event.value, event.remaining_ms)
        if lease.has_met_guard and step.context.remaining_ms == 0:
            # A member that has not answered may end the wait, and nobody would announce that.
            attempts.back_off(step)
        else:
            attempts.pause_while_held(step, event.remaining_ms)


def _is_outranked(step: Step, candidate: QueuedCandidate, elsewhere: tuple[CandidateInfo, ...]) -> bool:
    """Return whether a candidate waiting at another node ranks higher than ``candidate``."""
    preference = step.context.preference
    if not (preference or candidate.info.is_unready) or candidate.nonce == step.lease.pinned:
        return False
    rank = ranking(preference, [candidate.info, *elsewhere])
    return any(rank(other) < rank(candidate.info) for other in elsewhere)
