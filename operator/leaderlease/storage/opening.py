"""A mark beside the database: it names the last process that used a data directory, until that process closes it.

Rule 1: the mark is durable before a boot writes anything, and is removed when all writes are in the database. So if the
        mark exists, the log must exist too: without its log, the database has forgotten promises (R9).
Rule 2: another SQLite program that opens the database after a crash checkpoints the log and removes it. So the mark
        holds the number of the last checkpointed batch, and at least one batch follows that one. The log was lost only
        if the database has no later batch.
Rule 3: the mark holds the boot ID of the kernel that uses the directory. With the same ID, the directory lock proves
        that the last process has ended. With another ID, that process may still run on a machine that lost the volume.
        The next process then waits (``proof``). It writes its own ID only afterwards, because it may die while it
        waits.
Rule 4: the database holds the timeout of that process. A process that waits leaves it unchanged for the same reason,
        and stores its own before it answers anybody. A timeout without a mark counts as that of an unknown kernel.

Older versions ignore this file, and their batches have higher numbers.
"""

import os
from pathlib import Path
from typing import Final

import msgspec

from leaderlease.storage.proof import heir_wait_s

NAME: Final = "leaderlease.open"
MARK_BYTES: Final = 256
"""The mark has a fixed size and takes one write, so an update is atomic."""
_BOOT_ID: Final = Path("/proc/sys/kernel/random/boot_id")


class Mark(msgspec.Struct, frozen=True):
    """The content of the mark file.

    Attributes:
        copied: Number of the last batch that the database certainly holds without its log.
        kernel: Boot ID of the kernel under which the directory may still be in use.
    """

    copied: int
    kernel: str


UNKNOWN: Final = Mark(1 << 62, "")
"""Represents a damaged mark: an unknown process has used the directory."""


def kernel() -> str:
    """Return the identity of this boot of this machine's kernel."""
    try:
        return _BOOT_ID.read_text().strip()
    except OSError:
        # Not Linux. The name of the machine at least shows that the volume has moved.
        return os.uname().nodename


def read_mark(directory: Path) -> Mark | None:
    """Return the mark of the process that has the directory or did not close it; None after a clean shutdown."""
    try:
        return msgspec.json.decode((directory / NAME).read_bytes(), type=Mark)
    except FileNotFoundError:
        return None
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return UNKNOWN


class Hold:
    """This process's use of a directory, which begins before its first write (rule 1).

    Args:
        directory: Locked by this process.
        copied: Number of the last batch in the database.
        stored_s: The timeout in the database, if it has one.

    Attributes:
        wait_s: How long this process must not answer anybody (rule 3).

    Raises:
        OSError: The disk fails.
    """

    def __init__(self, directory: Path, copied: int, stored_s: float | None) -> None:
        self._directory = directory
        last = read_mark(directory)
        own = kernel()
        if last is None and stored_s is not None:
            last = UNKNOWN
        self.wait_s = heir_wait_s(stored_s) if last is not None and last.kernel != own else 0.0
        self._mark = Mark(copied, last.kernel if last is not None else own)
        scratch = directory / f"{NAME}.new"
        self._write(scratch, self._mark)
        scratch.rename(directory / NAME)
        # This also syncs the directory entry of the log, which not every SQLite build does.
        sync_directory(directory)

    def copied(self, number: int) -> None:
        """Note that the log was copied into the database up to this batch; another one must follow (rule 2)."""
        self._change(copied=number)

    def settle(self) -> None:
        """Note that ``wait_s`` has passed."""
        if self.wait_s:
            self._change(kernel=kernel())
            self.wait_s = 0.0

    def release(self) -> None:
        """Remove the mark: all writes are in the database, and ``wait_s`` has passed."""
        (self._directory / NAME).unlink(missing_ok=True)
        sync_directory(self._directory)

    def _change(self, **fields: int | str) -> None:
        self._mark = msgspec.structs.replace(self._mark, **fields)
        self._write(self._directory / NAME, self._mark)

    def _write(self, path: Path, mark: Mark) -> None:
        fd = os.open(path, os.O_WRONLY | os.O_CREAT, 0o600)
        try:
            os.pwrite(fd, msgspec.json.encode(mark).ljust(MARK_BYTES), 0)
            os.fsync(fd)
        finally:
            os.close(fd)


def sync_directory(path: Path) -> None:
    """Make the names in a directory durable."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)
