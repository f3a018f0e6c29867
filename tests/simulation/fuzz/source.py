"""Decodes fuzzer bytes into numbers, choices and text, so that a small mutation causes a small change in the result."""

from collections.abc import Sequence
from itertools import pairwise

INTERESTING = (0, 1, 2, 7, 8, 63, 64, 127, 128, 255, 256, 65_535, 65_536, 2**31 - 1, 2**31, 2**32, 2**53, 2**63 - 1, -1)
"""Boundary values."""


class Source:
    """Reads one input sequentially. Once it is exhausted, reads return zero."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._at = 0

    @property
    def left(self) -> int:
        """The number of unread bytes."""
        return len(self._data) - self._at

    def take(self, count: int) -> bytes:
        """Read up to ``count`` bytes."""
        found = self._data[self._at : self._at + count]
        self._at += len(found)
        return found

    def rest(self) -> bytes:
        """Read all remaining bytes."""
        return self.take(self.left)

    def whole(self, low: int, high: int) -> int:
        """Return a number in ``[low, high]``."""
        span = high - low + 1
        size = max(1, ((span - 1).bit_length() + 7) // 8)
        return low + int.from_bytes(self.take(size), "big") % span

    def number(self) -> int:
        """Return a boundary value or an arbitrary 64-bit number."""
        pick = self.whole(0, 255)
        return INTERESTING[pick] if pick < len(INTERESTING) else self.whole(-(2**63), 2**64 - 1)

    def chance(self, one_in: int) -> bool:
        """Return True with a probability of one in ``one_in``."""
        return self.whole(0, one_in - 1) == one_in - 1

    def choice[T](self, options: Sequence[T]) -> T:
        """Return one of the options."""
        return options[self.whole(0, len(options) - 1)]

    def text(self, count: int) -> str:
        """Return up to ``count`` arbitrary Unicode characters."""
        return self.take(self.whole(0, count)).decode("utf-8", "surrogateescape").encode("utf-8", "replace").decode()

    def cuts(self, data: bytes) -> list[bytes]:
        """Split data into chunks, as a network might."""
        places = sorted(self.whole(0, len(data)) for _ in range(self.whole(0, 4)))
        edges = [0, *places, len(data)]
        return [data[begin:end] for begin, end in pairwise(edges)]
