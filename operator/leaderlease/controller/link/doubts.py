"""Decides what the answer of a majority changes in the history of a lease, and whether to ask again. Pure.

Rule 1: one node's timer does not end a term. Its ``expired`` supplies the reason and the time once the term is over.
Rule 2: a node reports the end of a term only once. If the majority still names the holder, it is asked again until the
        term is over or must have been renewed.
Rule 3: a term that has ended returns only if it must have been renewed. Nodes that restart begin their timers again,
        also those of terms that had expired.
Rule 4: a lease that no majority knows was dropped by a compaction or a recovery, so its term is over.
"""

from typing import Final

import msgspec

from leaderlease.backoff import doubled
from leaderlease.controller.link.quorum_view import LeaseHistory, apply_info, apply_transition, end_term
from leaderlease.wire.session import LeaseInfo, Transition

AGAIN_MIN_S: Final = 0.05
AGAIN_MAX_S: Final = 2.0
"""Bounds of the pause before a majority is asked again."""
RENEWED_AFTER: Final = 2
"""A term that is held for this many times its duration must have been renewed, even if nodes restarted one by one."""


class Doubt(msgspec.Struct, frozen=True):
    """An open question about a lease.

    Attributes:
        end: The transition by which one node has reported that nobody holds it; None if there was none.
        renewed_s: If the term is still held at this time, it was renewed; None until a majority has named its holder.
    """

    end: Transition | None = None
    renewed_s: float | None = None


def with_expiry(history: LeaseHistory, doubt: Doubt) -> LeaseHistory:
    """Return the history of a lease whose latest term is known to be over (rule 1)."""
    is_expired = doubt.end is not None and doubt.end.kind == "expired" and doubt.end.term == history.term
    return apply_transition(history, doubt.end) if doubt.end is not None and is_expired else history


def resolve(
    history: LeaseHistory, doubt: Doubt, info: LeaseInfo | None, now_s: float
) -> tuple[LeaseHistory, Doubt | None]:
    """Return the new history, and the doubt that remains; None if there is none.

    Args:
        history: What is known so far.
        doubt: Why the majority was asked.
        info: Its answer; None if it does not know the lease.
        now_s: The time of a monotonic clock.
    """
    if info is None:
        return end_term(with_expiry(history, doubt)), None
    if info.state == "in transition":
        return history, doubt
    if info.holder is None or info.term > history.term:
        history = with_expiry(history, doubt)
    after = apply_info(history, info)
    if info.holder is None or info.duration_ms is None or info.term < history.term:
        return after, None
    has_ended = history.term == info.term and history.holder is None
    if not has_ended and (doubt.end is None or doubt.end.term != info.term):
        return after, None
    renewed_s = doubt.renewed_s
    if renewed_s is None:
        renewed_s = now_s + RENEWED_AFTER * max(info.duration_ms, info.remaining_ms or 0) / 1000
    if now_s >= renewed_s:
        return after, None
    return history if has_ended else after, Doubt(doubt.end, renewed_s)


def again_in_s(info: LeaseInfo | None, attempts: int) -> float:
    """Return the pause before the next read: until the term would expire, or a growing one without a clear answer."""
    if info is not None and info.state == "held":
        return min(AGAIN_MAX_S, max(AGAIN_MIN_S, (info.remaining_ms or 0) / 1000))
    return doubled(attempts, first=AGAIN_MIN_S, longest=AGAIN_MAX_S)
