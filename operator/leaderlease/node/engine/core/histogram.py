"""A minimal histogram, which ``metrics.py`` formats on each scrape."""

from bisect import bisect_left
from collections.abc import Sequence


class Durations:
    """A lightweight histogram of durations, exported by ``metrics.py``.

    Each observation costs one binary search and two additions.

    Args:
        bounds_s: The inclusive upper bounds of the buckets, in ascending order. An overflow bucket is added.
    """

    __slots__ = ("bounds_s", "counts", "sum_s")

    def __init__(self, bounds_s: Sequence[float]) -> None:
        self.bounds_s = tuple(bounds_s)
        self.counts = [0] * (len(self.bounds_s) + 1)
        self.sum_s = 0.0

    def observe(self, seconds: float) -> None:
        """Add a duration to the histogram."""
        self.counts[bisect_left(self.bounds_s, seconds)] += 1
        self.sum_s += seconds
