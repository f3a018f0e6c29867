"""Runs the production client core against a ``Cluster``, so that a test can see what each client believes."""

from leaderlease.client.core.campaign import Campaign
from leaderlease.client.core.clock import Instant
from leaderlease.client.core.events import Won
from leaderlease.client.core.session import SessionCore
from leaderlease.paxos.lease import Holder
from leaderlease.wire import session as wire
from support.nodes import CLUSTER, NAME, Cluster

DURATION_MS = 3_000
TURN_MS = 10


class Program:
    """A client process with one connection. It is paused while the test gives it no ``turn``."""

    def __init__(self, cluster: Cluster, member: int | str) -> None:
        self._cluster = cluster
        self.core = SessionCore(rho_ppm=500)
        self.campaigns: list[Campaign] = []
        self.won: list[tuple[int, int]] = []
        """The time and the term of each grant that this client began to believe."""
        self.connect(member)

    @property
    def now(self) -> Instant:
        """The reading of this client's clocks."""
        return Instant(self._cluster.now_ms, self._cluster.now_ms)

    def connect(self, member: int | str) -> None:
        """Leave the present connection without a word to its node, and continue at ``member``."""
        self.core.close("it moves", self.now)
        self.link = self._cluster[member].client()
        self.core.open(self.now)
        # The session is open already, so only the hello is left out.
        del self.core.exchange.outgoing[0]
        self.core.receive(wire.own_hello("node", cluster=CLUSTER), self.now)
        self.send()

    def want(self, who: Holder, name: str = NAME, duration_ms: int | None = DURATION_MS) -> Campaign:
        """Ask for a lease, and wait for it."""
        self.campaigns.append(self.core.campaigns.start(name, who, duration_ms, True, self.now))
        self.send()
        return self.campaigns[-1]

    def send(self) -> None:
        """Hand the queued messages to the node, unless it has crashed."""
        outgoing, self.core.exchange.outgoing = self.core.exchange.outgoing, []
        for message in outgoing if not self.link.node.ports.is_over else ():
            self.link.tell(message)

    def turn(self) -> None:
        """Run one turn of an event loop: timers, then input."""
        self.core.tick(self.now)
        inbox, self.link.inbox = self.link.inbox, []
        for message in inbox:
            self.core.receive(message, self.now)
        events, self.core.exchange.events = self.core.exchange.events, []
        self.won += [(self._cluster.now_ms, event.campaign.term) for event in events if isinstance(event, Won)]
        self.send()

    def believed(self) -> list[Campaign]:
        """Return the leases that this client believes to hold now."""
        return [campaign for campaign in self.campaigns if campaign.remaining_ms(self.now) > 0]


def run(
    cluster: Cluster, elapsed_ms: int, *programs: Program, paused: tuple[Program, ...] = (), turn_ms: int = TURN_MS
) -> None:
    """Give the programs their turns, and assert after each that no lease has two believers."""
    for _ in range(elapsed_ms // turn_ms):
        for program in programs:
            program.turn()
            names = [campaign.name for one in (*programs, *paused) for campaign in one.believed()]
            assert len(names) == len(set(names)), "two clients believe that they hold one lease"
        cluster.run(turn_ms)
