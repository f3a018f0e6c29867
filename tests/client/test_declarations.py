"""Declarations from the client's core through whole nodes in virtual time: each names what it replaces (S8)."""

from typing import Any

from leaderlease.client.core.clock import Instant
from leaderlease.client.core.events import Failure, Replied
from leaderlease.client.core.session import SessionCore
from leaderlease.paxos.messages import Accept, Accepted, Prepare
from leaderlease.wire import session as wire
from support.nodes import CLUSTER, NAME, Client, Cluster, Filter, nowhere, of_kind
from support.refusals import refused

OLDER, NEWER = wire.Spec(1_000), wire.Spec(2_000)
HELLO = wire.Hello("member", wire.PROTOCOL_MIN, wire.PROTOCOL_MAX, cluster=CLUSTER)


class Person:
    """Somebody with the client's core, who is connected to one node at a time."""

    def __init__(self, cluster: Cluster, member: int) -> None:
        self.cluster = cluster
        self.core = SessionCore(rho_ppm=500)
        self.went_out: list[Any] = []
        self._connect(member)

    def _connect(self, member: int) -> None:
        self.at: Client = self.cluster[member].client()
        self.core.open(self._now())
        self.core.receive(HELLO, self._now())

    def _now(self) -> Instant:
        return Instant(float(self.cluster.now_ms), float(self.cluster.now_ms))

    def go_to(self, member: int) -> None:
        """Lose the connection, and go to another node."""
        self.at.cut()
        self.core.close("cut", self._now())
        self._connect(member)

    def declare(self, spec: wire.Spec | None, after: int | None = None) -> None:
        """Ask for it."""
        self.core.ask(wire.DeclareRequest(0, NAME, spec, after), is_repeatable=True)

    def run(self, elapsed_ms: int = 200) -> list[Any]:
        """Carry messages to and fro; return what was answered: a generation, or an error."""
        for _ in range(elapsed_ms):
            self.core.tick(self._now())
            outgoing, self.core.outgoing = self.core.outgoing, []
            for message in outgoing:
                if not isinstance(message, wire.Hello):
                    self.went_out.append(message)
                    self.at.tell(message)
            self.cluster.run(1)
            inbox, self.at.inbox = self.at.inbox, []
            for message in inbox:
                self.core.receive(message, self._now())
        events, self.core.events = self.core.events, []
        answers = [event.message.term for event in events if isinstance(event, Replied)]
        return answers + [event.error for event in events if isinstance(event, Failure)]


def declared(cluster: Cluster) -> list[wire.Spec | None]:
    """Return what each node knows to be declared."""
    return [node.sessions.declarations.declared.get(NAME) for node in cluster.nodes.values()]


def interrupted(cluster: Cluster, holds: Filter) -> Person:
    """Return somebody who has declared the older one at node 1 and heard nothing: messages are held back."""
    person = Person(cluster, 1)
    cluster.holds = holds
    person.declare(OLDER)
    assert person.run() == []
    return person


def test_an_older_declaration_that_is_repeated_late_does_not_undo_a_newer_one() -> None:
    """It was written, and the answer was lost; somebody else changed it; then it is repeated at another node."""
    cluster = Cluster()
    first = interrupted(cluster, of_kind(Accepted, target="1"))
    cluster.loses = lambda source, target, message: "1" in (source, target)
    other = Person(cluster, 2)
    other.declare(NEWER)
    assert other.run(2_000) == [2]
    first.go_to(3)
    (error,) = first.run(2_000)
    refused(error, "refused", (NAME, "generation 2", "replaces 0"))
    cluster.loses = nowhere
    cluster.let_through()
    cluster.run(20_000)
    assert declared(cluster) == [NEWER] * 3


def test_a_declaration_that_nobody_read_does_not_come_later() -> None:
    """No member has accepted it when another one is declared; the repetition is a conflict."""
    cluster = Cluster()
    first = interrupted(cluster, of_kind(Prepare, Accept, source="1"))
    other = Person(cluster, 2)
    other.declare(NEWER)
    assert other.run() == [1]
    first.go_to(2)
    (error,) = first.run()
    refused(error, "refused", (NAME, "generation 1", "replaces 0"))
    cluster.let_through()
    cluster.run(20_000)
    assert declared(cluster) == [NEWER] * 3


def test_a_repetition_that_finds_its_own_declaration_has_succeeded() -> None:
    """Written through one node, and asked for again through another: once."""
    cluster = Cluster()
    first = interrupted(cluster, of_kind(Accepted, target="1"))
    first.go_to(2)
    assert first.run() == [1]
    assert declared(cluster) == [OLDER] * 3


def test_a_repetition_at_the_same_node_waits_for_the_first() -> None:
    """The connection was cut and the node was not: it is still writing what it is asked for again."""
    cluster = Cluster()
    first = interrupted(cluster, of_kind(Prepare, source="1"))
    first.go_to(1)
    assert first.run() == []
    cluster.let_through()
    assert first.run() == [1]


def test_who_names_a_generation_replaces_that_one_alone() -> None:
    """Without one, whatever is declared is replaced; a withdrawn lease has its generation, too."""
    cluster = Cluster()
    person = Person(cluster, 1)
    person.declare(OLDER)
    assert person.run() == [1]
    person.declare(None)
    assert person.run() == [2]
    person.declare(NEWER, after=1)
    refused(person.run()[0], "refused", ("generation 2", "replaces 1"))
    person.declare(NEWER, after=2)
    assert person.run() == [3]
    sent = [message.after for message in person.went_out if isinstance(message, wire.DeclareRequest)]
    assert sent == [0, 1, 1, 2]


def test_a_node_of_an_earlier_version_is_asked_as_before() -> None:
    """It names no generation, and compares none."""
    core = SessionCore(rho_ppm=500)
    now = Instant(0.0, 0.0)
    core.open(now)
    core.receive(HELLO, now)
    request = core.ask(wire.DeclareRequest(0, NAME, OLDER), is_repeatable=True)
    core.receive(wire.DeclaredSpecs(request.id, ((NAME, NEWER),)), now)
    assert core.outgoing[-1] == wire.DeclareRequest(request.id, NAME, OLDER)
