"""The keys of a dictionary in order, for lists that continue where the last page ended."""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Collection


class SortedNames:
    """Sorts the names when the first page is read. From then on, their owner must report each change."""

    def __init__(self, names: Collection[str]) -> None:
        self._names = names
        self._sorted: list[str] | None = None

    def added(self, name: str) -> None:
        """Record a name that was not there before."""
        if self._sorted is not None:
            insort(self._sorted, name)

    def removed(self, name: str) -> None:
        """Record that a name is gone."""
        if self._sorted is not None:
            del self._sorted[bisect_left(self._sorted, name)]

    def page(self, prefix: str, after: str, limit: int) -> list[str]:
        """Return at most ``limit`` names above ``after`` that begin with ``prefix``."""
        if self._sorted is None:
            self._sorted = sorted(self._names)
        start = max(bisect_right(self._sorted, after), bisect_left(self._sorted, prefix))
        return [name for name in self._sorted[start : start + limit] if name.startswith(prefix)]
