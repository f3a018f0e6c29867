"""The stream of events. Events are kept for a while, so that a reader can continue after a lost connection.

Rule 1: the id of an event is the term it belongs to: ``7`` where the stream is about one lease, and
        ``billing=7,reports=3`` where it is about several.
Rule 2: a reader that names the last id it saw gets everything after it. Events of the last term are repeated, except
        its first. If events are no longer known, ``resync`` comes first.
Rule 3: after the missed events, a stream begins with ``state``, the present document.
"""

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from typing import Final, NamedTuple

from leaderlease.errors import ConfigError
from leaderlease.parsing.names import parse_term
from leaderlease.parsing.values import refuse

HISTORY_MAX: Final = 256
"""Number of events kept, across all leases."""
BEGINNINGS: Final = frozenset({"acquired", "transferred"})
LAST_ID_CHARS_MAX: Final = 4_096


class Entry(NamedTuple):
    """One event."""

    lease: str
    term: int
    kind: str
    data: bytes


class Feed:
    """Events of all leases of a sidecar, and their readers."""

    def __init__(self, leases: Iterable[str]) -> None:
        self.terms = dict.fromkeys(leases, 0)
        self._known_from = dict(self.terms)
        """For each lease, the term after which its history is complete."""
        self._history: deque[Entry] = deque()
        self._listeners: list[Callable[[Entry], None]] = []

    def publish(self, entry: Entry) -> None:
        """Send an event to all readers, and keep it."""
        before = self.terms[entry.lease]
        if not any(kept.lease == entry.lease for kept in self._history):
            # Events from before this process started, and dropped events, cannot be replayed.
            self._known_from[entry.lease] = max(self._known_from[entry.lease], entry.term - 1)
        self.terms[entry.lease] = max(before, entry.term)
        self._history.append(entry)
        if len(self._history) > HISTORY_MAX:
            gone = self._history.popleft()
            self._known_from[gone.lease] = gone.term
        for listener in list(self._listeners):
            listener(entry)

    def listen(self, listener: Callable[[Entry], None]) -> None:
        """Call ``listener`` with each event from now on."""
        self._listeners.append(listener)

    def leave(self, listener: Callable[[Entry], None]) -> None:
        """Stop calling ``listener``."""
        if listener in self._listeners:
            self._listeners.remove(listener)

    def missed(self, since: Mapping[str, int]) -> tuple[list[Entry], set[str]]:
        """Return the events after these terms, and the leases with dropped events (rule 2)."""
        entries = [
            entry
            for entry in self._history
            if entry.lease in since
            and (entry.term > since[entry.lease] or (entry.term == since[entry.lease] and entry.kind not in BEGINNINGS))
        ]
        gaps = {name for name, term in since.items() if term < self.terms[name] and term < self._known_from[name]}
        return entries, gaps


def event_id(terms: Mapping[str, int]) -> str:
    """Return the event id for these terms (rule 1)."""
    if len(terms) == 1:
        return str(next(iter(terms.values())))
    return ",".join(f"{name.partition('/')[2]}={term}" for name, term in terms.items())


def parse_event_id(text: str, leases: Iterable[str]) -> dict[str, int]:
    """Parse an event id into terms by lease. Leases that it does not name are omitted.

    Raises:
        ConfigError: The text is not an id of this stream.
    """
    names = {name.partition("/")[2]: name for name in leases}
    found: dict[str, int] = {}
    parts = text.split(",") if len(text) <= LAST_ID_CHARS_MAX else [""]
    for part in parts:
        short, equals, number = part.strip().rpartition("=")
        if not equals and len(names) == 1:
            short = next(iter(names))
        try:
            found[names[short]] = parse_term(number, "term", 0)
        except (KeyError, ConfigError):
            refuse("Last-Event-ID", text, "an id of this stream; leave it out to start with the current state")
    return found


def frame(kind: str, identity: str, data: bytes) -> bytes:
    """Write one server-sent event."""
    return b"id: %s\nevent: %s\ndata: %s\n\n" % (identity.encode(), kind.encode(), data)
