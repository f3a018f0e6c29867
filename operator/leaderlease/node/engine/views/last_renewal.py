"""What a node knows about when a holder was last alive. It serves histories and metrics, and decides nothing.

A lease timer alone does not tell. A restart or a copied value starts it without a renewal (R5), and a node without a
majority cannot know whether the holder renews at the other members. A member that was frozen finds old
renewals in its sockets, and starts its timer for a holder that has long stopped.
"""

from typing import Final

import msgspec

from leaderlease.paxos.register import NEVER, Register, expiry

UNSEEN: Final = -NEVER
SETTLE_MS: Final = 1_000
"""Within this time, members that were frozen have read their old messages and are connected again."""


class Absence(msgspec.Struct):
    """The latest time in which this node had no majority, or was frozen."""

    left_ms: int = UNSEEN
    back_ms: int = UNSEEN

    def begin(self, now_ms: int) -> None:
        """Note the start. A connection that breaks again at once continues the previous absence."""
        if now_ms > self.back_ms + SETTLE_MS:
            self.left_ms = now_ms - 1

    def sent_ms(self, renewed_ms: int, recorded_ms: int) -> int:
        """Return when a renewal may have been sent, for a ballot that is known since ``recorded_ms``."""
        if recorded_ms < self.back_ms and abs(renewed_ms - self.back_ms) <= SETTLE_MS:
            return min(renewed_ms, max(self.left_ms, recorded_ms))
        return renewed_ms


class LastRenewal(msgspec.Struct, eq=False, gc=False):
    """The signs of life in one term, on this node's clock. Only a term that has been in doubt has them.

    Attributes:
        copied_ms: A local timer that has started by this time may stem from the disk or a copy.
        own_ms: The latest renewal of the local timer.
        renewed_ms: The latest renewal at any member.
        checked_ms: When a majority last reported the term as held.
        overdue_ms: When this node, without a majority, last found that its timer had ended.
        given_up_ms: When the holder first asked this node for a release that no majority could answer.
    """

    copied_ms: int = UNSEEN
    own_ms: int = UNSEEN
    renewed_ms: int = UNSEEN
    checked_ms: int = UNSEEN
    overdue_ms: int = UNSEEN
    given_up_ms: int | None = None

    def is_overdue(self, *, is_corrected: bool) -> bool:
        """Return whether the holder has given no sign of life since the local timer ended without a majority.

        While the local timer is corrected, the majority is read again and again, so its renewals are known.
        """
        return self.overdue_ms > (self.renewed_ms if is_corrected else self.checked_ms)

    def renewal_in(self, register: Register) -> int:
        """Return when the timer of a local register was last renewed, or ``UNSEEN``."""
        started_ms = timer_start_ms(register)
        return started_ms if started_ms is not None and started_ms > self.copied_ms else UNSEEN


def timer_start_ms(register: Register) -> int | None:
    """Return when the timer of a register was last started, or None if it has been stopped or never ends."""
    if register.value is None or not 0 < register.expires_ms < NEVER:
        return None
    return register.expires_ms - expiry(register.value, 0)
