"""Recognises a holder that is an outer ``leaderlease run``: one whose command started this process.

Rule 1: the holder's nonce decides. Names, terms and identities repeat at other quorums; a nonce does not.
Rule 2: CMD gets only a mark, which is a hash of the nonce. Environments end up in logs, and a nonce releases its lease.
Rule 3: the result leads to a warning, never to a refusal: the outer command may end without waiting for this process.
"""

import contextlib
import os
import socket
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from leaderlease.paxos.lease import Holder
from leaderlease.run import processes
from leaderlease.wire.session import lease_mark

VARIABLE: Final = "LEASE_MARKS"
"""For CMD: the marks of all wrappers around it, separated by blanks."""
MARKS_MAX: Final = 64
"""Maximum number of marks in the variable. The outermost ones are dropped."""
ANCESTORS_MAX: Final = 256
"""Maximum number of ancestors that are looked at."""


def default_identity(pid: int) -> str:
    """Return the identity of a wrapper outside a pod that has no ``--identity``."""
    return f"{socket.gethostname()}-{pid}"


def _mark(nonce: str) -> str:
    return f"{lease_mark(nonce):016x}"


def marks_with(nonce: str) -> str:
    """Return the value of the variable for a command that runs under this nonce."""
    return " ".join([*os.environ.get(VARIABLE, "").split(), _mark(nonce)][-MARKS_MAX:])


@dataclass(frozen=True, slots=True)
class OuterRuns:
    """The wrappers around this process.

    Attributes:
        marks: From the variable of this process, and from that of its ancestors: ``sudo`` and ``env -i`` clear it.
        identities: The default identities of ancestors that are wrappers, in case no process has kept the variable.
    """

    marks: frozenset[str] = frozenset()
    identities: frozenset[str] = frozenset()

    def __bool__(self) -> bool:
        return bool(self.marks or self.identities)

    def include(self, holder: Holder | None) -> bool:
        """Return whether a holder is one of them."""
        return holder is not None and (_mark(holder.nonce) in self.marks or holder.name in self.identities)


def find_outer_runs() -> OuterRuns:
    """Return the wrappers around this process, as far as this user can see them."""
    marks = set(os.environ.get(VARIABLE, "").split())
    identities = set()
    for pid, name, parent in _ancestors():
        if name == processes.WATCHDOG_NAME:
            identities.add(default_identity(parent))
        with contextlib.suppress(OSError):
            for entry in (processes.PROC / f"{pid}/environ").read_text(errors="replace").split("\0"):
                if entry.startswith(f"{VARIABLE}="):
                    marks.update(entry.partition("=")[2].split())
    return OuterRuns(frozenset(marks), frozenset(identities))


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
