"""Decides what the sidecar promises to the holder of a lock, and when it releases the lock (P9).

Times are readings of CLOCK_BOOTTIME in milliseconds.

- Unless the caller releases a lock, it is kept until the last promise has ended, or the application provably has.
- Once the ``preStop`` hook has run, no timer releases a lock while the application holds the lock file.
- A failed health check, a request to step down and a loss only stop further promises.
- Proof covers only the promises made before it, because a later one may have gone to a restarted application.
- SIGTERM, a closed port and the ``--drain`` check prove nothing. A server closes its port first, and then finishes its
  requests, which hold the locks.

The rules of ``lease.machine`` for a lease differ: there the ``--drain`` check is proof, proof ends the whole term, and
a release without proof waits at least ``--step-down-grace``.
"""

import math
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from leaderlease.conventions.sidecar import OUTLIVE_KUBELET_MS
from leaderlease.sidecar.lease import events

UNHEALTHY: Final = "the application has failed its health check"
LOST: Final = "the lock was lost"
LATE: Final = "the lock was not refreshed in time"
STEP_DOWN: Final = "the holder was asked to step down"


class Promise(Struct, frozen=True, kw_only=True):
    """What the holder of one lock may rely on.

    Attributes:
        until_ms: The latest deadline that the holder was given.
        ended_by_ms: If the sidecar still runs at this time, the holder has ended.
        refusal: Why the promise is never extended again, or an empty string.
    """

    until_ms: float
    ended_by_ms: float = math.inf
    refusal: str = ""

    @property
    def due_ms(self) -> float:
        """When the promise ends, unless the holder refreshes it first."""
        return min(self.until_ms, self.ended_by_ms)


def release_at_ms(promise: Promise, *, has_hook_run: bool, is_file_locked: bool) -> float:
    """Return when to release the lock if nothing else happens, or infinity if that takes proof."""
    return math.inf if has_hook_run and is_file_locked else promise.due_ms


def extend(promise: Promise, *, now_ms: float, remaining_ms: int, is_asked_to_step_down: bool) -> Promise:
    """Promise ``remaining_ms`` more, or return the promise with a refusal.

    Args:
        now_ms: Read after ``remaining_ms``, so that their sum is never before the holder's deadline.
        remaining_ms: The time that the answer would report, or 0 if the lease is lost.
    """
    if promise.refusal:
        return promise
    if remaining_ms <= 0:
        return replace(promise, refusal=LOST)
    if now_ms >= promise.due_ms:
        return replace(promise, refusal=LATE)
    if is_asked_to_step_down:
        return replace(promise, refusal=STEP_DOWN)
    return Promise(until_ms=max(promise.until_ms, now_ms + remaining_ms))


def observe(promise: Promise, event: events.Event, *, now_ms: float, was_file_locked: bool) -> Promise:
    """Apply what the sidecar has seen of its application.

    Args:
        was_file_locked: Whether the application held the lock file before this event.
    """
    match event:
        case events.HealthChanged(is_healthy=False):
            return replace(promise, refusal=promise.refusal or UNHEALTHY)
        case events.LockChecked(is_held=False) if was_file_locked:
            # The sidecar holds the lock file during this event, so a restarted application has no lock yet.
            return replace(promise, ended_by_ms=now_ms)
        case events.TerminationStarted(is_last=True) if not was_file_locked:
            return replace(promise, ended_by_ms=now_ms + OUTLIVE_KUBELET_MS)
        case events.LockChecked(is_held=True) | events.PortChecked(is_open=True):
            # The kubelet's signal was for the sidecar alone.
            return replace(promise, ended_by_ms=math.inf)
        case _:
            return promise
