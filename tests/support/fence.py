"""A resource that checks fencing tokens under a lock: it stores the highest token and rejects lower ones."""

import fcntl
import json
import os
import time
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import leaderlease


class FencedResource:
    """A file of accepted writes, shared by processes. The last line has the highest token.

    Args:
        path: The file. Each write is an ``Event`` line of kind ``write``.
        lease: The lease whose terms are the tokens.
    """

    def __init__(self, path: str | Path, lease: str) -> None:
        self._fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o644)
        self._lease = lease

    def write(self, lease: leaderlease.Lease) -> bool:
        """Write under the lease's term if the lease is still valid, and return whether the write was accepted."""
        if lease.remaining() <= 0:
            return False
        return self.put(lease.nonce, lease.term)

    def put(self, nonce: str, term: int) -> bool:
        """Accept a write unless a higher token was already seen."""
        fcntl.flock(self._fd, fcntl.LOCK_EX)
        try:
            if term < self._highest():
                return False
            at_ms = time.clock_gettime_ns(time.CLOCK_BOOTTIME) / 1e6
            fields = {"at_ms": at_ms, "kind": "write", "lease": self._lease, "nonce": nonce, "term": term}
            os.write(self._fd, (json.dumps(fields) + "\n").encode())
            return True
        finally:
            fcntl.flock(self._fd, fcntl.LOCK_UN)

    def _highest(self) -> int:
        """Return the highest token that was seen, and remove a write that SIGKILL has ended halfway."""
        end = os.fstat(self._fd).st_size
        complete, _, rest = os.pread(self._fd, 4096, max(0, end - 4096)).rpartition(b"\n")
        if rest:
            os.ftruncate(self._fd, end - len(rest))
        return int(json.loads(complete.rpartition(b"\n")[2])["term"]) if complete else 0
