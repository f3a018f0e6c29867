"""Protocol limits, which are also quoted in input validation errors."""

from typing import Final

DURATION_MIN_MS: Final = 100
DURATION_MAX_MS: Final = 3_600_000
PERIOD_MIN_S: Final = 1
PERIOD_MAX_S: Final = 28 * 86_400
"""The shortest and the longest length of the period of a scheduled job."""
TERM_MAX: Final = 2**53 - 1
"""The largest term. A fencing token must be exactly representable in JSON and in a Kubernetes integer field."""
WIRE_INTEGER_MIN: Final = -(2**63)
WIRE_INTEGER_MAX: Final = 2**64 - 1
"""Bounds for any integer in a wire message."""
NONCE_HEX: Final = 32
"""A nonce is 128 bits, written as 32 hexadecimal digits."""
PRIORITY_MAX: Final = 1_000_000
"""Highest priority of a candidate. The lowest is its negative."""
CONFIG_BYTES_MAX: Final = 1 << 20
"""The largest configuration file of a node."""
