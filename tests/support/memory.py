"""A deterministic in-memory storage, for tests and the simulator.

- ``MemoryDisk`` is the state that survives a crash, and ``MemoryStorage`` is one incarnation that uses it. Nothing
  happens on its own: there is no thread, clock or randomness.
- A batch is atomic, as in ``sqlite``. After a crash, either all of it is present or none of it.
- ``commit`` and ``deliver`` are separate steps, because a process can crash after a write is durable but before its
  callback runs.
"""

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from leaderlease.errors import DiskFailed, StorageError, WrongDirectory, invariant
from leaderlease.node.storage.base import Boot, Durable, Identity, Loaded, OnRead
from leaderlease.paxos.acceptor import Ceiling, Record
from leaderlease.paxos.ballot import ZERO
from leaderlease.paxos.membership import Configuration
from leaderlease.paxos.unloaded import Unloaded

BATCH_MAX: Final = 1023
"""The maximum number of entries in one batch, as in ``writer``."""

Schedule = Callable[[Callable[[], None]], None]
Body = Record | Ceiling | Configuration | Boot


def removal(key: str) -> Record:
    """Return the tombstone that represents the removal of a record in a batch."""
    return Record(key, ZERO, ZERO, None)


class MemoryDisk:
    """The durable state of a member. Copy it to clone a disk or to roll one back (H24).

    Args:
        member: The member UUID, which a real disk gets when it is formatted.
    """

    def __init__(self, member: str) -> None:
        self.member = member
        self.boot = Boot(0, "")
        self.records: dict[str, Record] = {}
        self.ceiling = 0
        self.configuration: Configuration | None = None
        self.peers: dict[str, Boot] = {}
        self.is_locked = False

    def copy(self) -> MemoryDisk:
        """Return an unlocked copy of this disk."""
        twin = type(self)(self.member)
        twin.boot = self.boot
        twin.records, twin.peers = dict(self.records), dict(self.peers)
        twin.ceiling, twin.configuration = self.ceiling, self.configuration
        return twin

    def read(self) -> Loaded:
        """Return the durable state, with the records sorted by key."""
        records = tuple(self.records[key] for key in sorted(self.records))
        return Loaded(records, self.ceiling, self.configuration)

    def begin(self, boot_nonce: str) -> None:
        """Record a new node incarnation. If ``boot_nonce`` is empty, derive it from the member and the incarnation."""
        self.boot = self.boot.next(boot_nonce or f"{self.member}/{self.boot.incarnation + 1}")

    def write(self, batch: Sequence[tuple[str, Body]]) -> None:
        """Apply a batch of (key, body) pairs atomically."""
        for key, body in batch:
            match body:
                case Record() if body == removal(key):
                    self.records.pop(key, None)
                case Record():
                    self.records[key] = body
                case Ceiling():
                    self.ceiling = body.counter
                case Configuration():
                    self.configuration = body
                case Boot():
                    self.peers[key] = body


class MemoryStorage:
    """The storage of one incarnation of a member. See ``base.Storage``.

    Args:
        disk: The disk to open. Opening increments its incarnation.
        schedule: Called with ``flush`` when an entry is queued and no flush is scheduled. It may run the flush at any
            later time, but not immediately. If None, the owner calls ``flush``.
        on_failure: Called once, after a write fails.
        boot_nonce: The nonce of this incarnation. If empty, it is derived from the member and the incarnation.
        now_ms: A monotonic clock, used only by ``oldest_pending_ms``.

    Raises:
        WrongDirectory: Another instance has this disk open.
    """

    def __init__(
        self,
        disk: MemoryDisk,
        schedule: Schedule | None = None,
        on_failure: Callable[[StorageError], None] | None = None,
        *,
        boot_nonce: str = "",
        now_ms: Callable[[], float] = lambda: 0.0,
    ) -> None:
        if disk.is_locked:
            raise WrongDirectory(f"disk of {disk.member}: locked by another process. Close the previous storage first")
        disk.is_locked = True
        disk.begin(boot_nonce)
        cluster = disk.configuration.cluster if disk.configuration is not None else ""
        self.identity = Identity(cluster, disk.member, disk.boot)
        self._disk = disk
        self._schedule = schedule
        self._on_failure = on_failure
        self._now_ms = now_ms
        self._queue: deque[tuple[str, Body, Durable, float]] = deque()
        self._committed: deque[Durable] = deque()
        self._reads: deque[tuple[int, Callable[[], list[str]], OnRead]] = deque()
        self._queued = 0
        self._dropped_with: dict[int, Sequence[str]] = {}
        self._peers = dict(disk.peers)
        self._is_scheduled = False
        self._will_fail = self._will_stick = False
        self._is_over = self._has_ended = False

    def load(self) -> Loaded:
        """Return the durably stored state, without the vacant leases that stay on disk."""
        whole, unloaded = self._disk.read(), Unloaded()
        records = tuple(record for record in whole.records if not unloaded.takes(record))
        return Loaded(records, whole.ceiling, whole.configuration, unloaded or None)

    def has(self, key: str) -> bool:
        """Return whether a record is durable."""
        return key in self._disk.records

    def read(self, keys: Sequence[str], on_read: OnRead) -> None:
        """Queue a read of some records, behind the queued writes."""
        self._enqueue_read(lambda: sorted(filter(self.has, keys)), on_read)

    def scan(self, first: str, end: str, limit: int, on_read: OnRead) -> None:
        """Queue a read of a range of records, behind the queued writes."""
        self._enqueue_read(lambda: sorted(key for key in self._disk.records if first <= key < end)[:limit], on_read)

    def _enqueue_read(self, find: Callable[[], list[str]], on_read: OnRead) -> None:
        if not self._is_over:
            self._reads.append((self._queued, find, on_read))
            self._ask()

    def _read(self) -> None:
        """Carry out the reads whose preceding writes are committed. Their callbacks wait for ``deliver``."""
        while self._reads and self._reads[0][0] <= self._queued - len(self._queue):
            _, find, on_read = self._reads.popleft()
            self._committed.append(partial(on_read, [self._disk.records[key] for key in find()]))

    def append(self, record: Record | Ceiling, on_durable: Durable) -> None:
        """Queue one record; ``on_durable`` runs when its batch is flushed."""
        self._enqueue(record.key if type(record) is Record else "", record, on_durable)

    def drop(self, keys: Sequence[str], on_durable: Durable) -> None:
        """Queue the removal of one or more records, preserving the order relative to ``append`` calls."""
        for key in keys[:-1]:
            self.append(removal(key), lambda: None)
        self.append(removal(keys[-1]), on_durable)

    def is_dropping(self, key: str) -> bool:
        """Return whether the removal of a record is queued."""
        return any(body == removal(key) for _, body, _, _ in self._queue)

    def configure(self, configuration: Configuration, on_durable: Durable, dropped: Sequence[str] = ()) -> None:
        """Store the configuration and its cluster ID, and delete the ``dropped`` records in the same transaction."""
        mine = self.identity
        invariant(
            mine.cluster in ("", configuration.cluster),
            f"member {mine.member} of cluster {mine.cluster} received a configuration of cluster "
            f"{configuration.cluster}",
        )

        def _durable() -> None:
            self.identity = Identity(configuration.cluster, mine.member, mine.boot)
            on_durable()

        self._dropped_with[configuration.epoch] = dropped
        self._enqueue("", configuration, _durable)

    def remember_peer(self, member: str, life: Boot, on_durable: Durable) -> None:
        """Store a peer's latest restart counter and boot nonce."""

        def _durable() -> None:
            self._peers[member] = life
            on_durable()

        self._enqueue(member, life, _durable)

    def peers(self) -> dict[str, Boot]:
        """Return the stored restart counter and boot nonce of each peer, keyed by member UUID."""
        return dict(self._peers)

    def fsync_seconds(self) -> list[float]:
        """Return an empty list, because in-memory writes take no time."""
        return []

    def oldest_pending_ms(self) -> float:
        """Return how long the oldest queued entry has waited for a flush, or 0.0 if the queue is empty."""
        return self._now_ms() - self._queue[0][3] if self._queue else 0.0

    def flush(self) -> None:
        """Commit one batch and run its callbacks. If more entries are queued, schedule another flush."""
        self._is_scheduled = False
        self.commit()
        self.deliver()
        if self._queue and not self._is_over:
            self._ask()

    def commit(self, entries: int = BATCH_MAX) -> None:
        """Persist the next batch of up to ``entries`` entries, deferring its callbacks until ``deliver``."""
        if self._is_over:
            return
        if not self._queue:
            self._read()
            return
        batch = [self._queue.popleft() for _ in range(min(len(self._queue), entries, BATCH_MAX))]
        if not self._will_fail or self._will_stick:
            written: list[tuple[str, Body]] = []
            for key, body, _, _ in batch:
                if isinstance(body, Configuration):
                    written += [(gone, removal(gone)) for gone in self._dropped_with.pop(body.epoch, ())]
                written.append((key, body))
            self._disk.write(written)
        if not self._will_fail:
            self._committed.extend(on_durable for _, _, on_durable, _ in batch)
            self._read()
            return
        self._is_over = True
        if self._on_failure is not None:
            self._on_failure(DiskFailed(f"disk of {self._disk.member}: a write failed. The node shuts down"))

    def deliver(self) -> None:
        """Run the callbacks of committed entries in order, even if a later batch has failed."""
        while self._committed:
            self._committed.popleft()()

    def fail(self, *, sticks: bool = False) -> None:
        """Make the next commit and all later ones fail.

        Args:
            sticks: The failed batch still reaches the disk, as it may after a failed fsync.
        """
        self._will_fail, self._will_stick = True, sticks

    def crash(self, *, batches: int = 0, entries: int = BATCH_MAX) -> None:
        """Simulate a crash: queued entries are lost, and no more callbacks run.

        Args:
            batches: The number of queued batches that still reach the disk, without their callbacks.
            entries: The maximum size of each such batch.
        """
        for _ in range(batches):
            self.commit(entries)
        self._end()

    def close(self) -> None:
        """Commit all queued entries and close the storage, without running any more callbacks."""
        while self._queue and not self._is_over:
            self.commit()
        self._end()

    def _end(self) -> None:
        self._queue.clear()
        self._reads.clear()
        self._committed.clear()
        # Unlock only once, because the next incarnation may already hold the lock.
        if not self._has_ended:
            self._disk.is_locked = False
        self._has_ended = self._is_over = True

    def _enqueue(self, key: str, body: Body, on_durable: Durable) -> None:
        if self._is_over:
            return
        self._queue.append((key, body, on_durable, self._now_ms()))
        self._queued += 1
        self._ask()

    def _ask(self) -> None:
        if self._schedule is not None and not self._is_scheduled:
            self._is_scheduled = True
            self._schedule(self.flush)
