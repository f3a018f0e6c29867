"""The leases that the page lists, and the changes that each tab has not seen yet.

The server keeps nothing for a tab. A tab sends the cursor of its last batch, and gets the rows that changed after it.
"""

import secrets
from itertools import takewhile
from typing import Final

import msgspec

LEASES_MAX: Final = 100_000
"""Maximum number of rows. Further leases are left out, and the page says so."""
REMOVED_MAX: Final = 10_000
"""Maximum number of removed leases that are remembered. After that, every tab loads the list again."""
BATCH_ROWS_MAX: Final = 2_000
"""Maximum number of changes in one response."""


class KeyRow(msgspec.Struct, frozen=True, gc=False):
    """A held key. ``since_ms`` is the wall-clock time of its grant, or 0."""

    key: str
    holder: str
    term: int
    since_ms: int


class SetRow(msgspec.Struct, frozen=True, gc=False):
    """What the row of a set shows in place of a holder.

    Attributes:
        shards: 0 for a set of keys.
        held: The number of held shards or keys, or None if they were not counted.
        owners: The holders, each with its count.
        has_more: Whether further keys were not counted.
        by_shard: The owner of each shard, or an empty string.
        keys: The first of the held keys.
        stall: The reason of ``why`` if nobody works on some shards that have an owner.
        job_keys: The keys of its scheduled jobs.
        seen_ms: As in ``Row``, for the part that was held last.
    """

    shards: int
    held: int | None = None
    owners: tuple[tuple[str, int], ...] = ()
    has_more: bool = False
    by_shard: tuple[str, ...] = ()
    keys: tuple[KeyRow, ...] = ()
    stall: str = ""
    job_keys: tuple[str, ...] = ()
    seen_ms: int | None = 0


class JobCounts(msgspec.Struct, frozen=True, gc=False):
    """The scheduled jobs of a set, or the job of a single lease, by the result of their latest period.

    Attributes:
        ahead: The jobs whose latest period lies in the future, whatever its result.
    """

    total: int
    failed: int
    unfinished: int
    ahead: int


class Row(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """One lease or set. It has the holder's name only, because the nonce would allow a reader to release a lease.

    Attributes:
        term: 0 if the lease has never been held. A term is at most ``TERM_MAX``, so it is exact in JavaScript.
        since_ms: The wall-clock time at which the holder was granted the lease, released it, or last renewed it before
            it expired. 0 if unknown.
        duration_ms: None for a permanent lock, and 0 if unknown.
        waiting: The candidates that wait at any node that has answered.
        mode: The declared mode, unless it is ``Active``.
        is_disconnected: Whether no node that answers has a session of the holder of a permanent lock.
        seen_ms: When a node without a majority last knew the lease to be held. None if it does not know the time.
    """

    name: str
    holder: str = ""
    term: int = 0
    since_ms: int = 0
    duration_ms: int | None = 0
    mode: str = ""
    is_in_lock_delay: bool = False
    parts: SetRow | None = None
    jobs: JobCounts | None = None
    waiting: tuple[str, ...] = ()
    is_disconnected: bool = False
    seen_ms: int | None = 0


class FirstStep(msgspec.Struct, frozen=True):
    """What the page advises while there is no lease."""

    advice: str
    command: str


class Batch(msgspec.Struct, frozen=True):
    """The changes after a cursor.

    Attributes:
        is_first: Whether the tab must discard its rows, because it has sent no cursor of this table.
        has_more: Whether further changes are waiting.
    """

    cursor: str
    is_first: bool
    has_more: bool
    rows: list[Row]
    removed: list[str]


class LeaseTable:
    """The rows by name, each with the number of its last change.

    Attributes:
        version: The number of the last change.
    """

    def __init__(self) -> None:
        self.rows: dict[str, Row] = {}
        self.version = 0
        self._changed: dict[str, int] = {}
        """Ordered by version. It also has the names of removed rows."""
        self._id = secrets.token_hex(8)

    @property
    def is_full(self) -> bool:
        """Whether further leases are left out."""
        return len(self.rows) >= LEASES_MAX

    def version_of(self, name: str) -> int:
        """Return the number of a lease's last change, or 0."""
        return self._changed.get(name, 0)

    def put(self, row: Row) -> None:
        """Add or replace a row. An equal row is no change."""
        known = self.rows.get(row.name)
        if row != known and (known is not None or not self.is_full):
            self.rows[row.name] = row
            self._count_change(row.name)

    def remove(self, name: str) -> None:
        """Remove a row that exists, and remember its name, so that each tab can be told to remove it too.

        When too many names are remembered, the table forgets them all and takes a new identifier. No earlier cursor
        is then valid, so every tab loads the whole list again.
        """
        del self.rows[name]
        self._count_change(name)
        if len(self._changed) - len(self.rows) > REMOVED_MAX:
            self._changed = {name: version for name, version in self._changed.items() if name in self.rows}
            self._id = secrets.token_hex(8)

    def after(self, cursor: str) -> Batch:
        """Return the oldest changes after ``cursor``. Any text that is no cursor of this table means all rows."""
        table, _, number = cursor.partition("-")
        is_known = table == self._id and number.isascii() and number.isdigit() and len(number) <= len(str(self.version))
        seen = int(number) if is_known else 0
        waiting = list(takewhile(lambda name: self._changed[name] > seen, reversed(self._changed)))
        names = waiting[::-1][:BATCH_ROWS_MAX]
        return Batch(
            cursor=f"{self._id}-{self._changed[names[-1]] if names else self.version}",
            is_first=not is_known,
            has_more=len(waiting) > len(names),
            rows=[self.rows[name] for name in names if name in self.rows],
            removed=[name for name in names if name not in self.rows],
        )

    def _count_change(self, name: str) -> None:
        self.version += 1
        self._changed.pop(name, None)
        self._changed[name] = self.version
