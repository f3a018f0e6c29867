"""What can happen to a lease in a sidecar."""

from msgspec import Struct

from leaderlease.sidecar.lease.state import Term


class TermInherited(Struct, frozen=True, kw_only=True):
    """The sidecar has started, and found the record of a previous process.

    Attributes:
        work_ms: None if that process still led. Otherwise for how long the work may continue; infinity: until proof.
        horizon_ms: If it still led: no deadline that it published is further away than this.
        identity: Of this sidecar.
        is_listening: As last seen by that process, like ``is_locked``.
    """

    term: Term
    work_ms: float | None
    horizon_ms: float
    identity: str
    is_listening: bool
    is_locked: bool


class TermGranted(Struct, frozen=True):
    """The quorum has granted a term: a new one, or in the phase ``RESUMING`` one for the inherited nonce."""

    term: Term


class ResumeFailed(Struct, frozen=True):
    """The quorum has not confirmed the inherited term in time."""

    reason: str


class TermRenewed(Struct, frozen=True):
    """The validity of the term has been extended."""


class TermLost(Struct, frozen=True):
    """The client has given up the term."""

    reason: str


class StepDownRequested(Struct, frozen=True):
    """The application, an administrator, the operator or a node wants another holder."""

    successor: str
    reason: str


class HealthChanged(Struct, frozen=True):
    """The health check has a new verdict."""

    is_healthy: bool
    reason: str


class PortChecked(Struct, frozen=True):
    """The sidecar has looked for the application's listener."""

    is_open: bool


class LockChecked(Struct, frozen=True):
    """The sidecar has tried the file lock. If it was free, the sidecar holds it until the step's effects are done."""

    is_held: bool


class WorkEnded(Struct, frozen=True):
    """The application has called ``release``."""

    successor: str


class ProofConfirmed(Struct, frozen=True):
    """``leader.json`` was written late, and the application cannot have begun to work since the proof."""


class TerminationStarted(Struct, frozen=True):
    """The pod is being deleted, or the sidecar has received SIGTERM."""


class ExitStarted(Struct, frozen=True):
    """The sidecar is about to exit. ``has_ended``: so has the application."""

    has_ended: bool


class TimePassed(Struct, frozen=True):
    """Time has passed, or the effects of a proof are done."""


Event = (
    TermInherited
    | TermGranted
    | ResumeFailed
    | TermRenewed
    | TermLost
    | StepDownRequested
    | HealthChanged
    | PortChecked
    | LockChecked
    | WorkEnded
    | ProofConfirmed
    | TerminationStarted
    | ExitStarted
    | TimePassed
)
