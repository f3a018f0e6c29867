"""Ballots, the totally ordered identifiers of Paxos attempts.

- A ballot is used for only one value (R3). Each ballot includes the member's incarnation, a restart counter that is
  persisted before the process sends any message. Ballot counters can therefore start from zero after a restart.
- Ballots order Paxos attempts and may skip numbers. Lease grants are ordered by terms instead (``lease.py``).
- A ballot from a later epoch is higher than every ballot from an earlier epoch (K6). Otherwise a value that a single
  former member accepted, but that was never chosen, could outrank a chosen value.
"""

from functools import lru_cache

import msgspec

from leaderlease.errors import RemoteProtocolError

EPOCH_BITS = 44
"""A counter is ``(epoch - 1) << EPOCH_BITS | n``: in epoch 1 it is n."""
COUNTER_JUMP_MAX = 2**32
"""How far a counter may exceed the highest known one. A larger jump is an attack or a bug (R3, H12)."""


class Ballot(msgspec.Struct, frozen=True, order=True, array_like=True, gc=False):
    """A Paxos ballot number, ordered by ``(counter, member, incarnation)``.

    Attributes:
        counter: A number in [0, 2**63) whose high bits encode the epoch. Only ``ZERO`` has the counter 0.
        member: UUID of the proposing member.
        incarnation: The proposing member's restart counter, starting at 1.
    """

    counter: int
    member: str
    incarnation: int

    @property
    def epoch(self) -> int:
        """The epoch in which this ballot is valid."""
        return epoch_of(self.counter)

    def with_counter(self, counter: int) -> Ballot:
        """Return the ballot of the same proposer with another counter."""
        return Ballot(counter, self.member, self.incarnation)

    def __str__(self) -> str:
        return f"{shown_counter(self.counter)}.{self.member[:8]}.{self.incarnation}"


def epoch_of(counter: int) -> int:
    """Return the epoch encoded in a ballot counter."""
    return (counter >> EPOCH_BITS) + 1


def first_counter(epoch: int) -> int:
    """Return an epoch's base ballot counter. Every counter used in the epoch is greater than this base."""
    return max(0, epoch - 1) << EPOCH_BITS


def shown_counter(counter: int) -> str:
    """Format a ballot counter for display, for example ``13`` in epoch 1 or ``2:13`` in epoch 2."""
    number = counter & (1 << EPOCH_BITS) - 1
    return f"{epoch_of(counter)}:{number}" if counter >> EPOCH_BITS else str(number)


ZERO = Ballot(0, "", 0)
"""A ballot lower than every real ballot. It means that nothing has been promised or accepted."""


def ceiling_ballot(counter: int) -> Ballot:
    """Return a ballot that sorts after all ballots with ``counter`` and before those with ``counter + 1`` (R5)."""
    return Ballot(counter + 1, "", 0) if counter else ZERO


def is_ceiling(ballot: Ballot) -> bool:
    """Return whether a ballot was made by ``ceiling_ballot``, and not by a proposer."""
    return not ballot.member


@lru_cache(maxsize=1)
def _counters(epoch: int) -> tuple[int, int]:
    return first_counter(epoch), first_counter(epoch + 1) - 1


def check_ballot(ballot: Ballot, highest_seen: int, epoch: int = 1) -> None:
    """Validate a ballot received from a peer.

    Args:
        ballot: The untrusted ballot.
        highest_seen: The highest counter that this acceptor has promised for any register.
        epoch: The message's epoch. A ballot is valid in only one epoch (K6).

    Raises:
        RemoteProtocolError: The ballot has no member, belongs to another epoch, or has a counter outside [1,
            highest_seen + 2**32] (R3).
    """
    first, last = _counters(epoch)
    seen = highest_seen if highest_seen > first else first
    if not ballot.member or not first < ballot.counter <= last or ballot.counter > seen + COUNTER_JUMP_MAX:
        raise RemoteProtocolError(
            f"ballot {ballot}: the counter must be in [{shown_counter(first + 1)}, {shown_counter(seen)} + 2^32] and "
            "the member ID must not be empty"
        )
