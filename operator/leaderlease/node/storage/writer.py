"""The storage writer thread, which commits all queued records with one transaction and one fsync (group commit).

- A batch is written with a single SQL statement, unless it deletes rows. ``sqlite3`` releases the GIL for each
  statement and must reacquire it from a busy event loop, so separate statements would cost one thread switch interval
  (5 ms) per row.
- The thread that queues records never waits for a lock.
- After a commit, the batch's callbacks are scheduled together and run in order in the node's thread (H27).
- Nothing is written after the first failure (R9, H26).
- After one idle second, the checksum row is rewritten to prove that this process still owns the disk (R9).
- The format version is updated in the same transaction as the data that requires the new format.
- A daemon thread closes the database, so that a hung disk delays shutdown by at most the disk timeout. A clean shutdown
  is recorded only if this process is certain that it still owns the disk. Otherwise it could erase a new owner's
  timeout and marker file.
- Reads follow the writes of their batch, so that no ballot's answer waits for them. They cost no fsync.
"""

import contextlib
import logging
import sqlite3
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from functools import lru_cache, partial
from queue import Empty, SimpleQueue
from typing import Final, NamedTuple, final

from leaderlease.base.background.threads import name_thread
from leaderlease.errors import StorageError
from leaderlease.node.storage.base import Durable, format_of
from leaderlease.node.storage.in_use_marker import InUseMarker
from leaderlease.node.storage.lookups import Lookup, Scan, read
from leaderlease.node.storage.ownership import HEARTBEAT_S, OwnershipProof
from leaderlease.node.storage.rows import OWNER, RECORD, Body, Contents, OwnerRow
from leaderlease.node.storage.stalls import Stalls
from leaderlease.paxos.membership import Configuration
from leaderlease.paxos.register import Record

BATCH_MAX: Final = 1023
"""Maximum number of rows in one transaction. Adding the checksum row makes the total a power of two."""
DELETES_MAX: Final = 1024
"""Maximum number of rows that one statement deletes."""
READS_MAX: Final = 4
"""Maximum number of reads between two batches."""
CHECKPOINT_ROWS: Final = 4000
"""Number of rows written between checkpoints. At about one page per row, the log stays below roughly 25 MB."""
IDLE_ROWS: Final = 1000
"""Number of rows written between checkpoints while the node is idle.

This lower limit prevents heartbeat writes from growing the log beyond its preallocated size.
"""
FSYNCS_MAX: Final = 4096
"""Maximum number of commit durations kept until ``fsync_seconds`` collects them."""

logger = logging.getLogger("leaderlease.storage")


@final
class Removal(NamedTuple):
    """A queued request to delete records, optionally storing a configuration in the same transaction."""

    keys: Sequence[str]
    configuration: Configuration | None = None


Entry = tuple[str, str, Body | Removal, Durable, int]
"""A queued write, consisting of the row's kind, key and body, a callback, and the monotonic enqueue time in ns."""


class Writer:
    """Writes queued rows in a background thread, which owns the SQLite connection while it runs.

    Args:
        connection: A connection in autocommit mode. It must be used only while holding ``mutex``.
        contents: The database contents at startup.
        notify: Schedules a callback in the node's thread.
        on_failure: Called once in the node's thread, with the error, if a write fails.
        explain: Converts an exception into an actionable ``StorageError``.
        proof: Records each successful write as evidence of disk ownership.
        check: Raises if the data directory was removed or replaced. Called about once per second, before a write.
        marker: The in-use marker, which is updated on each checkpoint, on taking ownership, and on a clean shutdown.
        finish: Called after the last write to close the connection.

    Attributes:
        stalls: Tracks how long disk stalls have blocked the writer thread.
    """

    def __init__(
        self,
        connection: sqlite3.Connection,
        contents: Contents,
        *,
        notify: Callable[[Callable[[], None]], object],
        on_failure: Callable[[StorageError], None],
        explain: Callable[[Exception], StorageError],
        proof: OwnershipProof,
        check: Callable[[], None],
        marker: InUseMarker,
        finish: Callable[[], None],
    ) -> None:
        self.mutex = threading.Lock()
        self.stalls = Stalls()
        self._connection = connection
        self._ledger = contents.ledger
        self._has_floor = contents.has_floor
        self._has_owner = contents.timeout_s is not None
        self._notify = notify
        self._on_failure = on_failure
        self._explain = explain
        self._proof = proof
        self._check = check
        self._marker = marker
        self._finish = finish
        self._checked_s = time.monotonic()
        self._written_s = self._checked_s
        self._queue: deque[Entry] = deque()
        self._reads: deque[tuple[Lookup | Scan, int]] = deque()
        """The queued reads, each with the number of entries that had been queued before it."""
        self._queued = self._taken = 0
        self._wake: SimpleQueue[None] = SimpleQueue()
        self._is_idle = False
        self._is_closing = False
        self._has_failed = False
        self._writing_since_ns = 0
        self._since_checkpoint = 0
        self._fsyncs: deque[float] = deque(maxlen=FSYNCS_MAX)
        # A daemon thread, so that a hanging disk cannot prevent the process from exiting.
        self._thread = threading.Thread(target=self._run, name="storage", daemon=True)
        self._thread.start()

    def append(self, kind: str, key: str, body: Body | Removal, on_durable: Durable) -> None:
        """Queue a row. After a write failure or ``close``, the row is discarded and ``on_durable`` is never called."""
        if self._has_failed or self._is_closing:
            return
        self._queue.append((kind, key, body, on_durable, time.monotonic_ns()))
        self._queued += 1
        self._wake_up()

    def read(self, request: Lookup | Scan) -> None:
        """Queue a read. After a failure or ``close``, its callback is never called."""
        if not (self._has_failed or self._is_closing):
            self._reads.append((request, self._queued))
            self._wake_up()

    def _wake_up(self) -> None:
        if self._is_idle:
            self._is_idle = False
            self._wake.put(None)

    def fsync_seconds(self) -> list[float]:
        """Return and clear the durations of recent commits, in seconds."""
        taken = []
        with contextlib.suppress(IndexError):
            while True:
                taken.append(self._fsyncs.popleft())
        return taken

    def oldest_pending_ms(self) -> float:
        """Return how long the oldest uncommitted row has been waiting, or 0.0 if no writes are pending."""
        since_ns = self._writing_since_ns
        if not since_ns and self._queue:
            try:
                since_ns = self._queue[0][4]
            except IndexError:  # The writer thread has just taken the rows.
                return 0.0
        return (time.monotonic_ns() - since_ns) / 1e6 if since_ns else 0.0

    def close(self) -> None:
        """Write the queued records and stop the writer thread, without running further callbacks.

        A slow disk can delay process exit. If the disk hangs, the delay is limited to the disk timeout.
        """
        if self._is_closing:
            return
        self._is_closing = True
        self._wake.put(None)
        closing = threading.Thread(target=self._end, name="closing", daemon=True)
        closing.start()
        closing.join(HEARTBEAT_S)
        while closing.is_alive() and self._proof.holds():
            closing.join(HEARTBEAT_S)

    def _end(self) -> None:
        self._thread.join()
        try:
            if not self._has_failed and not self._marker.wait_s and self._proof.holds():
                self._give_up()
        finally:
            self._finish()

    def _run(self) -> None:
        name_thread()
        try:
            while (batch := self._next_batch()) is not None:
                if batch or not self._reads or time.monotonic() - self._written_s >= HEARTBEAT_S:
                    self._commit(batch)
                if self._reads:
                    self._read()
        except Exception as error:  # noqa: BLE001  (R9)
            # R9: after any error, the disk is no longer trusted. That includes encoding errors, which lose a record.
            self._has_failed = True
            failure = self._explain(error)
            # RuntimeError: the owner's loop is closed, so nobody needs the callback.
            with contextlib.suppress(RuntimeError):
                self._notify(lambda: self._on_failure(failure))

    def _commit(self, batch: list[Entry]) -> None:
        with self.stalls.step():
            if time.monotonic() - self._checked_s >= HEARTBEAT_S:
                self._checked_s = time.monotonic()
                self._check()
            self._write(batch)
        self._written_s = time.monotonic()
        if batch:
            self._notify(lambda: self._deliver(batch))
        self._writing_since_ns = 0
        # After the callbacks: only later writes wait for a checkpoint.
        if self._since_checkpoint >= (CHECKPOINT_ROWS if batch else IDLE_ROWS):
            with self.stalls.step():
                self._checkpoint()

    def _read(self) -> None:
        """Carry out the queued reads whose preceding writes are all committed."""
        for _ in range(min(len(self._reads), READS_MAX)):
            if self._reads[0][1] > self._taken:
                return
            request, _ = self._reads.popleft()
            with self.stalls.step(), self.mutex:
                records = read(self._connection, self._ledger, request)
            self._notify(partial(self._deliver_read, request, records))

    def _next_batch(self) -> list[Entry] | None:
        """Wait up to one second for queued rows, and return them as a batch.

        Return an empty batch if only reads are queued, or after a second without a write. Return None if the
        writer is closing and the queue is empty.
        """
        while not self._queue:
            if self._is_closing:
                return None
            if self._reads:
                return []
            self._is_idle = True
            # Check again after announcing the wait: an earlier append did not see the flag, and sent no token.
            if not (self._queue or self._reads or self._is_closing):
                try:
                    self._wake.get(timeout=max(0, self._written_s + HEARTBEAT_S - time.monotonic()))
                except Empty:
                    if not self._queue:
                        self._is_idle = False
                        return []
            self._is_idle = False
        self._writing_since_ns = self._queue[0][4]
        batch = [self._queue.popleft() for _ in range(min(len(self._queue), BATCH_MAX))]
        self._taken += len(batch)
        return batch

    def _write(self, batch: list[Entry]) -> None:
        encode = self._ledger.row
        values: list[object] = []
        removed: dict[str, None] = {}
        is_claim = False
        before = self._format()
        for kind, key, body, _, _ in batch:
            if type(body) is Removal:
                for gone in body.keys:
                    self._ledger.remove(RECORD, gone)
                    removed[gone] = None
                if body.configuration is not None:
                    values += encode(kind, key, body.configuration)
                    self._has_floor |= body.configuration.floor > 0
                continue
            values += encode(kind, key, body)
            if removed and kind == RECORD:
                removed.pop(key, None)
            elif type(body) is OwnerRow:
                is_claim = self._has_owner = True
        summed = self._ledger.sum_row()
        rows = len(values) // len(summed)
        # Pad to a power of two by repeating the last row, so that a few prepared statements suffice.
        count = 1 << rows.bit_length()
        for _ in range(count - rows):
            values += summed
        with self.mutex:
            began = self._proof.clock()
            started = time.perf_counter()
            if removed or self._format() != before:
                self._transact(_statement(count), values, list(removed), is_new_format=self._format() != before)
            else:
                self._connection.execute(_statement(count), values)
            self._fsyncs.append(time.perf_counter() - started)
        self._proof.take(began)
        self._since_checkpoint += rows + len(removed) + 1
        if is_claim:
            self._marker.settle()

    def _format(self) -> int:
        return format_of(has_floor=self._has_floor, has_owner=self._has_owner)

    def _transact(self, insert: str, values: list[object], keys: list[str], *, is_new_format: bool) -> None:
        """Insert rows, delete records and update the format version if needed, all in one transaction."""
        delete = f"DELETE FROM entry WHERE kind = ? AND key IN ({','.join('?' * DELETES_MAX)})"
        keys += keys[-1:] * (-len(keys) % DELETES_MAX)
        self._connection.execute("BEGIN")
        with self._connection:
            self._connection.execute(insert, values)
            if is_new_format:
                self._connection.execute(f"PRAGMA user_version={self._format()}")
            for start in range(0, len(keys), DELETES_MAX):
                self._connection.execute(delete, [RECORD, *keys[start : start + DELETES_MAX]])

    def _checkpoint(self) -> None:
        with self.mutex:
            self._connection.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchone()
        self._marker.copied(self._ledger.sequence)
        self._write([])
        self._since_checkpoint = 0

    def _give_up(self) -> None:
        """Record a clean shutdown.

        Delete the stored disk timeout, checkpoint the write-ahead log, and only then remove the in-use marker file.
        """
        try:
            self._check()
            self._has_owner = False
            self._ledger.remove(OWNER, "")
            with self.mutex:
                began = self._proof.clock()
                self._connection.execute("BEGIN")
                with self._connection:
                    self._connection.execute("DELETE FROM entry WHERE kind = ?", (OWNER,))
                    self._connection.execute(_statement(1), self._ledger.sum_row())
                    self._connection.execute(f"PRAGMA user_version={self._format()}")
                self._connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()
            self._proof.take(began)
            self._marker.release()
        except (sqlite3.Error, OSError, StorageError) as error:
            logger.warning(
                "could not record a clean shutdown, so the next start will treat it as a crash: %s",
                self._explain(error),
            )

    def _deliver(self, batch: list[Entry]) -> None:
        if self._is_closing:
            return
        for entry in batch:
            entry[3]()

    def _deliver_read(self, request: Lookup | Scan, records: list[Record]) -> None:
        if not self._is_closing:
            request.on_read(records)


@lru_cache
def _statement(count: int) -> str:
    return "INSERT OR REPLACE INTO entry VALUES " + ",".join(["(?,?,?,?)"] * count)
