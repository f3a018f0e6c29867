"""The production storage backend, a SQLite database with a single writer thread (protocol, section 7).

- At startup, all data is read and verified before anything is written. Corrupt data is left untouched (R9, H25).
- The write-ahead log is then checkpointed. After a failed fsync, the page cache can contain data that is not on disk.
  The checkpoint writes and syncs that data again, so the node starts from durable state (H26).
- The incarnation number is then durably incremented, before the node announces its identity (R3, H24).
- The in-use marker file is written before the new incarnation, and is removed last at shutdown (see ``in_use_marker``).
- This process's disk timeout is stored with the new incarnation, or after waiting for the previous process. The
  database then uses format 3 until a clean shutdown removes the timeout (R9).
"""

import contextlib
import secrets
import sqlite3
import uuid
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final

from leaderlease.conventions.eras import cluster_of
from leaderlease.errors import LocalProtocolError, OtherCluster, StorageError, invariant
from leaderlease.node.storage.backups import data_files, finish_setting_aside
from leaderlease.node.storage.base import FORMAT, Boot, Durable, Identity, Loaded, OnRead
from leaderlease.node.storage.directory import (
    DATABASE,
    DirectoryLock,
    corrupt,
    explain,
    format_directory,
    prepare_directory,
    read_image,
    reserve_log,
    wal_of,
)
from leaderlease.node.storage.in_use_marker import InUseMarker, read_marker, sync_directory
from leaderlease.node.storage.lookups import Lookup, Scan
from leaderlease.node.storage.modes import make_private
from leaderlease.node.storage.ownership import PROOF_S, OwnershipProof
from leaderlease.node.storage.rows import (
    CEILING,
    CONFIGURATION,
    OWNER,
    PEER,
    RECORD,
    SUM,
    Contents,
    OwnerRow,
    read_contents,
)
from leaderlease.node.storage.writer import Removal, Writer
from leaderlease.paxos.acceptor import Ceiling, Record
from leaderlease.paxos.membership import Configuration
from leaderlease.paxos.unloaded import Unloaded

CACHE_KIB: Final = 4_096
"""Size of SQLite's page cache."""

Notify = Callable[[Callable[[], None]], object]


class SqliteStorage:
    """The SQLite implementation of ``base.Storage``. Use ``open_storage`` to create an instance.

    Attributes:
        identity: The member that owns the disk. Its cluster UUID is updated when ``configure`` commits.
        configuration: The configuration found when the storage was opened, or None for a blank disk.
        proof: Tracks whether this process still owns the disk and may act as the member.
        stalls: Tracks how long the disk has been unresponsive.
    """

    def __init__(
        self,
        lock: DirectoryLock,
        contents: Contents,
        connection: sqlite3.Connection,
        writer: Writer,
        proof: OwnershipProof,
        marker: InUseMarker,
    ) -> None:
        self.identity = contents.identity
        self.configuration = contents.configuration
        self.proof = proof
        self.stalls = writer.stalls
        self._marker = marker
        self._lock = lock
        self._loaded: Loaded | None = contents.loaded()
        self._ledger = contents.ledger
        self._peers = dict(contents.peers)
        self._connection: sqlite3.Connection | None = connection
        self._writer = writer

    @property
    def wait_s(self) -> float:
        """How long to delay responses at startup, in case the process that last used the disk is still running.

        The ``ownership`` module explains the wait.
        """
        return self._marker.wait_s

    def settle(self, on_durable: Durable) -> None:
        """Take ownership of the disk after ``wait_s`` has elapsed, by storing this process's disk timeout.

        The node may respond to requests once ``on_durable`` has been called.
        """
        self._writer.append(OWNER, "", OwnerRow(self.proof.timeout_s), on_durable)

    def load(self) -> Loaded:
        """Return the stored registers, the upper bound on promised ballots, and the cluster configuration.

        Raises:
            CorruptRecord: A checksum does not match.
        """
        # Opening has read everything. Return that copy once, and do not keep it in memory.
        loaded, self._loaded = self.look(), None
        return loaded

    def look(self) -> Loaded:
        """Return what ``load`` would return, for a caller that changes none of it.

        Raises:
            CorruptRecord: A checksum does not match.
        """
        if self._loaded is not None:
            return self._loaded
        if self._connection is None:
            raise LocalProtocolError("the storage is closed")
        with self._writer.mutex, _explain_errors(self._lock.directory):
            again = read_contents(self._connection, Unloaded())
        _check(self._lock.directory, again, None)
        return again.loaded()

    def append(self, record: Record | Ceiling, on_durable: Durable) -> None:
        """Queue a record without blocking, and call ``on_durable`` once it has been committed."""
        self._loaded = None
        if type(record) is Record:
            self._writer.append(RECORD, record.key, record, on_durable)
        else:
            self._writer.append(CEILING, "", record, on_durable)

    def has(self, key: str) -> bool:
        """Return whether a record exists, without waiting for the disk. Queued writes may or may not count."""
        return self._ledger.has(RECORD, key)

    def read(self, keys: Sequence[str], on_read: OnRead) -> None:
        """Queue a read of one or more records, and pass those that exist to ``on_read``."""
        self._writer.read(Lookup(keys, on_read))

    def scan(self, first: str, end: str, limit: int, on_read: OnRead) -> None:
        """Queue a read of the first ``limit`` records from the key ``first`` up to, but without, the key ``end``."""
        self._writer.read(Scan(first, end, limit, on_read))

    def drop(self, keys: Sequence[str], on_durable: Durable) -> None:
        """Queue records for deletion. Deletions and appends are applied in the order in which they were queued."""
        self._loaded = None
        self._writer.append(RECORD, "", Removal(keys), on_durable)

    def configure(self, configuration: Configuration, on_durable: Durable, dropped: Sequence[str] = ()) -> None:
        """Persist the configuration and its cluster UUID, deleting the ``dropped`` keys in the same transaction."""
        mine = self.identity
        invariant(
            mine.cluster in ("", configuration.cluster),
            f"member {mine.member} of cluster {mine.cluster} received a configuration of cluster "
            f"{configuration.cluster}",
        )
        identity = Identity(configuration.cluster, mine.member, mine.boot)

        def _durable() -> None:
            self.identity = identity
            on_durable()

        self._loaded = None
        self._writer.append(CONFIGURATION, "", Removal(dropped, configuration), _durable)

    def remember_peer(self, member: str, boot: Boot, on_durable: Durable) -> None:
        """Persist a peer's latest startup record, so that a rolled-back or cloned disk can be detected (H24)."""

        def _durable() -> None:
            self._peers[member] = boot
            on_durable()

        self._writer.append(PEER, member, boot, _durable)

    def peers(self) -> dict[str, Boot]:
        """Return the latest stored startup record for each peer, keyed by member UUID."""
        return dict(self._peers)

    def fsync_seconds(self) -> list[float]:
        """Return and clear the durations of recent commits, in seconds."""
        return self._writer.fsync_seconds()

    def oldest_pending_ms(self) -> float:
        """Return how long the oldest uncommitted batch has been waiting, or 0.0 if no writes are pending (H26)."""
        return self._writer.oldest_pending_ms()

    def close(self) -> None:
        """Finish the queued writes and close the database. No callbacks run afterwards."""
        self._connection = None
        self._writer.close()


def open_storage(
    directory: Path,
    notify: Notify,
    on_failure: Callable[[StorageError], None],
    *,
    expected_cluster: str | None = None,
    timeout_s: float = PROOF_S,
) -> SqliteStorage:
    """Open a member's storage, initializing it if the directory is empty.

    Args:
        directory: The data directory. It is created if it does not exist.
        notify: Schedules a callback in the node's thread, typically ``loop.call_soon_threadsafe``.
        on_failure: Called once in the node's thread if a write fails. The process must then exit (R9).
        expected_cluster: If set, existing data must belong to this cluster or to a cluster recovered from it. A blank
            directory is always accepted.
        timeout_s: How long this process may act as the member without a successful write (see ``ownership``).

    Raises:
        WrongDirectory: The directory is locked, belongs to another cluster, or has a newer format.
        CorruptRecord: The data is corrupt.
        StorageError: The directory or the disk cannot be used.
    """
    prepare_directory(directory)
    finish_setting_aside(directory)
    lock = DirectoryLock(directory)
    try:
        with _explain_errors(directory):
            return _open_to_write(
                directory, lock, notify, on_failure, expected_cluster=expected_cluster, timeout_s=timeout_s
            )
    except BaseException:
        lock.release()
        raise


def _open_to_write(
    directory: Path,
    lock: DirectoryLock,
    notify: Notify,
    on_failure: Callable[[StorageError], None],
    *,
    expected_cluster: str | None,
    timeout_s: float,
) -> SqliteStorage:
    make_private(directory, data_files(directory))
    if not (directory / DATABASE).exists():
        format_directory(directory, str(uuid.uuid4()))
    contents = read_image(directory, Unloaded())
    before = _check(directory, contents, expected_cluster)
    boot = before.boot.next(secrets.token_hex(16))
    connection = _connect(directory, contents)
    try:
        marker = InUseMarker(directory, contents.ledger.sequence, contents.timeout_s)
        proof = OwnershipProof(timeout_s=timeout_s)
        _begin(connection, contents, boot, None if marker.wait_s else timeout_s)
    except BaseException:
        _close(connection, directory)
        raise

    def finish() -> None:
        # If the disk hangs, this never runs, and the lock stays until the process exits.
        try:
            _close(connection, directory)
        finally:
            lock.release()

    writer = Writer(
        connection,
        contents,
        notify=notify,
        on_failure=on_failure,
        explain=lambda error: explain(directory, error),
        proof=proof,
        check=lock.check,
        marker=marker,
        finish=finish,
    )
    return SqliteStorage(lock, contents, connection, writer, proof, marker)


def _begin(connection: sqlite3.Connection, contents: Contents, boot: Boot, timeout_s: float | None) -> None:
    """Persist the new startup record.

    If ``timeout_s`` is given, the same transaction stores it and updates the format version.
    """
    rows = []
    if timeout_s is not None:
        contents.timeout_s = timeout_s
        rows.append(contents.ledger.row(OWNER, "", OwnerRow(timeout_s)))
    rows += contents.begin(boot)
    connection.execute("BEGIN")
    with connection:
        connection.executemany("INSERT OR REPLACE INTO entry VALUES (?,?,?,?)", rows)
        if timeout_s is not None:
            connection.execute(f"PRAGMA user_version={FORMAT}")


def _close(connection: sqlite3.Connection, directory: Path) -> None:
    """Close the database, and recreate an empty write-ahead log if the in-use marker file still exists.

    SQLite deletes the log on close, and a marker file without a log would look like data loss at the next startup.
    """
    connection.close()
    with contextlib.suppress(OSError):
        if read_marker(directory) is not None and not wal_of(directory / DATABASE).exists():
            wal_of(directory / DATABASE).touch(0o600)
            sync_directory(directory)


def _connect(directory: Path, contents: Contents) -> sqlite3.Connection:
    """Open the database for writing, and check that SQLite recovered the same data as ``contents``."""
    path = directory / DATABASE
    connection = sqlite3.connect(path, timeout=0.0, isolation_level=None, check_same_thread=False)
    try:
        for pragma in (
            # Must come first. The directory lock makes SQLite's own locks and its shared-memory file unnecessary.
            "locking_mode=EXCLUSIVE",
            "journal_mode=WAL",
            "synchronous=FULL",
            "wal_autocheckpoint=0",
            # A statement in a transaction has a journal, and a container may have no writable folder for it.
            "temp_store=MEMORY",
            f"cache_size=-{CACHE_KIB}",
        ):
            connection.execute(f"PRAGMA {pragma}").fetchone()
        (found,) = connection.execute("SELECT crc FROM entry WHERE kind = ?", (SUM,)).fetchone()
        if found != contents.sum_crc:
            raise corrupt(directory, ["SQLite recovered data that differs from the data that was verified"])
        connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()
        reserve_log(path)
    except BaseException:
        _close(connection, directory)
        raise
    return connection


def _check(directory: Path, contents: Contents, expected_cluster: str | None) -> Identity:
    """Check that the data is intact and belongs to the expected cluster, and return the member's identity."""
    if contents.problems:
        raise corrupt(directory, contents.problems)
    found = contents.cluster
    era = contents.configuration.era if contents.configuration is not None else 0
    origin = (expected_cluster or "").lower()
    if origin and found and found.lower() not in (origin, cluster_of(origin, era)):
        raise OtherCluster(
            f"{directory} belongs to cluster {found}, but --cluster is {expected_cluster}: specify the data directory "
            "of a member of this cluster, or an empty one for a new cluster"
        )
    return contents.identity


@contextlib.contextmanager
def _explain_errors(directory: Path) -> Iterator[None]:
    try:
        yield
    except (sqlite3.Error, OSError) as error:
        raise explain(directory, error) from error
