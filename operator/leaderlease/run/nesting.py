"""Detects whether a lease is held by an enclosing ``leaderlease run`` whose command started this process.

- The holder is identified by its nonce. Unlike names, terms and identities, a nonce is unique across quorums.
- CMD receives only a hash of the nonce. Environment variables often end up in logs, and the nonce itself could be used
  to release the lease.
- A descendant of the holder can never get the lease, because it is killed before the release. A process that has only
  inherited the variable, such as a job of ``at``, can get it once the outer command has ended.
"""

import contextlib
import os
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from leaderlease.client.identity import process_identity
from leaderlease.paxos.lease import Holder
from leaderlease.run import processes
from leaderlease.wire.session import nonce_hash

VARIABLE: Final = "LEASE_MARKS"
"""The environment variable that gives CMD the nonce hashes of all enclosing wrappers, separated by spaces."""
HASHES_MAX: Final = 64
"""Maximum number of nonce hashes in ``LEASE_MARKS``. The hashes of the outermost wrappers are dropped first."""
ANCESTORS_MAX: Final = 256
"""Maximum number of ancestor processes to inspect."""


def _hash(nonce: str) -> str:
    return f"{nonce_hash(nonce):016x}"


def hashes_with(nonce: str) -> str:
    """Return the inherited value of ``LEASE_MARKS`` with the hash of ``nonce`` appended."""
    return " ".join([*os.environ.get(VARIABLE, "").split(), _hash(nonce)][-HASHES_MAX:])


@dataclass(frozen=True, slots=True)
class OuterRuns:
    """The ``leaderlease run`` wrappers that enclose this process.

    Attributes:
        hashes: The nonce hashes in ``LEASE_MARKS``. The environments of ancestor processes are also read, because
            ``sudo`` and ``env -i`` clear the variable.
        identities: The default identities of the enclosing wrappers, as a fallback if no process has preserved
            ``LEASE_MARKS``.
        is_descendant: Whether a watchdog is among the ancestors of this process.
    """

    hashes: frozenset[str] = frozenset()
    identities: frozenset[str] = frozenset()
    is_descendant: bool = False

    def __bool__(self) -> bool:
        return bool(self.hashes or self.identities)

    def include(self, holder: Holder | None) -> bool:
        """Return whether the lease holder is a ``leaderlease run`` process that encloses this process."""
        return holder is not None and (_hash(holder.nonce) in self.hashes or holder.name in self.identities)


def find_outer_runs() -> OuterRuns:
    """Return the enclosing ``leaderlease run`` processes that the current user has permission to inspect."""
    hashes = set(os.environ.get(VARIABLE, "").split())
    identities = set()
    for pid, name, parent in _ancestors():
        if name == processes.WATCHDOG_NAME:
            identities.add(process_identity(parent))
        with contextlib.suppress(OSError):
            for entry in (processes.PROC / f"{pid}/environ").read_text(errors="replace").split("\0"):
                if entry.startswith(f"{VARIABLE}="):
                    hashes.update(entry.partition("=")[2].split())
    # A holder at another quorum can have the same identity, so identities count only if a hash is missing.
    fallback = identities if len(hashes) < len(identities) else set()
    return OuterRuns(frozenset(hashes), frozenset(fallback), is_descendant=bool(identities))


def _ancestors() -> Iterator[tuple[int, str, int]]:
    """Yield the PID, the name and the parent's PID of each ancestor."""
    pid = os.getppid()
    for _ in range(ANCESTORS_MAX):
        try:
            name, parent = processes.name_and_parent(pid)
        except OSError:
            return
        yield pid, name, parent
        pid = parent
