"""The effects that the lease state machine returns.

The sidecar executes them in order, and may be killed between any two of them.
"""

from enum import Enum

from msgspec import Struct

from leaderlease.sidecar.lease.state import Term


class Notice(Enum):
    """An event that the sidecar sends to its application. Each enum value is the name used in the event stream."""

    ELECTED = "elected"
    STOPPING = "stopping"
    STOPPED = "stopped"
    RELEASED = "released"
    LOST = "lost"


class SaveRecord(Struct, frozen=True):
    """Save the lease's record to disk, so that a restarted sidecar can resume the term."""


class MarkReleased(Struct, frozen=True):
    """Mark the saved record so that a restarted sidecar releases the lease after ``work_ms`` instead of resuming it.

    If ``work_ms`` is infinite, the lease is released only once the application is known to have stopped its work.
    """

    work_ms: float


class EraseRecord(Struct, frozen=True):
    """Remove the lease's saved record from the state directory."""


class PublishState(Struct, frozen=True):
    """Publish the new lease state through the API and ``leader.json``. If ``notice`` is set, also send that event."""

    notice: Notice | None = None


class ReleaseTerm(Struct, frozen=True):
    """Release the lease. If ``successor`` is None, the sidecar may choose a successor itself."""

    term: Term
    successor: str | None


class StopRenewing(Struct, frozen=True):
    """Stop renewing the lease, so that it expires unless it is released first."""

    term: Term


Effect = SaveRecord | MarkReleased | EraseRecord | PublishState | ReleaseTerm | StopRenewing
