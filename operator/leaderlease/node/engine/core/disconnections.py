"""Remembers when the holders of permanent locks last had a session at this node. It decides nothing."""

from typing import Final

LOCKS_MAX: Final = 10_000
"""Maximum number of locks whose time is kept. The others get the latest time that was dropped."""


class Disconnections:
    """When this node last served each permanent lock. An unknown time counts as the latest that is possible."""

    def __init__(self) -> None:
        self._at_ms: dict[str, int] = {}
        """Ordered by time."""
        self._known_from_ms = 0

    def begin(self, now_ms: int) -> None:
        """Forget all times at a start or in a new epoch. An earlier process or member may have had any session."""
        self._at_ms.clear()
        self._known_from_ms = now_ms

    def note(self, key: str, now_ms: int) -> None:
        """Record that this node has stopped serving a lock."""
        self._at_ms.pop(key, None)
        self._at_ms[key] = now_ms
        if len(self._at_ms) > LOCKS_MAX:
            self._known_from_ms = self._at_ms.pop(next(iter(self._at_ms)))

    def since_ms(self, key: str, now_ms: int) -> int:
        """Return for how long, at least, this node has not served a lock that it does not serve now."""
        return now_ms - self._at_ms.get(key, self._known_from_ms)
