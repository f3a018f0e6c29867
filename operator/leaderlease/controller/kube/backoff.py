"""The pause before another attempt. Pure."""

from typing import Final

DOUBLINGS_MAX: Final = 16
"""Keeps the power small, however many attempts have failed."""


def doubled_s(first_s: float, longest_s: float, doublings: int) -> float:
    """Return a first pause after it has doubled a number of times, up to a longest one."""
    return float(min(longest_s, first_s * 2 ** min(doublings, DOUBLINGS_MAX)))
