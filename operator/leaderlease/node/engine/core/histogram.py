"""A minimal histogram, which ``metrics.py`` formats on each scrape."""

from bisect import bisect_left
from collections.abc import Sequence


class Durations:
    """A histogram that costs one search and two additions per duration. ``metrics.py`` formats it.

    Args:
        bounds_s: Upper bounds, inclusive and ascending. One more bucket counts longer durations.
    """

    __slots__ = ("bounds_s", "counts", "sum_s")

    def __init__(self, bounds_s: Sequence[float]) -> None:
        self.bounds_s = tuple(bounds_s)
        self.counts = [0] * (len(self.bounds_s) + 1)
        self.sum_s = 0.0

    def observe(self, seconds: float) -> None:
        """Count one duration."""
        self.counts[bisect_left(self.bounds_s, seconds)] += 1
        self.sum_s += seconds
