"""The member's disk in production: one SQLite database, written by one thread (protocol, section 7).

Rule 1: opening reads and checks everything before it writes anything. Damaged data is left as it is (R9, H25).
Rule 2: then the log is copied into the database. After a failed fsync the page cache shows what the disk may not
        hold; copying writes and fsyncs it again, so what this boot starts from is durable (H26).
Rule 3: then the incarnation rises, durably. Only after that does the node tell anybody who it is (R3, H24).
Rule 4: before that, the directory is marked as in use. The mark is removed last (``opening``).
Rule 5: the timeout of this process is stored with the new incarnation, or after the wait for the last process. The
        disk then has format 3, until a clean stop removes the timeout (R9).
"""

import contextlib
import secrets
import sqlite3
import uuid
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final

from leaderlease.errors import LocalProtocolError, OtherCluster, StorageError, invariant
from leaderlease.parsing.eras import cluster_of
from leaderlease.paxos.acceptor import Ceiling, Record
from leaderlease.paxos.membership import Configuration
from leaderlease.storage.aside import finish_setting_aside
from leaderlease.storage.base import FORMAT, Boot, Durable, Identity, Loaded
from leaderlease.storage.directory import (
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
from leaderlease.storage.opening import Hold, read_mark, sync_directory
from leaderlease.storage.proof import PROOF_S, Proof
from leaderlease.storage.rows import (
    CEILING,
    CONFIGURATION,
    OWNER,
    PEER,
    RECORD,
    SUM,
    Contents,
    Owner,
    read_contents,
)
from leaderlease.storage.writer import Removal, Writer

CACHE_KIB: Final = 4_096
"""Size of SQLite's page cache."""

Notify = Callable[[Callable[[], None]], object]


class SqliteStorage:
    """One member's disk; see ``base.Storage``. Made by ``open_storage``.

    Attributes:
        identity: The owner of the disk; the cluster changes when ``configure`` is durable.
        configuration: As it was when the disk was opened; None on a blank one.
        proof: Until when this process may act as this member.
        stalls: For how long the disk has not answered.
    """

    def __init__(
        self,
        lock: DirectoryLock,
        contents: Contents,
        connection: sqlite3.Connection,
        writer: Writer,
        proof: Proof,
        hold: Hold,
    ) -> None:
        self.identity = contents.identity
        self.configuration = contents.configuration
        self.proof = proof
        self.stalls = writer.stalls
        self._hold = hold
        self._lock = lock
        self._loaded: Loaded | None = contents.loaded()
        self._peers = dict(contents.peers)
        self._connection: sqlite3.Connection | None = connection
        self._writer = writer

    @property
    def wait_s(self) -> float:
        """How long this process must not answer anybody: another may still do so as this member (``proof``, rule 2)."""
        return self._hold.wait_s

    def settle(self, on_durable: Durable) -> None:
        """Record that ``wait_s`` has passed, and the timeout of this process. It may answer after ``on_durable``."""
        self._writer.append(OWNER, "", Owner(self.proof.timeout_s), on_durable)

    def load(self) -> Loaded:
        """Return everything that is durable.

        Raises:
            CorruptRecord: A checksum does not match.
        """
        # Opening has read everything. Return that copy once, and do not keep it in memory.
        loaded, self._loaded = self._loaded, None
        if loaded is not None:
            return loaded
        if self._connection is None:
            raise LocalProtocolError("the storage is closed")
        with self._writer.mutex, _explain_errors(self._lock.directory):
            again = read_contents(self._connection)
        _check(self._lock.directory, again, None)
        return again.loaded()

    def append(self, record: Record | Ceiling, on_durable: Durable) -> None:
        """Queue one record; ``on_durable`` runs when its batch is durable. Never blocks."""
        self._loaded = None
        if type(record) is Record:
            self._writer.append(RECORD, record.key, record, on_durable)
        else:
            self._writer.append(CEILING, "", record, on_durable)

    def drop(self, keys: Sequence[str], on_durable: Durable) -> None:
        """Queue the removal of one or more records, in order with ``append``."""
        self._loaded = None
        self._writer.append(RECORD, "", Removal(keys), on_durable)

    def configure(self, configuration: Configuration, on_durable: Durable, dropped: Sequence[str] = ()) -> None:
        """Make the configuration, and with it the cluster, durable; the same transaction removes ``dropped``."""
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
        """Remember a peer's latest boot, to recognise a rolled-back or cloned disk (H24)."""

        def _durable() -> None:
            self._peers[member] = boot
            on_durable()

        self._writer.append(PEER, member, boot, _durable)

    def peers(self) -> dict[str, Boot]:
        """Return member uuid -> its latest boot, as remembered."""
        return dict(self._peers)

    def fsync_seconds(self) -> list[float]:
        """Return and forget the durations of the latest commits, in seconds."""
        return self._writer.fsync_seconds()

    def oldest_pending_ms(self) -> float:
        """Return how long the oldest batch has been waiting for the disk; 0.0 when none does (H26)."""
        return self._writer.oldest_pending_ms()

    def close(self) -> None:
        """Finish the queued writes, then close. No callback runs afterwards."""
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
    """Open a member's disk; format it if the directory is empty.

    Args:
        directory: Created if it is missing.
        notify: Runs a closure in the thread that owns the node: ``loop.call_soon_threadsafe``.
        on_failure: Runs there once, after a write failed; the process must exit (R9).
        expected_cluster: Refuse a directory of no era of this cluster. A blank one belongs to none.
        timeout_s: How long this process may act as the member without a successful write (``proof``).

    Raises:
        WrongDirectory: The directory is locked, belongs to another cluster, or has a newer format.
        CorruptRecord: The data differs from what was written.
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
    if not (directory / DATABASE).exists():
        format_directory(directory, str(uuid.uuid4()))
    contents = read_image(directory)
    before = _check(directory, contents, expected_cluster)
    boot = before.boot.next(secrets.token_hex(16))
    connection = _connect(directory, contents)
    try:
        hold = Hold(directory, contents.ledger.sequence, contents.timeout_s)
        proof = Proof(timeout_s=timeout_s)
        _begin(connection, contents, boot, None if hold.wait_s else timeout_s)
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
        hold=hold,
        finish=finish,
    )
    return SqliteStorage(lock, contents, connection, writer, proof, hold)


def _begin(connection: sqlite3.Connection, contents: Contents, boot: Boot, timeout_s: float | None) -> None:
    """Store the new boot, and in the same transaction the timeout and its format, if one is given (rules 3 and 5)."""
    rows = []
    if timeout_s is not None:
        contents.timeout_s = timeout_s
        rows.append(contents.ledger.row(OWNER, "", Owner(timeout_s)))
    rows += contents.begin(boot)
    connection.execute("BEGIN")
    with connection:
        connection.executemany("INSERT OR REPLACE INTO entry VALUES (?,?,?,?)", rows)
        if timeout_s is not None:
            connection.execute(f"PRAGMA user_version={FORMAT}")


def _close(connection: sqlite3.Connection, directory: Path) -> None:
    """Close a database. If the mark stays, leave a log too: SQLite removes a fully checkpointed one (rule 4)."""
    connection.close()
    with contextlib.suppress(OSError):
        if read_mark(directory) is not None and not wal_of(directory / DATABASE).exists():
            wal_of(directory / DATABASE).touch(0o600)
            sync_directory(directory)


def _connect(directory: Path, contents: Contents) -> sqlite3.Connection:
    """Let SQLite open the data that was read and checked."""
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
    """Check that the directory is intact and is the expected one, and return its owner."""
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
