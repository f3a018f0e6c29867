"""Ballots: the numbers of attempts, totally ordered.

Rule 1: a ballot is used for one value only (R3). The incarnation is durable before the first message of a process and
        distinguishes the starts of a member, so counters may begin at zero after a restart.
Rule 2: ballots order attempts and may skip; terms order grants (``lease.py``).
Rule 3: a ballot of a later epoch is higher than all earlier ones, whatever the counters (K6). Otherwise a value that
        one old member accepted and nobody chose could outrank a chosen one.
"""

from functools import lru_cache

import msgspec

from leaderlease.errors import RemoteProtocolError

COUNTER_MAX = 2**63 - 1
EPOCH_BITS = 44
"""A counter is ``(epoch - 1) << EPOCH_BITS | n``: in epoch 1 it is n."""
EPOCH_MAX = 1 << 63 - EPOCH_BITS
COUNTER_JUMP_MAX = 2**32
"""Largest step of a counter above all known ones. A larger one is an attack or a bug (R3, H12)."""


class Ballot(msgspec.Struct, frozen=True, order=True, array_like=True, gc=False):
    """``(counter, member, incarnation)``, compared in this order.

    Attributes:
        counter: In [0, 2**63), the epoch in its highest bits; 0 belongs to ``ZERO`` alone.
        member: uuid of the proposing member.
        incarnation: Which boot of that member, from 1.
    """

    counter: int
    member: str
    incarnation: int

    @property
    def epoch(self) -> int:
        """The epoch in which this ballot may decide."""
        return epoch_of(self.counter)

    def __str__(self) -> str:
        return f"{shown_counter(self.counter)}.{self.member[:8]}.{self.incarnation}"


def epoch_of(counter: int) -> int:
    """Return the epoch to which a counter belongs."""
    return (counter >> EPOCH_BITS) + 1


def first_counter(epoch: int) -> int:
    """Return the counter below all counters of an epoch."""
    return max(0, epoch - 1) << EPOCH_BITS


def shown_counter(counter: int) -> str:
    """Return a counter for display: ``13``, and ``2:13`` in epoch 2."""
    number = counter & (1 << EPOCH_BITS) - 1
    return f"{epoch_of(counter)}:{number}" if counter >> EPOCH_BITS else str(number)


ZERO = Ballot(0, "", 0)
"""Below every ballot that a member can use: nothing promised, nothing accepted."""


def ceiling_ballot(counter: int) -> Ballot:
    """Return the ballot that stands above every ballot with this counter, and below all with the next (R5)."""
    return Ballot(counter + 1, "", 0) if counter else ZERO


@lru_cache(maxsize=1)
def _counters(epoch: int) -> tuple[int, int]:
    return first_counter(epoch), first_counter(epoch + 1) - 1


def check_ballot(ballot: Ballot, highest_seen: int, epoch: int = 1) -> None:
    """Refuse a ballot that no honest member can send.

    Args:
        ballot: From a peer; content is untrusted.
        highest_seen: The highest counter that this acceptor promised anywhere.
        epoch: The epoch of the message. A ballot is valid in only one epoch (K6).

    Raises:
        RemoteProtocolError: No member, another epoch, or a counter outside [1, highest_seen + 2**32] (R3).
    """
    first, last = _counters(epoch)
    seen = highest_seen if highest_seen > first else first
    if not ballot.member or not first < ballot.counter <= last or ballot.counter > seen + COUNTER_JUMP_MAX:
        raise RemoteProtocolError(
            f"ballot {ballot}: the counter must be in [{shown_counter(first + 1)}, {shown_counter(seen)} + 2^32] and "
            "a member must be named"
        )
