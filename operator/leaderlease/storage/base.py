"""The interface of every storage, and what durable means (protocol, section 7; R4, R8, R9).

Rule 1: ``append`` takes records in order and makes a batch of them durable at once; the callbacks of a batch run in
        order, after all of it is durable, in the thread that owns the node. A failed batch runs none of them.
Rule 2: after a failure nothing is written any more: ``on_failure`` runs once, and the process exits (R9).
Rule 3: opening a formatted directory raises the incarnation and makes it durable before it returns (R3).
Rule 4: records are read exactly as they were appended, or opening fails. Partly readable data is not accepted.
"""

from collections.abc import Callable, Sequence
from typing import Protocol

import msgspec

from leaderlease.paxos.acceptor import Ceiling, Record
from leaderlease.paxos.membership import Configuration

FORMAT_FIRST = 1
"""Version of the format of a new disk."""
FORMAT_FLOOR = 2
"""Version of a disk with a term floor, which readers of version 1 would ignore."""
FORMAT = 3
"""Version of a disk that a process may still use: readers of version 2 would not wait for its timeout. A newer one is
refused."""
BOOT_HISTORY_MAX = 16
"""Number of earlier starts whose boot nonces a disk keeps."""


def format_of(*, has_floor: bool, has_owner: bool) -> int:
    """Return the lowest version whose readers are safe on a disk, so that a rollback works wherever it can."""
    if has_owner:
        return FORMAT
    return FORMAT_FLOOR if has_floor else FORMAT_FIRST


class Boot(msgspec.Struct, frozen=True, array_like=True):
    """One run of a member, and the history of its earlier starts (H24).

    Attributes:
        incarnation: Counts the starts, from 1; 0 is a disk that was only formatted.
        boot_nonce: Generated randomly at this start.
        earlier: Boot nonces of the starts before, the latest first; at most ``BOOT_HISTORY_MAX``.
    """

    incarnation: int
    boot_nonce: str
    earlier: tuple[str, ...] = ()

    def next(self, boot_nonce: str) -> "Boot":
        """Return the boot that begins when this disk is opened again."""
        earlier = (self.boot_nonce, *self.earlier)[:BOOT_HISTORY_MAX] if self.incarnation else ()
        return Boot(self.incarnation + 1, boot_nonce, earlier)

    def conflicts_with(self, other: "Boot") -> bool:
        """Return whether these two starts prove that a disk was restored or copied.

        Without a conflict, the later start names the boot nonce of the earlier one, or happened too many starts later.
        """
        older, newer = sorted((self, other), key=lambda boot: boot.incarnation)
        nonces = (newer.boot_nonce, *newer.earlier)
        starts = newer.incarnation - older.incarnation
        return starts < len(nonces) and nonces[starts] != older.boot_nonce


class Identity(msgspec.Struct, frozen=True):
    """The cluster and member that own a disk.

    Attributes:
        cluster: uuid; empty until the bootstrap.
        member: uuid, generated when the disk was formatted.
        boot: Which boot of the member this is.
    """

    cluster: str
    member: str
    boot: Boot


class Loaded(msgspec.Struct, frozen=True):
    """All that was durable when the storage was opened."""

    records: tuple[Record, ...]
    ceiling: int
    configuration: Configuration | None


Durable = Callable[[], None]


class Storage(Protocol):
    """One member's disk."""

    identity: Identity

    def load(self) -> Loaded:
        """Return everything that is durable.

        Raises:
            CorruptRecord: A checksum does not match.
        """

    def append(self, record: Record | Ceiling, on_durable: Durable) -> None:
        """Queue one record; ``on_durable`` runs when its batch is durable (rule 1). Never blocks."""

    def drop(self, keys: Sequence[str], on_durable: Durable) -> None:
        """Queue the removal of one or more records, in order with ``append``."""

    def configure(self, configuration: Configuration, on_durable: Durable, dropped: Sequence[str] = ()) -> None:
        """Make the configuration, and with it the cluster, durable; the same transaction removes ``dropped``."""

    def remember_peer(self, member: str, boot: Boot, on_durable: Durable) -> None:
        """Remember a peer's latest boot, to recognise a rolled-back or cloned disk (H24)."""

    def peers(self) -> dict[str, Boot]:
        """Return member uuid -> its latest boot, as remembered."""

    def fsync_seconds(self) -> list[float]:
        """Return and forget the durations of the latest commits, in seconds; at most some thousands."""

    def oldest_pending_ms(self) -> float:
        """Return how long the oldest batch has been waiting for the disk; 0.0 when none does (H26)."""

    def close(self) -> None:
        """Finish the queued writes, then close. No callback runs afterwards."""
