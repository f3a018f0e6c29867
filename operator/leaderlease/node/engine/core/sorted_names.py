"""A sorted index of a dictionary's keys, for pagination."""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Collection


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
        if self._sorted is None:
            self._sorted = sorted(self._names)
        start = max(bisect_right(self._sorted, after), bisect_left(self._sorted, prefix))
        return [name for name in self._sorted[start : start + limit] if name.startswith(prefix)]
