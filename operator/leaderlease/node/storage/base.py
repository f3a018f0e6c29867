"""The storage interface and its durability guarantees (protocol, section 7; R4, R8, R9).

- Appended records are committed in order, in atomic batches. After a batch is durable, its callbacks run in order in
  the node's thread. If a batch fails, none of its callbacks run.
- Nothing is written after a failure. ``on_failure`` is called once, and the process exits (R9).
- Opening an initialized directory durably increments the incarnation number before returning (R3).
- Opening fails unless all records can be read exactly as they were appended. Partially readable data is rejected.
- A read returns what the writes that were queued before it have left, or later writes. Its callback runs after those of
  all these writes. A record that cannot be read exactly as it was appended is a failure.
"""

from collections.abc import Callable, Sequence
from typing import Protocol

import msgspec

from leaderlease.paxos.acceptor import Ceiling, Record
from leaderlease.paxos.membership import Configuration
from leaderlease.paxos.unloaded import Unloaded

FORMAT_FIRST = 1
"""The storage format version for a newly initialized data directory."""
FORMAT_FLOOR = 2
"""The storage format version for data that includes a minimum term, which version 1 readers would ignore."""
FORMAT = 3
"""The storage format version for a data directory that a process may still be using.

Version 2 readers would not wait for that process's disk timeout. Data with a higher format version is rejected.
A clean stop restores the lower version, because a permanent one would keep ``helm rollback`` from opening the disk.
"""
BOOT_HISTORY_MAX = 16
"""Maximum number of boot nonces from earlier node startups to store on disk."""


def format_of(*, has_floor: bool, has_owner: bool) -> int:
    """Return the lowest storage format version that is safe for the data, to allow downgrades where possible."""
    if has_owner:
        return FORMAT
    return FORMAT_FLOOR if has_floor else FORMAT_FIRST


class Boot(msgspec.Struct, frozen=True, array_like=True):
    """Identifies one startup of a member, along with its recent startup history (H24).

    Attributes:
        incarnation: The startup counter. It is 1 at the first startup, and 0 for a disk that has only been initialized.
        boot_nonce: A random value generated at this startup.
        earlier: The nonces from up to ``BOOT_HISTORY_MAX`` earlier startups, newest first.
    """

    incarnation: int
    boot_nonce: str
    earlier: tuple[str, ...] = ()

    def next(self, boot_nonce: str) -> Boot:
        """Return the ``Boot`` record for the member's next startup."""
        earlier = (self.boot_nonce, *self.earlier)[:BOOT_HISTORY_MAX] if self.incarnation else ()
        return Boot(self.incarnation + 1, boot_nonce, earlier)

    def conflicts_with(self, other: Boot) -> bool:
        """Return whether two startup records show that the member's disk was restored or cloned.

        The records conflict if they have different nonces for the older record's incarnation. No conflict is detected
        if the newer record's history does not reach back that far.
        """
        older, newer = sorted((self, other), key=lambda boot: boot.incarnation)
        nonces = (newer.boot_nonce, *newer.earlier)
        starts = newer.incarnation - older.incarnation
        return starts < len(nonces) and nonces[starts] != older.boot_nonce


class Identity(msgspec.Struct, frozen=True):
    """The cluster and member that a disk belongs to.

    Attributes:
        cluster: The cluster UUID, or an empty string before bootstrap.
        member: The member UUID, generated when the disk was initialized.
        boot: The record of the member's latest startup.
    """

    cluster: str
    member: str
    boot: Boot


class Loaded(msgspec.Struct, frozen=True):
    """The durable state at the time the storage was opened.

    Attributes:
        records: All records but those of the vacant leases that stay on disk.
        unloaded: A summary of these, or None if there are none.
    """

    records: tuple[Record, ...]
    ceiling: int
    configuration: Configuration | None
    unloaded: Unloaded | None = None


Durable = Callable[[], None]
OnRead = Callable[[list[Record]], None]


class Storage(Protocol):
    """The interface to a member's persistent storage."""

    identity: Identity

    def load(self) -> Loaded:
        """Return the stored registers, the upper bound on promised ballots, and the cluster configuration.

        Raises:
            CorruptRecord: A checksum does not match.
        """

    def append(self, record: Record | Ceiling, on_durable: Durable) -> None:
        """Queue a record without blocking, and call ``on_durable`` once it has been committed."""

    def has(self, key: str) -> bool:
        """Return whether a record exists, without waiting for the disk. Queued writes may or may not count."""

    def read(self, keys: Sequence[str], on_read: OnRead) -> None:
        """Queue a read of one or more records, and pass those that exist to ``on_read``."""

    def scan(self, first: str, end: str, limit: int, on_read: OnRead) -> None:
        """Queue a read of the first ``limit`` records from the key ``first`` up to, but without, the key ``end``."""

    def drop(self, keys: Sequence[str], on_durable: Durable) -> None:
        """Queue records for deletion. Deletions and appends are applied in the order in which they were queued."""

    def configure(self, configuration: Configuration, on_durable: Durable, dropped: Sequence[str] = ()) -> None:
        """Persist the configuration and its cluster UUID, deleting the ``dropped`` keys in the same transaction."""

    def remember_peer(self, member: str, boot: Boot, on_durable: Durable) -> None:
        """Persist a peer's latest startup record, so that a rolled-back or cloned disk can be detected (H24)."""

    def peers(self) -> dict[str, Boot]:
        """Return the latest stored startup record for each peer, keyed by member UUID."""

    def fsync_seconds(self) -> list[float]:
        """Return and clear the durations of recent commits, in seconds. At most a few thousand are kept."""

    def oldest_pending_ms(self) -> float:
        """Return how long the oldest uncommitted batch has been waiting, or 0.0 if no writes are pending (H26)."""

    def close(self) -> None:
        """Finish the queued writes and close the storage. No callbacks run afterwards."""
