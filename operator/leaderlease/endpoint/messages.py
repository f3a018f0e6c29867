"""The values that the endpoint's HTTP API and its election exchange."""

from typing import Final, Protocol

import msgspec

from leaderlease.conventions.endpoint import Code

STATUS: Final = {
    Code.HELD_ELSEWHERE: 409,
    Code.BUSY: 409,
    Code.OTHER_CLAIMANT: 409,
    Code.NO_HOLDER: 409,
    Code.OUTDATED_VERSION: 409,
    Code.ALREADY_EXISTS: 409,
    Code.NO_MAJORITY: 409,
    Code.INTERNAL_ERROR: 409,
    Code.NODE_REFUSED: 403,
    Code.NOT_OPEN: 403,
    Code.OPEN_FOR_OTHER_LEASE: 403,
    Code.FOREIGN_ORIGIN: 403,
    Code.PERMANENT_LOCK: 422,
    Code.DURATION_TOO_SHORT: 422,
    Code.INVALID_DURATION: 422,
    Code.INVALID_IDENTITY: 422,
    Code.MALFORMED: 400,
    Code.DRY_RUN: 400,
    Code.UNKNOWN_PATH: 404,
    Code.METHOD_NOT_ALLOWED: 405,
    Code.TOO_LARGE: 413,
    Code.UNSUPPORTED_MEDIA_TYPE: 415,
}
"""The HTTP status of each refusal. None is 429 or 5xx: clients retry those, and believe for longer (L11)."""


class Write(msgspec.Struct, frozen=True, kw_only=True):
    """What the election reads from a PUT or PATCH (L13).

    Attributes:
        holder: ``holderIdentity``. Empty if it is empty or null, or if a PUT omits it. None if a PATCH omits it.
        duration_s: ``leaseDurationSeconds``. 0 if it is null, and None if it is omitted.
        version: ``resourceVersion``, or empty if there is none.
    """

    holder: str | None
    duration_s: int | None = None
    version: str = ""


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """The Lease as a client sees it (L9).

    Attributes:
        holder: If it is empty, the Lease is vacant, and both of its times are in the year 2000.
        term: The term, or 0 if it is unknown (L10).
        acquired_unix_ms: ``acquireTime``. None stands for the time of the answer.
        renewed_unix_ms: ``renewTime``. None stands for the time of the answer.
    """

    holder: str
    duration_s: int
    term: int
    acquired_unix_ms: float | None = None
    renewed_unix_ms: float | None = None


class Refusal(msgspec.Struct, frozen=True):
    """The answer to a request that is not accepted.

    Attributes:
        cause: A ``CauseCode``, if one applies.
        field: That of ``LeaseRefused``.
        least_duration_s: The shortest duration of the lease that suits the program, if the present one does not.
    """

    code: Code
    message: str
    cause: str = ""
    field: str = ""
    least_duration_s: int = 0


class ElectionStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The state of the election, for people and for metrics.

    Attributes:
        phase: ``free``, ``claiming``, ``claimed`` or ``closing``.
        claimant: The ``holderIdentity`` that has claimed the lease, or is claiming it.
        term: The term that this endpoint holds, or else the last one that it has read.
        leader: The holder's name at the quorum, when it was last read. Empty if there is none, or it is unknown.
        remaining_ms: The validity of the lease that this endpoint holds, or 0.
        trouble: Why the quorum does not answer, or empty.
        cause: The ``CauseCode`` for ``trouble``.
        elected: How often a claim was granted.
        lost: How often a claimed lease was lost.
        is_connected: Whether the endpoint has a session with a node.
    """

    phase: str
    claimant: str = ""
    term: int = 0
    leader: str = ""
    remaining_ms: int = 0
    trouble: str = ""
    cause: str = ""
    elected: int = 0
    lost: int = 0
    is_connected: bool = False


class Election(Protocol):
    """The election behind the Lease. Each call ends within ``ANSWER_MAX_MS``, and raises nothing."""

    async def read(self) -> Record:
        """Answer a GET."""

    async def write(self, write: Write) -> Record | Refusal:
        """Answer a PUT or PATCH."""

    def status(self) -> ElectionStatus:
        """Return the present state."""
