"""The state of the endpoint's election, and what a step may know besides."""

from enum import Enum

import msgspec


class ClaimPhase(Enum):
    """The four states of the election."""

    FREE = "free"
    CLAIMING = "claiming"
    CLAIMED = "claimed"
    CLOSING = "closing"


class Stage(Enum):
    """What a claim waits for while the phase is ``CLAIMING``."""

    DECLARATION = "the declaration, before the grant"
    GRANT = "the grant"
    RECHECK = "the declaration, after the grant"
    RESUME = "the term of the previous process"


class Claim(msgspec.Struct, frozen=True, kw_only=True):
    """One client's hold on the lease, or its attempt to get one.

    Attributes:
        claimant: The client's ``holderIdentity`` (L1).
        asked_s: The ``leaseDurationSeconds`` of its latest accepted write, or else of its claim.
        term: The granted term, or 0 before the grant.
        granted_ms: The granted duration.
        acquired_unix_ms: When the lease was granted or resumed.
        renewed_unix_ms: When the claimant's latest write was accepted, or else ``acquired_unix_ms`` (L9).
        heard_ms: When the claimant last wrote, even if that write was refused (L6).
        is_inherited: Whether the claim is that of the previous process, and the claimant has not written since.
    """

    claimant: str
    asked_s: int
    term: int = 0
    granted_ms: int = 0
    acquired_unix_ms: float = 0.0
    renewed_unix_ms: float = 0.0
    heard_ms: float = 0.0
    is_inherited: bool = False


class Pending(msgspec.Struct, frozen=True, kw_only=True):
    """A write that waits for the quorum. It is refused at ``until_ms`` (L11)."""

    request: int
    asked_s: int
    until_ms: float


class State(msgspec.Struct, frozen=True, kw_only=True):
    """The state of the election.

    Attributes:
        claim: None exactly if the phase is ``FREE``.
        attempt: The number of the latest claim. Results of earlier attempts are ignored.
        release_ms: When a closing lease is released.
        is_end_assumed: Whether the lease is closing because the endpoint exits, although the client has not released.
        is_exiting: Whether the endpoint exits, and so begins no further claim.
    """

    phase: ClaimPhase = ClaimPhase.FREE
    claim: Claim | None = None
    stage: Stage | None = None
    attempt: int = 0
    pending: tuple[Pending, ...] = ()
    release_ms: float = 0.0
    is_end_assumed: bool = False
    is_exiting: bool = False


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """The settings that the election depends on.

    Attributes:
        lease: The lease at the quorum.
        serve_as: The Kubernetes Lease that the program uses.
        identity: The holder's name at the quorum.
        is_sealed: Whether a claim requires an open declaration (L21).
        rho_ppm: The largest rate error of this machine's clock.
    """

    lease: str
    serve_as: str
    identity: str
    is_sealed: bool
    grace_ms: float
    rho_ppm: int


class Context(msgspec.Struct, frozen=True, kw_only=True):
    """What is known at the time of one step.

    Attributes:
        unix_ms: The wall clock. It can jump, so it is only shown to clients, and decides nothing.
        remaining_ms: The validity of the granted lease, or 0.
        trouble: Why the quorum last failed to answer, or empty.
    """

    settings: Settings
    now_ms: float
    unix_ms: float
    remaining_ms: float = 0.0
    trouble: str = ""
