"""What the nodes and clients of a scene share: the clock, the network and the story."""

from dataclasses import dataclass
from typing import Final, Literal

import msgspec

from leaderlease.cli.ui.scenes.story import Story
from leaderlease.cli.ui.scenes.views import Fate, MessageView, NoteView, Tone
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Holder, Value
from leaderlease.paxos.majority import quorum_of
from leaderlease.paxos.messages import Accept, Accepted, Guarded, Nack, Prepare, Promise, Release, Renew, Renewed

NODES: Final = ("1", "2", "3", "4", "5")
CLIENTS: Final = ("Alice", "Bob", "Charlie", "Dave")
QUORUM: Final = quorum_of(NODES)
EPOCH: Final = 1
KEY: Final = "l/scene"


class Grant(msgspec.Struct, frozen=True):
    """A chosen value and its ballot."""

    ballot: Ballot
    value: Value


class Request(msgspec.Struct, frozen=True):
    """A client's request to a node. ``grant`` is what the client renews or releases."""

    kind: Literal["acquire", "renew", "release"]
    holder: Holder
    sent_ms: int
    grant: Grant | None = None


class Answer(msgspec.Struct, frozen=True):
    """A node's answer to a client. ``grant`` is set for "granted" and "renewed"."""

    request: Request
    kind: Literal["granted", "renewed", "released", "denied", "unknown", "error"]
    detail: str = ""
    grant: Grant | None = None


Vote = Promise | Guarded | Nack | Accepted | Renewed
Message = Request | Answer | Prepare | Accept | Renew | Release | Vote


@dataclass
class Flight:
    """A message on its way."""

    number: int
    source: str
    target: str
    message: Message
    label: str
    tone: Tone
    fate: Fate = "flying"

    def view(self) -> MessageView:
        """Return the row of the diagram."""
        return MessageView(
            number=self.number, source=self.source, target=self.target, label=self.label, tone=self.tone, fate=self.fate
        )


class Stage:
    """The clock, the network and the story.

    Attributes:
        duration_ms: The duration that clients ask for, or None for a permanent lock.
        up: The nodes that are running.
        acceptances: The nodes that have ever accepted each ballot. No node knows this; it is for the reader.
    """

    def __init__(self, duration_ms: int | None) -> None:
        self.duration_ms = duration_ms
        self.now_ms = 0
        self.story = Story()
        self.up = set(NODES)
        self.acceptances: dict[Grant, set[str]] = {}
        self._sent = 0
        self._wire: list[Flight] = []
        self._past: list[Flight | NoteView] = []

    @property
    def thing(self) -> str:
        """What the clients ask for: "lease" or "lock"."""
        return "lock" if self.duration_ms is None else "lease"

    @property
    def flying(self) -> list[Flight]:
        """The messages in flight, oldest first."""
        return [flight for flight in self._wire if flight.fate == "flying"]

    def next_number(self) -> int:
        """Return a number that no message of this scene has."""
        self._sent += 1
        return self._sent

    def send(self, source: str, target: str, message: Message, *, label: str, tone: Tone = "plain") -> None:
        """Put a message in flight."""
        self._wire.append(
            Flight(number=self.next_number(), source=source, target=target, message=message, label=label, tone=tone)
        )

    def land(self) -> list[Flight]:
        """Take all messages off the network, and return those that were not dropped. The caller sets their fate."""
        flying = self.flying
        self._past += self._wire
        self._wire = []
        return flying

    def note(self, label: str, nodes: tuple[str, ...] = (), tone: Tone = "plain") -> None:
        """Add a row to the diagram that is not a message."""
        if not self.flying:
            self.land()
        self._past.append(NoteView(list(nodes), label, tone))

    def rows(self) -> list[MessageView | NoteView]:
        """Return the diagram."""
        return [row.view() if isinstance(row, Flight) else row for row in [*self._past, *self._wire]]

    def chosen(self) -> list[Grant]:
        """Return the values that a majority has accepted under one ballot, lowest ballot first."""
        grants = [grant for grant, nodes in self.acceptances.items() if QUORUM.is_met(nodes)]
        return sorted(grants, key=lambda grant: grant.ballot)
