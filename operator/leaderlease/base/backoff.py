"""Pure functions that compute retry delays, in any unit of time.

The caller counts the failures and supplies the random numbers.
"""

from typing import Final

DOUBLINGS_MAX: Final = 64
"""The maximum backoff exponent. Without a limit, the delay would overflow a float after 1,023 failures."""


def doubled(times: int, *, first: float, longest: float) -> float:
    """Return the exponential backoff delay ``first * 2 ** times``, capped at ``longest``."""
    return float(min(longest, first * 2 ** min(times, DOUBLINGS_MAX)))


def grown(previous: float, *, first: float, longest: float, factor: float = 2.0) -> float:
    """Return the next retry delay, which is ``previous * factor`` clamped between ``first`` and ``longest``."""
    return min(longest, max(first, previous * factor))


def jittered(pause: float, *, chance: float, least_share: float = 0.5) -> float:
    """Shorten a retry delay by a random amount, so that processes that failed together do not retry together.

    Args:
        chance: A random number from 0 to 1. If 1, the delay is unchanged.
        least_share: The fraction of the delay that remains if ``chance`` is 0.
    """
    return pause * (least_share + (1 - least_share) * chance)
