"""Limits of the protocol, which input errors also quote."""

from typing import Final

DURATION_MIN_MS: Final = 100
DURATION_MAX_MS: Final = 3_600_000
TERM_MAX: Final = 2**53 - 1
"""A token must survive JSON and a Kubernetes integer field."""
WIRE_INTEGER_MIN: Final = -(2**63)
WIRE_INTEGER_MAX: Final = 2**64 - 1
"""Bounds of any whole number in a message."""
NONCE_HEX: Final = 32
"""A nonce is 128 bits, written as 32 hexadecimal digits."""
PRIORITY_MAX: Final = 1_000_000
"""Highest priority of a candidate. The lowest is its negative."""
