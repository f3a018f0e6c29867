"""Data types for lease holders and lease values, and the lease timing rules (protocol, section 4).

- Holders are compared by nonce, never by name (H19).
- Acceptors agree on the exact bytes of a value, which include the lease duration (H20).
- A holder rounds its remaining time down and stops early. An acceptor rounds up and waits for the full duration.
"""

import hashlib
from functools import lru_cache
from typing import Final

import msgspec

from leaderlease.base.bounds import DURATION_MAX_MS as DURATION_MAX_MS
from leaderlease.base.bounds import DURATION_MIN_MS as DURATION_MIN_MS
from leaderlease.base.bounds import NONCE_HEX as NONCE_HEX
from leaderlease.base.bounds import PRIORITY_MAX as PRIORITY_MAX
from leaderlease.base.bounds import TERM_MAX as TERM_MAX
from leaderlease.base.parsing.times import format_duration, format_range
from leaderlease.base.parsing.values import refuse
from leaderlease.errors import ConfigError

DURATION_DEFAULT_MS: Final = 3_000
LOCK_DELAY_MAX_MS: Final = 3_600_000
RHO_PPM_DEFAULT: Final = 500
"""Bound on the rate error of CLOCK_MONOTONIC_RAW, in parts per million."""
RHO_PPM_WITHOUT_RAW_CLOCK: Final = 100_000
"""The bound without CLOCK_MONOTONIC_RAW and CLOCK_BOOTTIME, because chrony may slew the monotonic clock by 10 %."""
MARGIN_MIN_MS: Final = 20
MARGIN_SHARE: Final = 50
"""The margin is one part in fifty, 2 %, of the duration, and at least ``MARGIN_MIN_MS``."""
DIGESTS_KEPT: Final = 512
"""Size of the digest cache. A proposing node needs a value's digest up to four times within milliseconds."""


class Holder(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The identity of a holder or candidate.

    Attributes:
        name: The holder's identity, which need not be unique.
        pod_uid: The Kubernetes pod UID, or an empty string.
        nonce: 32 random hexadecimal digits that the candidate has chosen. Holders are compared only by nonce.
    """

    name: str
    pod_uid: str
    nonce: str


class Value(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The value stored in a Paxos register.

    Attributes:
        term: The grant number, starting at 1, which is the fencing token. For a non-lease register, the generation.
        holder: The lease holder, or None for a vacant lease or a non-lease register.
        duration_ms: How long after the last renewal the lease expires, or None for a permanent lock.
        lock_delay_ms: Additional time for which acceptors reject new holders after the lease expires.
        acquired_at_ms: The granting node's wall-clock time. Used only for display.
        body: The content of a non-lease register.
    """

    term: int
    holder: Holder | None = None
    duration_ms: int | None = DURATION_DEFAULT_MS
    lock_delay_ms: int = 0
    acquired_at_ms: int = 0
    body: bytes = b""

    @property
    def nonce(self) -> str:
        """The holder's nonce, or an empty string if there is no holder."""
        return self.holder.nonce if self.holder is not None else ""

    @property
    def is_permanent(self) -> bool:
        """Return whether this value is a held permanent lock."""
        return self.holder is not None and self.duration_ms is None


_encode = msgspec.msgpack.Encoder().encode


@lru_cache(maxsize=DIGESTS_KEPT)
def digest(value: Value) -> bytes:
    """Return an 8-byte hash of the value, used to detect different values under the same ballot (R3)."""
    return hashlib.blake2b(_encode(value), digest_size=8).digest()


def check_value(value: Value) -> None:
    """Validate a value before an acceptor stores it (H20).

    Raises:
        ConfigError: The term, duration or lock delay is out of range, or the nonce has the wrong length.
    """
    if not 0 <= value.term <= TERM_MAX:
        refuse("term", value.term, "from 0 to 2^53 - 1")
    if value.duration_ms is not None and not DURATION_MIN_MS <= value.duration_ms <= DURATION_MAX_MS:
        allowed = format_range(DURATION_MIN_MS, DURATION_MAX_MS)
        raise ConfigError(f"duration: invalid value {value.duration_ms}ms: must be from {allowed}")
    if not 0 <= value.lock_delay_ms <= LOCK_DELAY_MAX_MS:
        raise ConfigError(
            f"lock_delay: invalid value {value.lock_delay_ms}ms: must be from 0 to {format_duration(LOCK_DELAY_MAX_MS)}"
        )
    if value.holder is not None and len(value.holder.nonce) != NONCE_HEX:
        raise ConfigError(f"nonce: must be {NONCE_HEX} hexadecimal digits")


def validity_ms(duration_ms: int | None, rho_ppm: int = RHO_PPM_DEFAULT) -> float:
    """Return how long a holder may treat its lease as valid, measured from when it sent the request.

    For a duration ``d`` and a clock rate error ``ρ``, the result is ``d (1-ρ)/(1+ρ) - max(2 % d, 20 ms)``.

    Args:
        duration_ms: The lease duration, or None for a permanent lock.
        rho_ppm: The maximum rate error of any clock, in parts per million.

    Returns: The time in milliseconds, rounded down, or infinity for a permanent lock.
    Source: protocol, section 4; H31.
    """
    if duration_ms is None:
        return float("inf")
    fair = duration_ms * (1_000_000 - rho_ppm) // (1_000_000 + rho_ppm)
    return float(max(0, fair - max(duration_ms // MARGIN_SHARE, MARGIN_MIN_MS)))
