"""The harness of the client core: one core, two clocks that a test moves, and what came out."""

from typing import Any

from leaderlease.client.core.campaign import Campaign, Phase
from leaderlease.client.core.clock import Instant
from leaderlease.client.core.session import SessionCore
from leaderlease.paxos.lease import Holder
from leaderlease.wire import session as wire
from support.fakenode import HELLO

NAME = "shop/billing"
ALICE = Holder("alice", "", "a" * 32)
BOB = Holder("bob", "", "b" * 32)


class World:
    """A core that is connected; the test speaks for the node.

    Attributes:
        events: All that the core has told its owner.
    """

    def __init__(self, rho_ppm: int = 500) -> None:
        self.core = SessionCore(rho_ppm=rho_ppm)
        self.now = Instant(0.0, 0.0)
        self.events: list[Any] = []
        self.connect()

    def connect(self) -> list[Any]:
        """Begin a connection to a node that renews nothing yet; return what is sent after the hello."""
        self.core.open(self.now)
        hello, *first = self.sent()
        assert isinstance(hello, wire.Hello)
        messages = first + self.hear(HELLO)
        for keepalive in of(messages, wire.KeepAlive):
            self.hear(self.kept(keepalive))
        return messages

    def kept(self, keepalive: wire.KeepAlive) -> wire.KeptAlive:
        """Answer the first keepalive of a connection, as nodes did that could not say what they renew."""
        return wire.KeptAlive(keepalive.seq, 0)

    def cut(self) -> None:
        """Lose the connection."""
        self.core.close("cut", self.now)
        self.sent()

    def sent(self, kind: type[Any] = object) -> list[Any]:
        """Return what was to be sent since the last look, of one kind."""
        messages, self.core.outgoing = self.core.outgoing, []
        self.events += self.core.events
        self.core.events = []
        return of(messages, kind)

    def hear(self, message: Any) -> list[Any]:
        """Take a message of the node; return what is sent then."""
        self.core.receive(message, self.now)
        return self.sent()

    def pause(self, milliseconds: float) -> None:
        """Let time pass unnoticed."""
        self.now = Instant(self.now.boot_ms + milliseconds, self.now.raw_ms + milliseconds)

    def after(self, milliseconds: float) -> list[Any]:
        """Let time pass, and return what is sent then."""
        self.pause(milliseconds)
        self.core.tick(self.now)
        return self.sent()

    def ask(
        self, duration_ms: int | None = 3_000, is_waiting: bool = True, holder: Holder = ALICE
    ) -> tuple[Campaign, Any]:
        """Want the lease; return the campaign and its request."""
        campaign = self.core.campaign(NAME, holder, duration_ms, is_waiting, self.now)
        return campaign, self.sent(wire.AcquireRequest)[0]

    def hold(self, duration_ms: int | None = 3_000, term: int = 1) -> Campaign:
        """Be granted the lease."""
        campaign, asked = self.ask(duration_ms, is_waiting=False)
        self.hear(granted(asked, term=term))
        assert campaign.phase is Phase.HELD
        return campaign

    def told(self, kind: type[Any]) -> list[Any]:
        """Return the events of one kind."""
        return of(self.events, kind)


def of(messages: list[Any], kind: type[Any]) -> list[Any]:
    """Return those of one kind."""
    return [message for message in messages if isinstance(message, kind)]


def granted(asked: Any, seq: int = 0, *, term: int = 1, ordinal: int = 1, duration_ms: int | None = -1) -> wire.Granted:
    """Return the grant of a request, counted from that request unless ``seq`` names another message."""
    duration = asked.duration_ms if duration_ms == -1 else duration_ms
    return wire.Granted(asked.request, asked.name, asked.holder.nonce, term, duration, seq or asked.seq, ordinal)
