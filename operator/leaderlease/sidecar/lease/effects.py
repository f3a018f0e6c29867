"""The effects of a step. The sidecar carries them out in order, and can be killed between any two."""

from enum import Enum

from msgspec import Struct

from leaderlease.sidecar.lease.state import Term


class Notice(Enum):
    """An event that the sidecar sends to its application. The value is its name in the event stream."""

    ELECTED = "elected"
    STOPPING = "stopping"
    STOPPED = "stopped"
    RELEASED = "released"
    LOST = "lost"


class SaveRecord(Struct, frozen=True):
    """Write the record with which the next process can resume the term."""


class MarkRecord(Struct, frozen=True):
    """Mark the record: the next process must not lead, and releases after ``work_ms``; infinity: only with proof."""

    work_ms: float


class EraseRecord(Struct, frozen=True):
    """Remove the record."""


class PublishState(Struct, frozen=True):
    """Show the new state in the API and in ``leader.json``. Also send ``notice``, if there is one."""

    notice: Notice | None = None


class ReleaseTerm(Struct, frozen=True):
    """Release the term. ``successor`` None: the sidecar may choose one."""

    term: Term
    successor: str | None


class StopRenewing(Struct, frozen=True):
    """Stop renewing the term, and do not release it."""

    term: Term


Effect = SaveRecord | MarkRecord | EraseRecord | PublishState | ReleaseTerm | StopRenewing
