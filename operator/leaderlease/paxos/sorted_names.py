"""A sorted index of a dictionary's keys, for pagination."""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Collection, Iterator


class SortedNames:
    """A sorted index over a collection of names, built when the first page is requested.

    The caller must report later changes to the collection by calling ``added`` and ``removed``.
    """

    def __init__(self, names: Collection[str]) -> None:
        self._names = names
        self._sorted: list[str] | None = None

    def added(self, name: str) -> None:
        """Add a new name to the index."""
        if self._sorted is not None:
            insort(self._sorted, name)

    def removed(self, name: str) -> None:
        """Remove a name from the index."""
        if self._sorted is not None:
            del self._sorted[bisect_left(self._sorted, name)]

    def page(self, prefix: str, after: str, limit: int) -> list[str]:
        """Return up to ``limit`` names that start with ``prefix`` and sort after ``after``."""
        ordered, start = self._place(after, prefix)
        return [name for name in ordered[start : start + limit] if name.startswith(prefix)]

    def following(self, after: str, first: str) -> Iterator[str]:
        """Yield the names that sort after ``after`` and not before ``first``."""
        ordered, start = self._place(after, first)
        return map(ordered.__getitem__, range(start, len(ordered)))

    def between(self, first: str, end: str) -> list[str]:
        """Return the names from ``first`` up to, but without, ``end``."""
        ordered, start = self._place("", first)
        return ordered[start : bisect_left(ordered, end)]

    def _place(self, after: str, first: str) -> tuple[list[str], int]:
        if self._sorted is None:
            self._sorted = sorted(self._names)
        return self._sorted, max(bisect_right(self._sorted, after), bisect_left(self._sorted, first))
