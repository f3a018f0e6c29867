"""Checks a write and a declaration before the lease is claimed or renewed (L12, L21)."""

from typing import Final

from leaderlease.base.bounds import DURATION_MAX_MS
from leaderlease.base.parsing.times import format_duration
from leaderlease.base.parsing.values import shown
from leaderlease.conventions.endpoint import ANSWER_MAX_MS, Code, least_duration_s, outlasts_program
from leaderlease.endpoint.election.state import Settings
from leaderlease.endpoint.messages import Refusal
from leaderlease.errors import CauseCode
from leaderlease.paxos.lease import validity_ms
from leaderlease.wire.spec import Spec

FOREIGN_PREFIX: Final = "leaderlease/"
"""Begins the ``holderIdentity`` of every holder but the claimant, so that no client mistakes one for itself (L9)."""
CLAIMANT_CHARS_MAX: Final = 512
"""The longest ``holderIdentity``. The saved claim must fit into one record of the state directory."""
_WITHOUT_OPERATOR: Final = "outside Kubernetes, start the endpoint without --sealed"


def check_claimant(claimant: str) -> Refusal | None:
    """Return why no lease can be claimed under this ``holderIdentity``, or None."""
    if claimant.startswith(FOREIGN_PREFIX):
        allowed = f"must not begin with {FOREIGN_PREFIX!r}, which marks the holders in other pods"
    elif len(claimant) > CLAIMANT_CHARS_MAX:
        allowed = f"must be at most {CLAIMANT_CHARS_MAX} characters long"
    else:
        return None
    return Refusal(
        Code.INVALID_IDENTITY,
        f"spec.holderIdentity: invalid value {shown(claimant)}: {allowed}; give the program another identity",
    )


def check_asked(asked_s: int | None, rho_ppm: int) -> Refusal | None:
    """Return why no declaration can satisfy this ``leaseDurationSeconds``, or None."""
    if asked_s is not None and asked_s > 0 and least_duration_s(asked_s, rho_ppm) is not None:
        return None
    most_s = int(validity_ms(DURATION_MAX_MS, rho_ppm) - ANSWER_MAX_MS) // 1_000
    problem = "a value is required" if asked_s is None else f"invalid value {asked_s}"
    return Refusal(
        Code.INVALID_DURATION,
        f"spec.leaseDurationSeconds: {problem}: must be from 1 to {most_s}; change the program's lease duration",
    )


def check_duration(duration_ms: int | None, asked_s: int, settings: Settings) -> Refusal | None:
    """Return why a lease of this duration does not outlast the client's belief, or None."""
    if duration_ms is not None and outlasts_program(duration_ms, asked_s, settings.rho_ppm):
        return None
    least_s = least_duration_s(asked_s, settings.rho_ppm)
    remedy = f"set the duration of {settings.lease} to at least {least_s}s"
    if duration_ms is None:
        return Refusal(
            Code.PERMANENT_LOCK,
            f"{settings.lease} is a permanent lock (duration 'never'), but the program needs a lease that expires "
            f"(leaseDurationSeconds {asked_s}); {remedy}",
            least_duration_s=least_s or 0,
        )
    return Refusal(
        Code.DURATION_TOO_SHORT,
        f"the duration of {settings.lease} is {format_duration(duration_ms)}, which is too short for the program's "
        f"leaseDurationSeconds of {asked_s}; {remedy}",
        least_duration_s=least_s or 0,
    )


def check_open(spec: Spec | None, settings: Settings) -> Refusal | None:
    """Return why the API server may still elect a leader for the served Lease, or None (L21)."""
    lease, serve_as = settings.lease, settings.serve_as
    if not settings.is_sealed or (spec is not None and spec.replaces == serve_as):
        return None
    if spec is None:
        remedy = f"create that LeaderLease with spec.replaces: {serve_as}"
        return Refusal(Code.NOT_OPEN, f"{lease} is not declared; {remedy}; {_WITHOUT_OPERATOR}", CauseCode.NOT_DECLARED)
    if spec.replaces:
        return Refusal(
            Code.OPEN_FOR_OTHER_LEASE,
            f"{lease} replaces the Lease {spec.replaces}, but this endpoint serves {serve_as}; make the pod's "
            "annotation leaderlease.dev/lease-endpoint equal to spec.replaces",
        )
    return Refusal(
        Code.NOT_OPEN,
        f"the quorum does not elect for the Lease {serve_as} until the operator has sealed it; the LeaderLease {lease} "
        f"needs spec.replaces: {serve_as}, and its condition Sealed says what the operator waits for; "
        f"{_WITHOUT_OPERATOR}",
    )
