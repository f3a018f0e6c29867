"""One lease of a client as a state machine: events go in, and actions come out.

Rule 1: the remaining validity is computed from the clocks on every query. A reported loss is final (H18).
Rule 2: a nonce that has lost its lease never holds it again, whatever message arrives later (H18, H19).
Rule 3: a lease ends in one of three ways. Released: the holder has finished its work. Dropped: nobody releases it, and
        its timers run out. Cancelled: the client never held it, and whatever a node grants to its nonce is released
        (H23).
Rule 4: a nonce that is inherited from another process is dropped instead of cancelled: work may still run under it.
Rule 5: work does not start under a grant whose renewal is overdue. The client first asks to continue that term, which
        needs no disk. It uses the next grant while any time remains, so that slow networks work (S14).
        A request to step down from that term is reported when the work may start.

A step is a method of ``Campaign``: it changes the state, and returns what the session has to do for it.
"""

from enum import Enum
from functools import lru_cache
from typing import Any, Final

import msgspec

from leaderlease.backoff import doubled
from leaderlease.client.core.clock import Instant, elapsed_ms
from leaderlease.client.core.keepalive import PACES_KEPT, Pace, pace_of
from leaderlease.paxos.lease import DURATION_DEFAULT_MS, Holder, validity_ms
from leaderlease.wire.session import AcquireRequest, Granted

GIVE_UP_SHARE: Final = 5
GIVE_UP_MIN_MS: Final = 50
"""The client gives up a lease when a fifth of its duration remains, or this minimum, so that the work can stop."""
GIVE_UP_MAX_SHARE: Final = 4
"""That margin is at most a quarter of the validity.

Otherwise leases below about 220 ms could not be renewed in time.
"""
RETRY_FIRST_MS: Final = 20
RETRY_MAX_MS: Final = 1_000
"""Delay before a request with an unknown outcome is retried; doubles with each failure."""
LATE: Final = "no renewal was acknowledged in time"


class Phase(Enum):
    """The phase of a campaign."""

    WANTED = "wanted"
    HELD = "held"
    ENDING = "ending"
    """The lease is lost, but its work may still run. Lasts until the caller releases it or the validity ends."""
    ENDED = "ended"


class Do(Enum):
    """The actions that a step can return."""

    ASK = "ask for the lease, or to keep it"
    CANCEL = "leave the queue permanently: this nonce is never used again"
    RELEASE = "release this nonce, until a majority has answered"
    DROP = "stop renewing, and let the lease expire"
    OVER = "report that the work has ended, to a node that would renew the lease indefinitely"
    WON = "report that the lease is held"
    LAPSED = "report that the lease is lost"
    STEP_DOWN = "report that the holder is asked to step down"


class Belief(msgspec.Struct, frozen=True, gc=False):
    """The message and clock reading from which validity counts. Immutable, so any thread may read it."""

    seq: int
    basis: Instant
    validity_ms: float

    def remaining_ms(self, now: Instant) -> float:
        """Return the remaining validity in milliseconds; 0 or less once it has ended."""
        return self.validity_ms - elapsed_ms(self.basis, now)


# Both are needed for every lease at every renewal.
_validity_ms = lru_cache(maxsize=PACES_KEPT)(validity_ms)


@lru_cache(maxsize=PACES_KEPT)
def _give_up_ms(duration_ms: int | None, rho_ppm: int, renew_deadline_ms: int) -> float:
    if duration_ms is None:
        return 0.0
    validity = validity_ms(duration_ms, rho_ppm)
    least = min(max(duration_ms / GIVE_UP_SHARE, GIVE_UP_MIN_MS), validity / GIVE_UP_MAX_SHARE)
    return max(least, validity - renew_deadline_ms) if renew_deadline_ms else least


class Campaign:
    """One attempt to acquire and hold a lease. It has one nonce, and holds at most one term.

    Attributes:
        duration_ms: The requested duration, then the granted one. 0 requests the declared one; None is permanent.
        request: Number of the pending AcquireRequest on this connection, or 0.
        unused_term: The term of a grant that waits for its confirmation (rule 5), or 0.
        early_step_down: Term and successor of a request to step down that arrived before that confirmation.
        may_be_granted: A node may have granted the lease, or may still do so, without this client's knowledge.
        is_inherited: Another process held the lease under this nonce.
        is_released: The holder has released the lease.
        is_unready: The candidate asks to rank after those that are ready.
        lock_delay_ms: The lock delay of the granted term; None if the node has not said.
        renew_deadline_ms: As declared at the time of the grant, like ``retry_period_ms``; 0 if not set.
        retry: Start and length of the delay before the next request; None if no retry is scheduled.
        obstacle: Why a node has said that the campaign waits for an administrator; otherwise empty.
        owner: For data of the caller that drives the core.
    """

    __slots__ = (
        "belief",
        "duration_ms",
        "early_step_down",
        "failures",
        "holder",
        "is_inherited",
        "is_released",
        "is_unready",
        "is_waiting",
        "lock_delay_ms",
        "may_be_granted",
        "name",
        "obstacle",
        "owner",
        "phase",
        "reason",
        "renew_deadline_ms",
        "request",
        "retry",
        "retry_period_ms",
        "rho_ppm",
        "successor",
        "term",
        "unused_term",
    )

    def __init__(self, name: str, holder: Holder, duration_ms: int | None, is_waiting: bool, rho_ppm: int) -> None:
        self.name = name
        self.holder = holder
        self.duration_ms = duration_ms
        self.is_waiting = is_waiting
        self.rho_ppm = rho_ppm
        self.phase = Phase.WANTED
        self.term = self.unused_term = 0
        self.request = 0
        self.belief: Belief | None = None
        self.reason = self.obstacle = ""
        self.successor = ""
        self.early_step_down: tuple[int, str] | None = None
        self.failures = 0
        self.may_be_granted = self.is_released = self.is_inherited = self.is_unready = False
        self.lock_delay_ms: int | None = None
        self.renew_deadline_ms = self.retry_period_ms = 0
        self.retry: tuple[Instant, float] | None = None
        self.owner: Any = None

    # --- queries ---------------------------------------------------------------------------------------------

    def message(self, seq: int, priority: int, since_ms: int) -> AcquireRequest:
        """Return the message that acquires or resumes the lease, with the number ``request``."""
        is_held = self.phase is Phase.HELD
        return AcquireRequest(
            request=self.request,
            seq=seq,
            name=self.name,
            holder=self.holder,
            duration_ms=self.duration_ms,
            is_waiting=self.is_waiting or is_held,
            term=self.term if is_held else self.unused_term,
            priority=priority,
            since_ms=since_ms,
            is_unready=self.is_unready,
        )

    @property
    def pace(self) -> Pace:
        """The keepalive period and timeout that this campaign needs."""
        duration_ms = DURATION_DEFAULT_MS if self.duration_ms == 0 else self.duration_ms
        return pace_of(duration_ms, self.renew_deadline_ms, self.retry_period_ms)

    @property
    def give_up_ms(self) -> float:
        """The remaining validity at which the client gives up the lease, in milliseconds.

        A declared renew deadline can make that happen sooner, but never later.
        """
        return _give_up_ms(self.duration_ms, self.rho_ppm, self.renew_deadline_ms)

    def remaining_ms(self, now: Instant) -> float:
        """Return the remaining validity in milliseconds: 0 if not held, infinity for a permanent lock.

        Source: protocol, section 4 and R6.
        """
        belief = self.belief
        if belief is None or self.phase is not Phase.HELD:
            return 0.0
        return max(0.0, belief.remaining_ms(now))

    def due_ms(self, now: Instant) -> float:
        """Return the milliseconds until ``woken`` must be called, or infinity if nothing is scheduled."""
        due = float("inf")
        if self.retry is not None:
            due = self.retry[1] - elapsed_ms(self.retry[0], now)
        if self.belief is not None and self.phase in (Phase.HELD, Phase.ENDING):
            margin_ms = self.give_up_ms if self.phase is Phase.HELD else 0.0
            due = min(due, self.belief.remaining_ms(now) - margin_ms)
        return max(0.0, due)

    def believe(self, seq: int, basis: Instant) -> None:
        """Count validity from ``basis``, the reading before message ``seq``, unless a later one is known already."""
        if self.belief is None or seq > self.belief.seq:
            self.belief = Belief(seq, basis, _validity_ms(self.duration_ms, self.rho_ppm))

    # --- steps: messages from nodes --------------------------------------------------------------------------

    def granted(self, grant: Granted, basis: Instant | None, now: Instant) -> tuple[Do, ...]:
        """Handle a grant. ``basis`` is the clock reading from before the message that it names, if known."""
        if self.phase is Phase.ENDING:
            if self.belief is None:
                # Rule 4: the other process counted from an earlier time, so its work ends before this validity.
                self.belief = Belief(grant.seq, now, _validity_ms(grant.duration_ms, self.rho_ppm))
            return (Do.DROP,)
        if self.phase is Phase.HELD:
            if grant.term != self.term or grant.duration_ms != self.duration_ms:
                release = () if grant.duration_ms is not None else (Do.RELEASE,)
                return (*self._lose(f"the quorum has granted term {grant.term}"), *release)
            if basis is None:
                return self._schedule_retry(now)
            self.failures = 0
            return self.renewed(grant.seq, basis, now)
        self.duration_ms = grant.duration_ms
        self.lock_delay_ms = grant.lock_delay_ms
        self.renew_deadline_ms = grant.renew_deadline_ms
        self.retry_period_ms = grant.retry_period_ms
        if basis is not None:
            self.believe(grant.seq, basis)
        is_first = grant.term != self.unused_term
        if is_first:
            self.failures = 0
        if self._is_too_late(now) or (is_first and self._is_overdue(now)):
            # The client never relied on this grant, so a new round may confirm it (H17, H18).
            self.belief = None
            self.may_be_granted = True
            self.unused_term = grant.term
            return self._schedule_retry(now)
        self.term = grant.term
        self.unused_term = 0
        self.failures = 0
        self.phase = Phase.HELD
        if self.early_step_down is not None and self.early_step_down[0] == self.term:
            return (Do.WON, *self.asked_to_step_down(self.early_step_down[1]))
        return (Do.WON,)

    def asked_to_step_down(self, successor: str) -> tuple[Do, ...]:
        """Handle a node's request that the holder step down. ``successor`` may name the next one."""
        if self.phase is not Phase.HELD:
            self.early_step_down = (self.unused_term, successor)
            return ()
        self.successor = successor
        return (Do.STEP_DOWN,)

    def renewed(self, seq: int, basis: Instant, now: Instant) -> tuple[Do, ...]:
        """Handle a renewal that a majority acknowledged after message ``seq``."""
        if self.phase is not Phase.HELD:
            return ()
        if self.remaining_ms(now) <= 0:
            # The acknowledgement arrived after the validity ended, so the loss is final (rule 2).
            return self._lose(LATE)
        self.believe(seq, basis)
        return ()

    def taken(self, reason: str) -> tuple[Do, ...]:
        """Handle a node's message that the lease is lost. A client that only asks for the lease loses nothing."""
        return self._lose(reason) if self.phase is Phase.HELD else ()

    def refused(self, reason: str, code: str, now: Instant) -> tuple[Do, ...]:
        """Handle a refusal. ``code`` is the node's error code, or empty if another client holds the lease."""
        is_held = self.phase is Phase.HELD
        self.may_be_granted = self.may_be_granted or code == "unknown"
        # If an unused term has ended, the lease may be free for a new one.
        may_ask_again = self._may_wait() or self.unused_term != 0
        self.unused_term = 0
        if code == "unknown" or (code == "quorum" and (self.is_waiting or is_held)) or (not code and may_ask_again):
            return self._schedule_retry(now)
        return self._lose(reason) if is_held else self._end()

    # --- steps: calls from the application, and timers -------------------------------------------------------

    def cancelled(self) -> tuple[Do, ...]:
        """Cancel a request that is still waiting, or drop an inherited lease that the caller will not use."""
        if self.is_inherited and self.phase in (Phase.WANTED, Phase.HELD):
            self.phase = Phase.ENDING
            self.retry = None
            return (Do.DROP,)
        return (Do.CANCEL, *self._end()) if self.phase is Phase.WANTED else ()

    def released(self) -> tuple[Do, ...]:
        """Handle a release by the caller, whose work under the lease has ended."""
        if self.phase is Phase.HELD:
            self.phase = Phase.ENDED
            self.is_released = True
            self.retry = None
            return (Do.CANCEL, Do.RELEASE)
        return self._finish_ending()

    def disconnected(self) -> None:
        """Handle a lost connection. The node may still grant a pending request."""
        self.may_be_granted = self.may_be_granted or self.request != 0
        self.request = 0
        self.retry = None
        self.obstacle = ""
        self.unused_term = 0

    def woken(self, now: Instant) -> tuple[Do, ...]:
        """Handle the deadline or retry that is due."""
        belief = self.belief
        if self.phase is Phase.HELD and self._is_too_late(now):
            return self._lose(LATE)
        if self.phase is Phase.ENDING and belief is not None and belief.remaining_ms(now) <= 0:
            return self._finish_ending()
        if self.retry is not None and elapsed_ms(self.retry[0], now) >= self.retry[1]:
            self.retry = None
            return (Do.ASK,)
        return ()

    def give_up(self, reason: str) -> tuple[Do, ...]:
        """Give up the lease because renewals have stopped. A permanent lock stays held."""
        return self._lose(reason) if self.phase is Phase.HELD and self.duration_ms is not None else ()

    # --- internals -------------------------------------------------------------------------------------------

    def _is_too_late(self, now: Instant) -> bool:
        return self.belief is None or self.belief.remaining_ms(now) <= self.give_up_ms

    def _is_overdue(self, now: Instant) -> bool:
        """Return whether a lease with a duration should have been renewed by now."""
        is_timed = self.duration_ms is not None
        return is_timed and self.belief is not None and elapsed_ms(self.belief.basis, now) > self.pace.period_ms

    def _may_wait(self) -> bool:
        return self.is_waiting and self.phase is Phase.WANTED

    def _lose(self, reason: str) -> tuple[Do, ...]:
        # A permanent lock has no deadline by which its work must have stopped.
        self.phase = Phase.ENDING if self.duration_ms is not None else Phase.ENDED
        self.reason = reason
        self.retry = None
        return (Do.DROP, Do.LAPSED)

    def _finish_ending(self) -> tuple[Do, ...]:
        if self.phase is not Phase.ENDING:
            return ()
        self.phase = Phase.ENDED
        return (Do.OVER,)

    def _end(self) -> tuple[Do, ...]:
        """Cancel a request that was never granted here. If a node has granted it, the lease is released."""
        self.phase = Phase.ENDED
        self.retry = None
        return (Do.RELEASE,) if self.may_be_granted and not self.is_inherited else ()

    def _schedule_retry(self, now: Instant) -> tuple[Do, ...]:
        self.retry = (now, pause_ms(self.failures, RETRY_MAX_MS))
        self.failures += 1
        return ()


def pause_ms(failures: int, most_ms: int) -> float:
    """Return the pause before something is tried again: none after the first failure, then doubling."""
    return doubled(failures, first=RETRY_FIRST_MS, longest=most_ms) if failures else 0.0
