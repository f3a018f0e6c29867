"""Finds out which files are in memory, as those of an injected sidecar are. They need no thread.

No disk or server stands behind such a file, and the handover to a thread costs more than the write.
"""

import os
from collections.abc import Hashable
from pathlib import Path
from typing import Final

from leaderlease.base.atomic_write import temporary_of
from leaderlease.base.background.worker import Job, Worker

MOUNTS: Final = Path("/proc/self/mountinfo")


def is_in_memory(path: Path) -> bool:
    """Return whether a file or directory is on a tmpfs. Return False if that is unknown."""
    try:
        device = path.stat().st_dev
        mounts = MOUNTS.read_bytes().splitlines()
    except OSError:
        return False
    number = b"%d:%d" % (os.major(device), os.minor(device))
    return any(line.split()[2:3] == [number] and b" - tmpfs " in line for line in mounts)


class FileWriter(Worker):
    """A worker for the files of one directory. The key of a job is the file that it writes atomically, or removes."""

    def __init__(self, name: str, directory: Path | None) -> None:
        super().__init__(name)
        self._is_in_memory = directory is not None and is_in_memory(directory)

    def submit(self, job: Job, key: Hashable = None) -> None:
        """Run a job at once if it cannot hang and would overtake no other. Otherwise queue it."""
        # Even in memory, a temporary file that another process has made can block its writer, as a named pipe does.
        if self._is_in_memory and isinstance(key, Path) and not self.backlog and not os.path.lexists(temporary_of(key)):
            job()
        else:
            super().submit(job, key)
