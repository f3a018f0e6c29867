"""A file that blocks its next writer in the kernel, as a frozen disk would, until the test unblocks it."""

import fcntl
import os
import signal
from pathlib import Path

from support.waiting import until


class HangingFile:
    """Creates a file with a kernel file lease on it. The kernel breaks that lease after a writer has waited 45 s."""

    def __init__(self, path: Path, *, also_readers: bool = False) -> None:
        draft = path.with_name("draft")
        self._handle = os.open(draft, os.O_RDONLY | os.O_CREAT | os.O_CLOEXEC, 0o644)
        # By default, the kernel announces a writer with SIGIO, which would terminate this process.
        fcntl.fcntl(self._handle, fcntl.F_SETSIG, signal.SIGURG)
        fcntl.fcntl(self._handle, fcntl.F_SETLEASE, fcntl.F_WRLCK if also_readers else fcntl.F_RDLCK)

        def is_placed() -> bool:
            try:
                path.hardlink_to(draft)
            except FileExistsError:
                return False
            return True

        until("no write is under way", is_placed)
        draft.unlink()

    def until_hanging(self) -> None:
        """Wait until a process hangs in ``open``."""
        until("a writer hangs", lambda: fcntl.fcntl(self._handle, fcntl.F_GETLEASE) == fcntl.F_UNLCK)

    def close(self) -> None:
        """Unblock the process that is waiting to write the file."""
        if self._handle >= 0:
            os.close(self._handle)
            self._handle = -1
