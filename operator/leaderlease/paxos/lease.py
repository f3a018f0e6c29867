"""Leases: names, holders, agreed values, and the timing law (protocol, section 4).

Rule 1: holders are equal when their nonces are equal, and never by name (H19).
Rule 2: a value is bytes that were agreed; its duration is part of it (H20).
Rule 3: a holder rounds down and stops early; an acceptor rounds up and waits the whole duration.
"""

import hashlib
from functools import lru_cache
from typing import Final

import msgspec

from leaderlease.errors import ConfigError
from leaderlease.parsing.bounds import DURATION_MAX_MS as DURATION_MAX_MS
from leaderlease.parsing.bounds import DURATION_MIN_MS as DURATION_MIN_MS
from leaderlease.parsing.bounds import NONCE_HEX as NONCE_HEX
from leaderlease.parsing.bounds import PRIORITY_MAX as PRIORITY_MAX
from leaderlease.parsing.bounds import TERM_MAX as TERM_MAX
from leaderlease.parsing.times import format_duration, format_range

DURATION_DEFAULT_MS: Final = 3_000
LOCK_DELAY_MAX_MS: Final = 3_600_000
RHO_PPM_DEFAULT: Final = 500
"""Bound on the rate error of CLOCK_MONOTONIC_RAW, in parts per million."""
RHO_PPM_WITHOUT_RAW_CLOCK: Final = 100_000
"""On platforms without CLOCK_MONOTONIC_RAW and CLOCK_BOOTTIME; chrony may slew the monotonic clock by 10 %."""
MARGIN_MIN_MS: Final = 20
MARGIN_SHARE: Final = 50
"""The margin is one part in fifty, 2 %, of the duration, and at least ``MARGIN_MIN_MS``."""
DIGESTS_KEPT: Final = 512
"""Size of the digest cache. A proposing node needs a value's digest up to four times within milliseconds."""


class Holder(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The identity of a holder or candidate.

    Attributes:
        name: For display; need not be unique.
        pod_uid: Kubernetes pod, or empty.
        nonce: 32 hexadecimal digits, drawn once per campaign; the only thing that is compared.
    """

    name: str
    pod_uid: str
    nonce: str


class Value(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The value of a register, on which the acceptors agree.

    Attributes:
        term: Number of the grant, from 1; the fencing token. For other registers, the generation.
        holder: None if nobody holds the lease, and for other registers.
        duration_ms: How long acceptors wait after the last renewal; None for a permanent lock.
        lock_delay_ms: Additional time that acceptors wait after the lease expires.
        acquired_at_ms: Wall clock of the granting node, for display only; nothing is decided by it.
        body: Content of registers other than leases.
    """

    term: int
    holder: Holder | None = None
    duration_ms: int | None = DURATION_DEFAULT_MS
    lock_delay_ms: int = 0
    acquired_at_ms: int = 0
    body: bytes = b""

    @property
    def nonce(self) -> str:
        """The holder's nonce; empty if there is no holder."""
        return self.holder.nonce if self.holder is not None else ""

    @property
    def is_permanent(self) -> bool:
        """Return whether somebody holds this as a permanent lock."""
        return self.holder is not None and self.duration_ms is None


_encode = msgspec.msgpack.Encoder().encode


@lru_cache(maxsize=DIGESTS_KEPT)
def digest(value: Value) -> bytes:
    """Return a digest of 8 bytes, which distinguishes two values under one ballot (R3)."""
    return hashlib.blake2b(_encode(value), digest_size=8).digest()


def check_value(value: Value) -> None:
    """Refuse a value that no acceptor may store (H20).

    Raises:
        ConfigError: Term, duration or lock delay lie outside their ranges.
    """
    if not 0 <= value.term <= TERM_MAX:
        raise ConfigError(f"term: {value.term} must be from 0 to 2^53 - 1")
    if value.duration_ms is not None and not DURATION_MIN_MS <= value.duration_ms <= DURATION_MAX_MS:
        allowed = format_range(DURATION_MIN_MS, DURATION_MAX_MS)
        raise ConfigError(f"duration: {value.duration_ms} ms must be from {allowed}")
    if not 0 <= value.lock_delay_ms <= LOCK_DELAY_MAX_MS:
        raise ConfigError(
            f"lock_delay: {value.lock_delay_ms} ms must be from 0 to {format_duration(LOCK_DELAY_MAX_MS)}"
        )
    if value.holder is not None and len(value.holder.nonce) != NONCE_HEX:
        raise ConfigError(f"nonce: must be {NONCE_HEX} hexadecimal digits")


def validity_ms(duration_ms: int | None, rho_ppm: int = RHO_PPM_DEFAULT) -> float:
    """Return a holder's validity, counted from its own send: ``d (1-ρ)/(1+ρ) - max(2 % d, 20 ms)``.

    Args:
        duration_ms: The agreed duration; None for a permanent lock.
        rho_ppm: Bound on the rate error of every clock.

    Returns: Milliseconds, rounded down; infinity for *never*.
    Source: protocol, section 4; H31.
    """
    if duration_ms is None:
        return float("inf")
    fair = duration_ms * (1_000_000 - rho_ppm) // (1_000_000 + rho_ppm)
    return float(max(0, fair - max(duration_ms // MARGIN_SHARE, MARGIN_MIN_MS)))
