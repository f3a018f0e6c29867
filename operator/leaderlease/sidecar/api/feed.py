"""The sidecar's event stream. Recent events are buffered so that a client can resume after reconnecting.

- An event's ID is its term, such as ``7`` in a stream for one lease, or ``billing=7,reports=3`` in a stream for several
  leases.
- A client that sends the last ID it received gets all later events. Events for that last term are sent again, except
  for the event that started the term. If some events are no longer buffered, a ``resync`` event is sent first.
- After replaying missed events, the stream sends a ``state`` event that contains the current lease status.
- The events of shards have no ID and are not replayed, because the terms of different shards cannot be compared (P6).
  The ``state`` event of their set has all that a client has missed.
"""

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from typing import Final, NamedTuple

from leaderlease.base.parsing.names import parse_term
from leaderlease.base.parsing.values import refuse
from leaderlease.errors import ConfigError

HISTORY_MAX: Final = 256
"""Maximum number of events buffered for replay, across all leases."""
BEGINNINGS: Final = frozenset({"acquired", "transferred"})
LAST_ID_CHARS_MAX: Final = 4_096


class Entry(NamedTuple):
    """A lease event in the sidecar's event stream."""

    lease: str
    term: int
    kind: str
    data: bytes


class Feed:
    """Delivers the sidecar's lease events to listeners, and buffers recent events for replay."""

    def __init__(self, leases: Iterable[str]) -> None:
        self.terms = dict.fromkeys(leases, 0)
        self._known_from = dict(self.terms)
        """For each lease, the term after which all events are still in the replay buffer."""
        self._history: deque[Entry] = deque()
        self._listeners: list[Callable[[Entry], None]] = []

    def publish(self, entry: Entry) -> None:
        """Add an event to the replay buffer and send it to all listeners."""
        before = self.terms[entry.lease]
        if not any(kept.lease == entry.lease for kept in self._history):
            # Events from before this process started, and dropped events, cannot be replayed.
            self._known_from[entry.lease] = max(self._known_from[entry.lease], entry.term - 1)
        self.terms[entry.lease] = max(before, entry.term)
        self._history.append(entry)
        if len(self._history) > HISTORY_MAX:
            gone = self._history.popleft()
            self._known_from[gone.lease] = gone.term
        self._deliver(entry)

    def send(self, name: str, kind: str, data: bytes) -> None:
        """Send an event of a set of shards to all listeners, without keeping it for replay."""
        self._deliver(Entry(name, term=0, kind=kind, data=data))

    def _deliver(self, entry: Entry) -> None:
        for listener in list(self._listeners):
            listener(entry)

    def listen(self, listener: Callable[[Entry], None]) -> None:
        """Subscribe ``listener`` to all future lease events."""
        self._listeners.append(listener)

    def leave(self, listener: Callable[[Entry], None]) -> None:
        """Unsubscribe ``listener`` from lease events."""
        if listener in self._listeners:
            self._listeners.remove(listener)

    def missed(self, since: Mapping[str, int]) -> tuple[list[Entry], set[str]]:
        """Return the buffered events that a reconnecting client missed, and the leases with incomplete history.

        ``since`` contains the last term that the client saw for each lease.
        """
        entries = [
            entry
            for entry in self._history
            if entry.lease in since
            and (entry.term > since[entry.lease] or (entry.term == since[entry.lease] and entry.kind not in BEGINNINGS))
        ]
        gaps = {name for name, term in since.items() if term < self.terms[name] and term < self._known_from[name]}
        return entries, gaps


def event_id(terms: Mapping[str, int]) -> str:
    """Format a mapping of lease names to terms as a server-sent event ID."""
    if len(terms) == 1:
        return str(next(iter(terms.values())))
    return ",".join(f"{name.partition('/')[2]}={term}" for name, term in terms.items())


def parse_event_id(text: str, leases: Iterable[str]) -> dict[str, int]:
    """Parse an event ID into a mapping of lease names to terms. Leases that do not appear in the ID are omitted.

    Raises:
        ConfigError: ``text`` is not a valid event ID for these leases.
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
        except KeyError, ConfigError:
            refuse(
                "Last-Event-ID", text, "an event ID from this stream; omit the header to start from the current state"
            )
    return found


def frame(kind: str, identity: str, data: bytes) -> bytes:
    """Encode one server-sent event. If ``identity`` is empty, the client keeps the ID of the previous event."""
    head = b"id: %s\n" % identity.encode() if identity else b""
    return b"%sevent: %s\ndata: %s\n\n" % (head, kind.encode(), data)
