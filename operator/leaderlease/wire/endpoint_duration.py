"""The duration that a lease needs for a program behind a Lease endpoint (L12). The endpoint and the operator agree."""

from leaderlease.parsing.bounds import DURATION_MAX_MS
from leaderlease.parsing.endpoint import ANSWER_MAX_MS
from leaderlease.paxos.lease import validity_ms


def outlasts_program(duration_ms: int, asked_s: int, rho_ppm: int) -> bool:
    """Return whether a lease of this duration is long enough for this ``leaseDurationSeconds``."""
    # A client counts from the answer, and the validity counts from before the renewal.
    return validity_ms(duration_ms, rho_ppm) >= asked_s * 1_000 + ANSWER_MAX_MS


def least_duration_s(asked_s: int, rho_ppm: int) -> int | None:
    """Return the least whole seconds that a lease needs for this ``leaseDurationSeconds``, or None if none do."""
    candidates = range(asked_s, DURATION_MAX_MS // 1_000 + 1)
    return next((seconds for seconds in candidates if outlasts_program(seconds * 1_000, asked_s, rho_ppm)), None)
