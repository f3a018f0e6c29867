"""Pauses between attempts, in any unit of time. Pure: the caller counts the failures and draws the random numbers."""

from typing import Final

DOUBLINGS_MAX: Final = 64
"""Further doublings are ignored. Without a bound, the power would overflow a float after 1,023 failures."""


def doubled(times: int, *, first: float, longest: float) -> float:
    """Return the first pause, doubled a number of times, but at most the longest pause."""
    return float(min(longest, first * 2 ** min(times, DOUBLINGS_MAX)))


def grown(previous: float, *, first: float, longest: float, factor: float = 2.0) -> float:
    """Return the pause that follows the previous one. A previous pause of 0 gives the first pause."""
    return min(longest, max(first, previous * factor))


def jittered(pause: float, *, chance: float, least_share: float = 0.5) -> float:
    """Shorten a pause at random, so that processes that failed together do not retry together.

    Args:
        chance: A random number from 0 to 1. With 1, the pause stays whole.
        least_share: The share of the pause that remains if the random number is 0.
    """
    return pause * (least_share + (1 - least_share) * chance)
