"""The effects of a step. The sidecar carries them out in order, and can be killed between any two."""

from msgspec import Struct

from leaderlease.sidecar.lease.state import Term


class Save(Struct, frozen=True):
    """Write the record with which the next process can resume the term."""


class Mark(Struct, frozen=True):
    """Mark the record: the next process must not lead, and releases after ``work_ms``; infinity: only with proof."""

    work_ms: float


class Erase(Struct, frozen=True):
    """Remove the record."""


class Announce(Struct, frozen=True):
    """Show the new state in the API and in ``leader.json``. Unless ``kind`` is empty, also send that event."""

    kind: str = ""


class Release(Struct, frozen=True):
    """Release the term. ``successor`` None: the sidecar may choose one."""

    term: Term
    successor: str | None


class LetExpire(Struct, frozen=True):
    """Stop renewing the term, and do not release it."""

    term: Term


Effect = Save | Mark | Erase | Announce | Release | LetExpire
