"""Maintains the marker file that shows a data directory is in use. The file is removed on a clean shutdown.

- The marker is synced before the process writes any data, and is removed once all writes have been checkpointed. If the
  marker exists, the write-ahead log must also exist. Otherwise the database has lost promises (R9).
- Another SQLite program that opens the database after a crash checkpoints and removes the log. To detect this case, the
  marker stores the last checkpointed batch number, and at least one more batch is always written. The log is considered
  lost only if the database contains no later batch.
- The marker stores the kernel's boot ID. If the ID is unchanged, acquiring the directory lock proves that the previous
  process has exited. If it differs, that process may still be running on another machine, so the new process waits (see
  ``ownership``). The new process stores its own ID only after the wait, in case it crashes while waiting.
- The database stores the previous process's disk timeout. For the same reason, the new process replaces the timeout
  only after the wait, and before it responds to any request. A timeout without a marker is treated as coming from an
  unknown machine.

Older releases ignore the marker file, and any batches that they write have higher numbers.
"""

import os
from pathlib import Path
from typing import Final

import msgspec

from leaderlease.node.storage.ownership import takeover_wait_s

NAME: Final = "leaderlease.open"
MARKER_BYTES: Final = 256
"""The fixed size of the marker file, which allows it to be updated atomically with a single write."""
_BOOT_ID: Final = Path("/proc/sys/kernel/random/boot_id")


class OpenMarker(msgspec.Struct, frozen=True):
    """The contents of the marker file that shows a data directory is in use.

    Attributes:
        copied: The number of the last batch known to have been checkpointed into the database.
        kernel: The kernel boot ID of the machine that may still be using the directory.
    """

    copied: int
    kernel: str


UNKNOWN: Final = OpenMarker(1 << 62, "")
"""Placeholder for a corrupt marker file, indicating that an unknown process has used the directory."""


def kernel() -> str:
    """Return the kernel's boot ID, or the host name if no boot ID is available."""
    try:
        return _BOOT_ID.read_text().strip()
    except OSError:
        # Not Linux. The name of the machine at least shows that the volume has moved.
        return os.uname().nodename


def read_marker(directory: Path) -> OpenMarker | None:
    """Read the directory's in-use marker file. Return None if it does not exist, as after a clean shutdown."""
    try:
        return msgspec.json.decode((directory / NAME).read_bytes(), type=OpenMarker)
    except FileNotFoundError:
        return None
    except msgspec.MsgspecError, UnicodeDecodeError:
        return UNKNOWN


class InUseMarker:
    """Marks a data directory as in use by this process. Must be created before the first write.

    Args:
        directory: The data directory, which this process must have locked.
        copied: The number of the last batch in the database.
        stored_s: The disk timeout that the previous process stored, if any.

    Attributes:
        wait_s: How long this process must wait before responding to any request.

    Raises:
        OSError: A disk error occurred.
    """

    def __init__(self, directory: Path, copied: int, stored_s: float | None) -> None:
        self._directory = directory
        last = read_marker(directory)
        own = kernel()
        if last is None and stored_s is not None:
            last = UNKNOWN
        self.wait_s = takeover_wait_s(stored_s) if last is not None and last.kernel != own else 0.0
        self._marker = OpenMarker(copied, last.kernel if last is not None else own)
        scratch = directory / f"{NAME}.new"
        self._write(scratch, self._marker)
        scratch.rename(directory / NAME)
        # This also syncs the directory entry of the log, which not every SQLite build does.
        sync_directory(directory)

    def copied(self, number: int) -> None:
        """Record that the log was checkpointed up to batch ``number``. Another batch must be written next."""
        self._change(copied=number)

    def settle(self) -> None:
        """Write this kernel's boot ID to the marker file, once the wait for the disk's previous owner is over."""
        if self.wait_s:
            self._change(kernel=kernel())
            self.wait_s = 0.0

    def release(self) -> None:
        """Remove the marker file. Call this only after all writes are checkpointed and ``wait_s`` has elapsed."""
        (self._directory / NAME).unlink(missing_ok=True)
        sync_directory(self._directory)

    def _change(self, **fields: int | str) -> None:
        self._marker = msgspec.structs.replace(self._marker, **fields)
        self._write(self._directory / NAME, self._marker)

    def _write(self, path: Path, marker: OpenMarker) -> None:
        fd = os.open(path, os.O_WRONLY | os.O_CREAT, 0o600)
        try:
            os.pwrite(fd, msgspec.json.encode(marker).ljust(MARKER_BYTES), 0)
            os.fsync(fd)
        finally:
            os.close(fd)


def sync_directory(path: Path) -> None:
    """Fsync a directory, to make its entries durable."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)
