"""Updates a lease's history from a majority read, and decides whether to read again. Performs no I/O.

- An ``expired`` report from a single node does not end a term. The report only supplies the reason and end time once
  the term is confirmed to be over.
- A node reports the end of a term only once. If the majority still reports a holder, the read is therefore repeated
  until the term is over, or has lasted so long that it must have been renewed.
- A term recorded as ended is reopened only if it must have been renewed. A restarted node resets its expiry timers even
  for expired terms, which makes those terms appear to be held.
- A lease that is unknown to the majority has been removed by a compaction or a recovery, so its term is over.
- A majority with a lower term than the history was restored from a backup. The history then begins again.
"""

from typing import Final

import msgspec

from leaderlease.base.backoff import doubled
from leaderlease.controller.connections.quorum_view import EMPTY, LeaseHistory, apply_info, apply_transition, end_term
from leaderlease.wire.session import LeaseInfo, Transition

AGAIN_MIN_S: Final = 0.05
AGAIN_MAX_S: Final = 2.0
"""Bounds of the delay before a majority read is repeated."""
RENEWED_AFTER: Final = 2
"""A lease still held after this many lease durations must have been renewed, even during a rolling node restart."""


class UnconfirmedChange(msgspec.Struct, frozen=True):
    """A suspected lease state change that a majority read has not confirmed yet.

    Attributes:
        end: The transition in which a single node reported the lease as vacant, if any.
        renewed_s: The time after which a lease that is still held must have been renewed. None until a majority has
            reported a holder.
    """

    end: Transition | None = None
    renewed_s: float | None = None


def with_expiry(history: LeaseHistory, change: UnconfirmedChange) -> LeaseHistory:
    """Return the lease history with its latest term marked as expired, if a node has reported that expiry.

    The caller must already have confirmed that the term is over.
    """
    is_expired = change.end is not None and change.end.kind == "expired" and change.end.term == history.term
    return apply_transition(history, change.end) if change.end is not None and is_expired else history


def resolve(
    history: LeaseHistory, change: UnconfirmedChange, info: LeaseInfo | None, now_s: float
) -> tuple[LeaseHistory, UnconfirmedChange | None]:
    """Update a lease's history with the result of a majority read.

    Args:
        history: The lease's known history.
        change: The suspected change that prompted the read.
        info: The result of the read, or None if the majority has no record of the lease.
        now_s: The current monotonic time.

    Returns:
        The new history, and either an updated ``UnconfirmedChange`` if another read is needed or None.
    """
    if info is None:
        return end_term(with_expiry(history, change)), None
    if info.state == "in transition":
        return history, change
    if 0 < info.term < history.term:
        return apply_info(EMPTY, info), None
    if info.holder is None or info.term > history.term:
        history = with_expiry(history, change)
    after = apply_info(history, info)
    if info.holder is None or info.duration_ms is None:
        return after, None
    has_ended = history.term == info.term and history.holder is None
    if not has_ended and (change.end is None or change.end.term != info.term):
        return after, None
    renewed_s = change.renewed_s
    if renewed_s is None:
        renewed_s = now_s + RENEWED_AFTER * max(info.duration_ms, info.remaining_ms or 0) / 1000
    if now_s >= renewed_s:
        return after, None
    return history if has_ended else after, UnconfirmedChange(change.end, renewed_s)


def again_in_s(info: LeaseInfo | None, attempts: int) -> float:
    """Return how many seconds to wait before reading a lease again.

    If the lease is held, the delay is based on its remaining time. Otherwise, exponential backoff is used.
    """
    if info is not None and info.state == "held":
        return min(AGAIN_MAX_S, max(AGAIN_MIN_S, (info.remaining_ms or 0) / 1000))
    return doubled(attempts, first=AGAIN_MIN_S, longest=AGAIN_MAX_S)
