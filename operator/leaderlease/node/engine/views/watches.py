"""Indexes all sessions' watches by lease name or prefix, so that the watches for a changed lease are found quickly."""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass

from leaderlease.node.engine.core.list_filter import is_hidden
from leaderlease.wire.session import Transition

Subscriber = Callable[[Transition], None]


@dataclass(eq=False, repr=False, slots=True)
class Watch:
    """A client's subscription to changes in one lease, or in all leases with a name prefix."""

    request: int
    prefix: str
    is_exact: bool
    push: Subscriber


class Watches:
    """A set of client watches, indexed by lease name or prefix."""

    def __init__(self) -> None:
        self._watches: dict[tuple[str, bool], dict[Watch, None]] = {}
        self._lengths: Counter[int] = Counter()
        """The number of prefix watches, by the length of their prefix."""

    def __bool__(self) -> bool:
        return bool(self._watches)

    def __contains__(self, watch: Watch) -> bool:
        return watch in self._watches.get((watch.prefix, watch.is_exact), ())

    def add(self, watch: Watch) -> None:
        """Add a new watch."""
        self._watches.setdefault((watch.prefix, watch.is_exact), {})[watch] = None
        if not watch.is_exact:
            self._lengths[len(watch.prefix)] += 1

    def discard(self, watch: Watch) -> None:
        """Remove a watch if it is present."""
        if watch not in self:
            return
        key = (watch.prefix, watch.is_exact)
        length = len(watch.prefix)
        del self._watches[key][watch]
        if not self._watches[key]:
            del self._watches[key]
        if not watch.is_exact:
            self._lengths[length] -= 1
            if not self._lengths[length]:
                del self._lengths[length]

    def has_exact(self, name: str) -> bool:
        """Return whether a lease is watched by its exact name."""
        return (name, True) in self._watches

    def of(self, name: str) -> list[Watch]:
        """Return the watches that match a lease name, either exactly or by prefix."""
        if not self._watches:
            return []
        found = list(self._watches.get((name, True), ()))
        for length in self._lengths:
            if length <= len(name) and not is_hidden(name, name[:length]):
                found += self._watches.get((name[:length], False), ())
        return found
