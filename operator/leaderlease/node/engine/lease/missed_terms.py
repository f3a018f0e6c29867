"""Keeps a request that its client has left behind from winning a permanent lock after its nonce has had one (S5).

A client that moves leaves its request in the queue until the node sees the connection end. Meanwhile it can win the
lock elsewhere, and release it. A node that hears of both refuses the request (H18). One that has missed either would
grant a new term, which nobody would ever release. A probe does not help, because a late message also answers it.

So a node follows the terms while it has candidates. If one has passed that may have been theirs, their requests fail
with an unknown outcome. A client that is still there asks again.

The client could repeat its release instead, but that would end a later term if the caller uses the nonce again.
Candidates for a lease with a duration keep their places, because such a term expires.
"""

from typing import Final

from leaderlease.node.engine.lease import events
from leaderlease.node.engine.lease.candidates import request_key
from leaderlease.node.engine.lease.effects import FailRequest
from leaderlease.node.engine.lease.state import CandidateAttempt, with_cancel
from leaderlease.node.engine.lease.step import RECHECK_MS, Step, schedule_check
from leaderlease.paxos.lease import Value

MISSED: Final = "this node has missed a term of the lock; try again with the same identity"


def note_request(step: Step, event: events.AcquireRequested) -> None:
    """Begin to follow the terms for a request that is about to be queued."""
    lease = step.lease
    if not lease.queue.size:
        lease.followed_term = max(lease.followed_term, event.known_term)
    if event.is_last_holder and event.candidate.wants_new_lock:
        lease.followed_term = min(lease.followed_term, event.known_term)


def note_chosen(step: Step, value: Value) -> None:
    """Follow the terms up to a chosen value, but not past the term of a queued request."""
    lease = step.lease
    if not lease.queue.size or value.term <= lease.followed_term:
        return
    is_theirs = value.holder is not None and any(lease.queue.with_nonce(value.nonce))
    _ask_again_if_missed(step, value.term if value.holder is None else value.term - 1)
    if not is_theirs:
        lease.followed_term = value.term


def note_found(step: Step, seen: Value | None) -> None:
    """Handle a ballot that has proposed nothing, because it has found a later term than its candidate may follow."""
    _ask_again_if_missed(step, seen.term if seen is not None else 0)
    if not step.lease.check_ms:
        # Keep the lease's state until the client has asked again. Otherwise this node would miss the same term again.
        schedule_check(step, RECHECK_MS)


def _ask_again_if_missed(step: Step, ended_term: int) -> None:
    lease = step.lease
    if ended_term <= lease.followed_term:
        return
    lease.followed_term = ended_term
    doubted = [candidate for candidate in lease.queue if candidate.wants_new_lock]
    lease.queue = lease.queue.without(doubted)
    attempt = lease.attempt
    if isinstance(attempt, CandidateAttempt) and request_key(attempt.candidate) in map(request_key, doubted):
        lease.attempt = with_cancel(attempt, is_final=False)
    step.effects += [FailRequest(candidate, "unknown", MISSED) for candidate in doubted]
