"""The data directory: its lock, its format, and errors that say what to do.

Rule 1: one process at a time. The kernel drops the lock with the process, however it ends.
Rule 2: a database appears under its name only when it is complete, so an existing one is never formatted again: an
        emptied disk must come back as a new member (H24).
Rule 3: a directory of another format is refused before its data is used, and so is one without the log that
        its last process left behind (``opening``).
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
from leaderlease.storage.base import FORMAT, FORMAT_FIRST
from leaderlease.storage.opening import read_mark, sync_directory
from leaderlease.storage.rows import MEMBER, SCHEMA, Contents, Ledger, Self, read_contents
from leaderlease.storage.wal import image, read_wal

DATABASE: Final = "leaderlease.db"
LOCK: Final = "leaderlease.lock"
SQLITE_MIN: Final = (3, 36)
"""The first version with ``deserialize``. WAL bugs of later versions affect only databases with several connections."""
LOG_BYTES: Final = 8 << 20
"""Size of the preallocated log: enough for single commits between two checkpoints."""
logger = logging.getLogger("leaderlease.storage")
_DISK_ERRORS: Final = {sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR}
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
    """An exclusive lock on a directory, until ``release``.

    Args:
        directory: Must exist.
        is_required: Create the lock file. Otherwise a directory without one is not locked.

    Raises:
        WrongDirectory: Another process holds the lock.
        StorageError: The lock file cannot be made or opened.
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
        """Check that the directory and its files are still in place.

        Raises:
            DiskFailed: Somebody removed, moved or replaced it, or one of its files.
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
                "node shuts down; do not replace it with an old copy (see `leaderlease help disks`)"
            )

    def release(self) -> None:
        """Release the lock. Idempotent."""
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1


def _open_lock(path: Path, *, is_required: bool) -> int:
    """Open the lock file for writing, which NFS requires for an exclusive lock. A copy may be read-only."""
    try:
        return os.open(path, os.O_RDWR | (os.O_CREAT if is_required else 0), 0o600)
    except OSError as error:
        if is_required or error.errno not in (errno.EACCES, errno.EPERM, errno.EROFS):
            raise
        return os.open(path, os.O_RDONLY)


def explain(directory: Path, error: Exception) -> StorageError:
    """Return the error for damaged data. It names the directory, the damage, and what to do."""
    code = getattr(error, "sqlite_errorcode", 0) & 0xFF
    if isinstance(error, StorageError):
        return error
    if code == sqlite3.SQLITE_BUSY:
        # A node would hold the directory lock, so another program has opened the database.
        return locked(directory)
    if code in _DAMAGES or (type(error) is sqlite3.DatabaseError and not code):
        return corrupt(directory, [str(error)])
    if code in _DISK_ERRORS:
        return DiskFailed(f"{directory}: a write failed: {error}. {_KEEP}")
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
    return DiskFailed(f"{directory}: a write failed: {error!r}. The node shuts down; restart it")


def locked(directory: Path) -> WrongDirectory:
    """Return the error for a directory that is in use."""
    return WrongDirectory(
        f"{directory}: locked by another process. Stop the other node, or give each node its own directory"
    )


def corrupt(directory: Path, problems: list[str]) -> CorruptRecord:
    """Return the error for a database that differs from what was written."""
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
    """Check that SQLite has the features that the storage needs.

    Raises:
        StorageError: SQLite is too old, or was built without a feature.
    """
    if sqlite3.sqlite_version_info < SQLITE_MIN or not hasattr(sqlite3.Connection, "deserialize"):
        raise StorageError(
            f"SQLite {sqlite3.sqlite_version} is too old, or built without deserialize: a node needs "
            f"{'.'.join(map(str, SQLITE_MIN))} or newer. Use a Python with a newer SQLite"
        )


def check_format(directory: Path, connection: sqlite3.Connection) -> int:
    """Return the version of the format; refuse an unknown one (rule 3).

    Raises:
        WrongDirectory: A newer format.
        CorruptRecord: No format at all.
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
    """Write a database that holds only a member identity, and rename it into place when it is complete (rule 2).

    Raises:
        CorruptRecord: A log without its database: somebody removed one of the two.
    """
    target = directory / DATABASE
    scratch = directory / f"{DATABASE}.new"
    if wal_of(target).exists():
        raise corrupt(directory, [f"{wal_of(target).name} exists, but {DATABASE} is missing"])
    for leftover in directory.glob(f"{scratch.name}*"):
        leftover.unlink()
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
    """Return where SQLite keeps the log of a database."""
    return database.with_name(f"{database.name}-wal")


def reserve_log(database: Path) -> None:
    """Fill the empty log with zeros, durably, so that commits overwrite a file that keeps its size.

    An fdatasync of a growing file takes twice as long, because the file system must also commit the new size.
    SQLite and ``read_wal`` stop at a frame without the salts of the header, so zeros act as the end of the file.
    If there is no room for it, the log stays empty, and commits take longer.

    Raises:
        OSError: The disk fails.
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


def read_image(directory: Path) -> Contents:
    """Read everything without writing a byte: the database and its log are combined in memory.

    Returns: The contents, with any damage listed in ``problems``.

    Raises:
        WrongDirectory: No database, or a newer format.
        CorruptRecord: The data is too damaged to read.
    """
    path = directory / DATABASE
    if not path.is_file():
        raise WrongDirectory(f"{directory} contains no LeaderLease data: specify the data directory of a node")
    connection = sqlite3.connect(":memory:", isolation_level=None)
    try:
        wal = read_wal(wal_of(path))
        data = image(path, wal)
        if not data:
            raise corrupt(directory, [f"{DATABASE} is empty"])
        connection.deserialize(data)
        version = check_format(directory, connection)
        contents = read_contents(connection)
        contents.format = version
    except sqlite3.Error as error:
        # The database is in memory, so any SQLite error comes from the data, not from the disk.
        raise corrupt(directory, [str(error)]) from error
    except OSError as error:
        raise explain(directory, error) from error
    finally:
        connection.close()
    if wal.problem:
        contents.problems.append(wal.problem)
    mark = read_mark(directory)
    if mark is not None and not wal_of(path).exists() and contents.ledger.sequence <= mark.copied:
        contents.problems.append(f"{wal_of(path).name} is missing, although the previous process wrote it")
    return contents
