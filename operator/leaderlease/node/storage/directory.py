"""Locks, initializes and validates the data directory, and converts storage failures into actionable errors.

- Only one process at a time can use the directory. The kernel releases the lock when the process exits for any reason.
- A new database is renamed into place only when it is complete, so an existing database is never reinitialized. A node
  whose disk was wiped must rejoin as a new member (H24).
- A directory is rejected before its data is used if its format is unsupported, or if the previous process's write-ahead
  log is missing (see ``in_use_marker``).
"""

import contextlib
import errno
import fcntl
import logging
import os
import sqlite3
from pathlib import Path
from typing import Final

from leaderlease.errors import CorruptRecord, DiskFailed, StorageError, WrongDirectory
from leaderlease.node.storage.base import FORMAT, FORMAT_FIRST
from leaderlease.node.storage.in_use_marker import read_marker, sync_directory
from leaderlease.node.storage.modes import PRIVATE
from leaderlease.node.storage.rows import MEMBER, SCHEMA, Contents, Ledger, Self, read_contents
from leaderlease.node.storage.wal import Wal, read_wal
from leaderlease.paxos.unloaded import Unloaded

DATABASE: Final = "leaderlease.db"
LOCK: Final = "leaderlease.lock"
SQLITE_MIN: Final = (3, 36)
"""The minimum SQLite version.

The WAL bugs in later versions affect only databases with multiple connections.
"""
HEADER_BYTES: Final = 100
"""The size of a database's header."""
LOG_BYTES: Final = 8 << 20
"""Preallocated size of the write-ahead log, large enough for the unbatched commits between two checkpoints."""
logger = logging.getLogger("leaderlease.storage")
_DISK_ERRORS: Final = {sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR}
_READ_ERRORS: Final = {sqlite3.SQLITE_IOERR_READ, sqlite3.SQLITE_IOERR_SHORT_READ}
_DAMAGES: Final = {sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB}
_REFUSALS: Final = {sqlite3.SQLITE_READONLY, sqlite3.SQLITE_CANTOPEN, sqlite3.SQLITE_PERM, sqlite3.SQLITE_AUTH}
_REBUILD: Final = (
    "Move the directory away, and do not restore an old copy: this member is lost, and the quorum continues without it "
    "(see `leaderlease help disks`)"
)
_KEEP: Final = (
    "Free up space or repair this disk, then restart the node: if you replace the disk, the member is lost (see "
    "`leaderlease help disks`)"
)


class DirectoryLock:
    """An exclusive lock on a data directory, held until ``release`` is called.

    Args:
        directory: The directory to lock, which must exist.
        is_required: Whether to create a missing lock file. If False, a directory without a lock file is left unlocked.

    Raises:
        WrongDirectory: Another process holds the lock.
        StorageError: The lock file cannot be created or opened.
    """

    def __init__(self, directory: Path, *, is_required: bool = True) -> None:
        self._fd = -1
        self.directory = directory
        path = directory / LOCK
        if not is_required and not path.exists():
            return
        try:
            self._fd = _open_lock(path, is_required=is_required)
            fcntl.flock(self._fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            self.release()
            raise locked(directory) from None
        except OSError as error:
            self.release()
            raise explain(directory, error) from error

    def check(self) -> None:
        """Check that the data directory and its files are still in place.

        Raises:
            DiskFailed: The directory or one of its files was removed, moved or replaced.
        """
        try:
            found = (self.directory / LOCK).stat()
            is_ours = os.path.samestat(found, os.fstat(self._fd))
            missing = [] if is_ours else [LOCK]
            missing += [name for name in (DATABASE, f"{DATABASE}-wal") if not (self.directory / name).exists()]
        except FileNotFoundError:
            missing = [LOCK]
        if missing:
            raise DiskFailed(
                f"{self.directory}: {', '.join(missing)} was removed or replaced while this node was running. The "
                "node is shutting down; do not replace it with an old copy (see `leaderlease help disks`)"
            )

    def release(self) -> None:
        """Release the lock. Idempotent."""
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1


def _open_lock(path: Path, *, is_required: bool) -> int:
    """Open the lock file for writing, as NFS requires for an exclusive lock.

    Unless ``is_required`` is set, fall back to read-only access so that a read-only directory can be inspected.
    """
    try:
        return os.open(path, os.O_RDWR | (os.O_CREAT if is_required else 0), 0o600)
    except OSError as error:
        if is_required or error.errno not in (errno.EACCES, errno.EPERM, errno.EROFS):
            raise
        return os.open(path, os.O_RDONLY)


def explain(directory: Path, error: Exception) -> StorageError:
    """Convert an exception into a ``StorageError`` that names the directory, the problem and the remedy."""
    code = getattr(error, "sqlite_errorcode", 0) & 0xFF
    if isinstance(error, StorageError):
        return error
    if code == sqlite3.SQLITE_BUSY:
        # A node would hold the directory lock, so another program has opened the database.
        return locked(directory)
    if code in _DAMAGES or (type(error) is sqlite3.DatabaseError and not code):
        return corrupt(directory, [str(error)])
    if code in _DISK_ERRORS:
        is_read = getattr(error, "sqlite_errorcode", 0) in _READ_ERRORS
        return DiskFailed(f"{directory}: a {'read' if is_read else 'write'} failed: {error}. {_KEEP}")
    if isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT, errno.EIO):
        return DiskFailed(f"{directory}: {error}. {_KEEP}")
    if isinstance(error, OSError) or code in _REFUSALS:
        reason = str(error)
        advice = "Mount it read-write, and give this user read and write permission"
        if isinstance(error, OSError) and error.strerror:
            reason = error.strerror
        if isinstance(error, NotADirectoryError | FileExistsError):
            advice = "Specify a directory, or a path where one can be created"
        return StorageError(f"{directory}: cannot be used: {reason}. {advice}")
    return DiskFailed(f"{directory}: a write failed: {error!r}. The node is shutting down; restart it")


def locked(directory: Path) -> WrongDirectory:
    """Return a ``WrongDirectory`` error stating that another process has locked the data directory."""
    return WrongDirectory(
        f"{directory}: locked by another process. Stop the other node, or give each node its own directory"
    )


def corrupt(directory: Path, problems: list[str]) -> CorruptRecord:
    """Return a ``CorruptRecord`` error that summarizes ``problems`` and explains how to recover."""
    more = f" (and {len(problems) - 1} more)" if len(problems) > 1 else ""
    return CorruptRecord(f"{directory}: the data is damaged: {problems[0]}{more}. {_REBUILD}")


def prepare_directory(directory: Path) -> None:
    """Create the directory if it is missing.

    Raises:
        StorageError: The path is not a directory or cannot be created, or SQLite is too old.
    """
    check_sqlite()
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as error:
        raise explain(directory, error) from error


def check_sqlite() -> None:
    """Check that SQLite is recent enough.

    Raises:
        StorageError: SQLite is too old.
    """
    if sqlite3.sqlite_version_info < SQLITE_MIN:
        raise StorageError(
            f"SQLite {sqlite3.sqlite_version} is too old; a node requires "
            f"{'.'.join(map(str, SQLITE_MIN))} or newer. Use a Python build with a newer SQLite"
        )


def check_format(directory: Path, connection: sqlite3.Connection) -> int:
    """Validate and return the database's format version.

    Raises:
        WrongDirectory: The format is newer than this release supports.
        CorruptRecord: The database has no format version.
    """
    (found,) = connection.execute("PRAGMA user_version").fetchone()
    if found > FORMAT:
        raise WrongDirectory(
            f"{directory}: written by a newer LeaderLease (format {found}, this one reads up to {FORMAT}). Use the "
            "version that wrote it, or a newer one"
        )
    if found < FORMAT_FIRST:
        raise corrupt(directory, ["the database has no format version"])
    return int(found)


def format_directory(directory: Path, member: str) -> None:
    """Create a database that contains only the member's identity, then rename it into place.

    Raises:
        CorruptRecord: A write-ahead log exists, but its database is missing.
    """
    target = directory / DATABASE
    scratch = directory / f"{DATABASE}.new"
    if wal_of(target).exists():
        raise corrupt(directory, [f"{wal_of(target).name} exists, but {DATABASE} is missing"])
    for leftover in directory.glob(f"{scratch.name}*"):
        leftover.unlink()
    scratch.touch(PRIVATE)
    ledger = Ledger()
    connection = sqlite3.connect(scratch, isolation_level=None)
    try:
        connection.execute("PRAGMA synchronous=FULL")
        connection.execute("BEGIN")
        connection.execute(SCHEMA)
        connection.execute("INSERT INTO entry VALUES (?,?,?,?)", ledger.row(MEMBER, "", Self(member, 0, "")))
        connection.execute("INSERT INTO entry VALUES (?,?,?,?)", ledger.sum_row())
        connection.execute(f"PRAGMA user_version={FORMAT_FIRST}")
        connection.execute("COMMIT")
    finally:
        connection.close()
    scratch.rename(target)
    sync_directory(directory)
    for above in directory.absolute().parents:
        # Any parent may be new, too. One that this process can traverse but not read existed before, and needs no sync.
        with contextlib.suppress(PermissionError):
            sync_directory(above)
        if above.is_mount():
            break


def wal_of(database: Path) -> Path:
    """Return the path to a database's write-ahead log."""
    return database.with_name(f"{database.name}-wal")


def reserve_log(database: Path) -> None:
    """Preallocate the empty write-ahead log by filling it with zeros, so that commits do not change its size.

    An fdatasync takes twice as long on a growing file, because the file system must also commit the new size. The zeros
    are harmless, because SQLite and ``read_wal`` stop at the first frame whose salts do not match the header. If there
    is not enough space, the log is left empty and commits are slower.

    Raises:
        OSError: A disk error occurred.
    """
    with wal_of(database).open("r+b", buffering=0) as log:
        try:
            left = LOG_BYTES
            while left:
                left -= log.write(bytes(min(left, 1 << 16)))
            os.fsync(log.fileno())
        except OSError as error:
            if error.errno not in (errno.ENOSPC, errno.EDQUOT):
                raise
            log.truncate(0)
            logger.warning(
                "%s: not enough space to preallocate a log of %d MiB, so each commit takes longer",
                database,
                LOG_BYTES >> 20,
            )


def read_image(directory: Path, unloaded: Unloaded | None = None) -> Contents:
    """Read the database with its write-ahead log, without modifying any file. See ``Contents`` for ``unloaded``.

    Returns: The database contents, with any corruption listed in ``problems``.

    Raises:
        WrongDirectory: The database is missing or has a newer format.
        CorruptRecord: The data is too corrupt to read.
    """
    path = directory / DATABASE
    if not path.is_file():
        raise WrongDirectory(f"{directory} contains no LeaderLease data: specify the data directory of a node")
    try:
        wal = read_wal(wal_of(path))
        # SQLite would delete the log of a database that it takes for empty.
        with path.open("rb") as file:
            if len(file.read(HEADER_BYTES)) < HEADER_BYTES:
                raise corrupt(directory, [f"{DATABASE} is empty or truncated"])
        with contextlib.closing(_open_to_read(path, wal)) as connection:
            for pragma in ("locking_mode=EXCLUSIVE", "synchronous=OFF"):
                connection.execute(f"PRAGMA {pragma}").fetchone()
            version = check_format(directory, connection)
            contents = read_contents(connection, unloaded)
            contents.format = version
    except sqlite3.Error as error:
        if getattr(error, "sqlite_errorcode", 0) & 0xFF in _DISK_ERRORS:
            raise explain(directory, OSError(errno.EIO, f"a read failed: {error}")) from error
        # Any other SQLite error comes from the data, not from the disk.
        raise corrupt(directory, [str(error)]) from error
    except OSError as error:
        raise explain(directory, error) from error
    if wal.problem:
        contents.problems.append(wal.problem)
    marker = read_marker(directory)
    if marker is not None and not wal_of(path).exists() and contents.ledger.sequence <= marker.copied:
        contents.problems.append(f"{wal_of(path).name} is missing, although the previous process wrote it")
    return contents


def _open_to_read(path: Path, wal: Wal) -> sqlite3.Connection:
    """Open a database read-only, so that SQLite changes and creates no file. The caller sets the exclusive mode.

    On closing, SQLite deletes a log from which it has nothing to copy. So it sees the log only if that has a commit,
    which it then cannot copy. Without locks and in exclusive mode, it needs no shared-memory file.
    """
    options = "mode=ro&vfs=unix-none" if wal.committed else "immutable=1"
    return sqlite3.connect(f"{path.absolute().as_uri()}?{options}", uri=True, isolation_level=None)
