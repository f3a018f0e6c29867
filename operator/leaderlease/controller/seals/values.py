"""What the steps of a migration know, what they request, and the answers that they get."""

from enum import Enum
from typing import Final

import msgspec

from leaderlease.controller.kube.endpoint_names import SealReason
from leaderlease.conventions.endpoint import UNSEALER
from leaderlease.paxos.lease import DURATION_DEFAULT_MS
from leaderlease.wire.session import Spec

DURATION_UNKNOWN_S: Final = 60
"""The duration that is assumed for a Lease that has a holder, but no positive ``leaseDurationSeconds``."""


class EndpointState(Enum):
    """The state of the pods whose endpoint serves the Lease. Terminating and completed pods do not count."""

    NONE = "none"
    NOT_RUNNING = "not running"
    """Every such pod is pending, or its program or its endpoint has exited."""
    RUNNING = "running"


class View(msgspec.Struct, frozen=True, kw_only=True):
    """What an operator's cache says about a LeaderLease. It may be stale.

    Attributes:
        name: The LeaderLease, as ``namespace/name``.
        replaces: Its Lease, as ``namespace/name``.
        wanted: The declaration that its spec asks for, closed.
        is_allowed: Whether it may seal the Lease (L24).
    """

    name: str
    replaces: str
    wanted: Spec
    endpoints: EndpointState
    is_allowed: bool = True
    is_deleted: bool = False
    has_finalizer: bool = False


class LeaseRecord(msgspec.Struct, frozen=True, kw_only=True):
    """A Lease, as the API server has returned it.

    Attributes:
        version: Its resourceVersion, or an empty string if it does not exist.
        asked_s: The ``leaseDurationSeconds`` of the program that holds it, if that is known.
        sealed_by: If it has the seal's label, the LeaderLease that its annotation names, which can be empty.
        mirrored_by: The LeaderLease that it mirrors, if any.
        quiet_s: For how long this operator has seen the same version.
    """

    version: str = ""
    holder: str = ""
    duration_s: int = DURATION_UNKNOWN_S
    asked_s: int | None = None
    sealed_by: str | None = None
    mirrored_by: str = ""
    quiet_s: float = 0.0

    @property
    def is_free(self) -> bool:
        """Whether the API server's own candidates could take the Lease now."""
        return not self.holder or self.quiet_s >= self.duration_s


class Declared(msgspec.Struct, frozen=True):
    """One generation of a declaration, which a majority has chosen.

    Attributes:
        spec: None if the lease is not declared.
        origin: The node and the era that reported the generation. Another era can use the same number again.
        needs_mark: Whether it lacks the mark of this cluster, and can get it.
    """

    spec: Spec | None
    generation: int
    origin: str
    needs_mark: bool = False


class StepFailed(msgspec.Struct, frozen=True):
    """The answer to a request that failed. Unless it was refused, it may still take effect.

    Attributes:
        is_outage: Whether the API server did not answer a read.
    """

    message: str
    is_refused: bool = False
    is_outage: bool = False


class Verdict(msgspec.Struct, frozen=True):
    """The reason and the message of the condition ``Sealed``."""

    reason: SealReason
    message: str


class ReadLease(msgspec.Struct, frozen=True):
    """Read the Lease from the API server. The answer is a ``LeaseRecord``."""


class ReadDeclaration(msgspec.Struct, frozen=True):
    """Read the declaration from a majority. The answer is ``Declared``."""


class ListPods(msgspec.Struct, frozen=True):
    """List the pods at the API server. The answer is whether one of them has the endpoint."""


class CheckPolicy(msgspec.Struct, frozen=True):
    """Try to give a sealed Lease a holder, in a dry run. The answer is whether the policy denies it.

    Attributes:
        is_exact: If False, an earlier denial may serve as the answer.
    """

    lease: LeaseRecord
    is_exact: bool = True


class SetFinalizer(msgspec.Struct, frozen=True):
    """Add the finalizer to the LeaderLease, or remove it."""

    is_wanted: bool


class WriteDeclaration(msgspec.Struct, frozen=True):
    """Write a declaration, if ``after`` is still the current one. The answer is ``Declared``."""

    spec: Spec
    after: Declared


class Seal(msgspec.Struct, frozen=True):
    """Seal the Lease, if it is still as in ``lease``. The answer is a ``LeaseRecord``."""

    lease: LeaseRecord


class Unseal(msgspec.Struct, frozen=True):
    """Remove the seal, if the Lease is still as in ``lease``."""

    lease: LeaseRecord


class Pause(msgspec.Struct, frozen=True):
    """Wait for the whole time."""

    seconds: float


class Win(msgspec.Struct, frozen=True):
    """Win the lease at the quorum, and release it. The answer is whether that happened before the runner gave up."""


class Rest(msgspec.Struct, frozen=True):
    """End the round. The next one begins after ``seconds``, or as soon as the view changes.

    Attributes:
        failure: The failure that has ended the round. The runner then chooses the time.
    """

    seconds: float = 0.0
    failure: StepFailed | None = None


Request = (
    ReadLease
    | ReadDeclaration
    | ListPods
    | CheckPolicy
    | SetFinalizer
    | WriteDeclaration
    | Seal
    | Unseal
    | Pause
    | Win
    | Rest
)
Answer = LeaseRecord | Declared | StepFailed | bool | None


def unsealing_spec(wanted: Spec) -> Spec:
    """Return the closed declaration under which the operator alone can win a lease, even one that is paused."""
    return Spec(wanted.duration_ms or DURATION_DEFAULT_MS, identities=(UNSEALER,), source=wanted.source)


def is_unsealing(declared: Spec | None) -> bool:
    """Return whether a declaration comes from :func:`unsealing_spec`."""
    return declared is not None and declared.identities == (UNSEALER,)
