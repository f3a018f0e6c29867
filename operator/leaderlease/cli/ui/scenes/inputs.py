"""What a scene or its reader can do to the world.

Each input has a ``title`` for the step ahead, an ``obstacle`` that says why it cannot happen now, and ``apply``.
"""

from typing import Literal

import msgspec

from leaderlease.cli.ui.scenes.stage import CLIENTS, Flight
from leaderlease.cli.ui.scenes.story import count_text, nodes_text, seconds_text
from leaderlease.cli.ui.scenes.world import World
from leaderlease.paxos.messages import Accept, Prepare


class Input(msgspec.Struct, frozen=True):
    """Base class of the inputs."""

    def title(self, world: World) -> str:
        """Return what will happen, such as "Alice asks node 3"."""
        raise NotImplementedError

    def obstacle(self, world: World) -> str:
        """Return why the input has no effect now, or an empty string."""
        return ""

    def apply(self, world: World) -> None:
        """Change the world, and tell the story."""
        raise NotImplementedError


class Advance(Input, frozen=True):
    """The messages in flight arrive. If there are none, those who wait time out."""

    def title(self, world: World) -> str:
        """Return what will happen."""
        count = len(world.stage.flying)
        return f"{count_text(count, 'message')} {'arrives' if count == 1 else 'arrive'}" if count else "a timeout ends"

    def obstacle(self, world: World) -> str:
        """Return why nothing would happen."""
        return "" if world.is_busy else "the scene is over"

    def apply(self, world: World) -> None:
        """Deliver, or time out."""
        world.advance()


class Act(Input, frozen=True):
    """A client asks, renews or releases. Without ``node``, it uses the node that it used last."""

    client: str
    action: Literal["ask", "renew", "release"]
    node: str = ""

    def title(self, world: World) -> str:
        """Return what will happen."""
        return f"{self.client} {self.action}s" + (f" node {self.node}" if self.action == "ask" else "")

    def obstacle(self, world: World) -> str:
        """Return why the client cannot do this."""
        client = world.clients[self.client]
        if self.action in client.actions:
            return ""
        if client.request is not None:
            return f"{self.client} still waits for an answer"
        if self.action == "ask":
            return f"{self.client} already holds the {world.stage.thing}"
        return f"{self.client} has nothing to {self.action}"

    def apply(self, world: World) -> None:
        """Send the request."""
        client = world.clients[self.client]
        client.connect(self.node or client.node)
        {"ask": client.ask, "renew": client.renew, "release": client.release}[self.action]()


class Crash(Input, frozen=True):
    """Nodes crash. The messages that they have sent stay in flight."""

    nodes: tuple[str, ...]

    def title(self, world: World) -> str:
        """Return what will happen."""
        return f"{nodes_text(self.nodes)} {'crashes' if len(self.nodes) == 1 else 'crash'}"

    def obstacle(self, world: World) -> str:
        """Return why no node would crash."""
        return "" if world.stage.up.intersection(self.nodes) else "that has already happened"

    def apply(self, world: World) -> None:
        """Crash those that are running."""
        running = tuple(name for name in self.nodes if name in world.stage.up)
        world.stage.note("crash", running, "bad")
        for name in running:
            world.nodes[name].crash()
            world.stage.story.say_of(name, "crashed. Only what is on disk survives.", "bad")


class Restart(Input, frozen=True):
    """Nodes start from their disks. Those that are running crash first."""

    nodes: tuple[str, ...]

    def title(self, world: World) -> str:
        """Return what will happen."""
        return f"{nodes_text(self.nodes)} {'restarts' if len(self.nodes) == 1 else 'restart'}"

    def apply(self, world: World) -> None:
        """Restart them."""
        world.stage.note("restart", self.nodes)
        for name in self.nodes:
            if name in world.stage.up:
                world.stage.story.say_of(name, "crashed.", "bad")
            world.nodes[name].restart()


class StandBy(Input, frozen=True):
    """A node does phase 1 for the next holder while the lease is held."""

    node: str

    def title(self, world: World) -> str:
        """Return what will happen."""
        return f"node {self.node} does phase 1 in advance"

    def obstacle(self, world: World) -> str:
        """Return why the node cannot."""
        if self.node not in world.stage.up:
            return f"node {self.node} is down"
        return "" if world.nodes[self.node].guarded_value() else f"node {self.node} knows of no holder"

    def apply(self, world: World) -> None:
        """Begin phase 1."""
        world.nodes[self.node].stand_by()


class Wait(Input, frozen=True):
    """Time passes. Messages in flight become late."""

    time_ms: int

    def title(self, world: World) -> str:
        """Return what will happen."""
        return f"the clock advances by {seconds_text(self.time_ms)}"

    def apply(self, world: World) -> None:
        """Advance the clock."""
        late = " The messages in flight are late." if world.stage.flying else ""
        world.stage.note(f"{seconds_text(self.time_ms)} later")
        world.stage.story.say(f"{seconds_text(self.time_ms)} passed.{late}")
        world.pass_time(self.time_ms)


class Drop(Input, frozen=True):
    """The network loses the message with this number."""

    number: int

    def title(self, world: World) -> str:
        """Return what will happen."""
        return "the network loses a message"

    def obstacle(self, world: World) -> str:
        """Return why nothing would be lost."""
        return "" if self._flights(world) else "that message is not in flight"

    def apply(self, world: World) -> None:
        """Lose the message."""
        _lose(world, self._flights(world))

    def _flights(self, world: World) -> list[Flight]:
        return [flight for flight in world.stage.flying if flight.number == self.number]


class Cut(Input, frozen=True):
    """The network loses the messages of one kind that are on their way to ``nodes``."""

    kind: type[Prepare | Accept]
    nodes: tuple[str, ...]

    def title(self, world: World) -> str:
        """Return what will happen."""
        return f"the network loses “{self.kind.__name__.lower()}” to {nodes_text(self.nodes)}"

    def obstacle(self, world: World) -> str:
        """Return why nothing would be lost."""
        return "" if self._flights(world) else "no such message is in flight"

    def apply(self, world: World) -> None:
        """Lose the messages."""
        _lose(world, self._flights(world))

    def _flights(self, world: World) -> list[Flight]:
        return [one for one in world.stage.flying if isinstance(one.message, self.kind) and one.target in self.nodes]


def _lose(world: World, flights: list[Flight]) -> None:
    targets: dict[tuple[str, str], list[str]] = {}
    for flight in flights:
        flight.fate = "lost"
        targets.setdefault((flight.label, flight.source), []).append(flight.target)
    for (label, source), names in targets.items():
        world.stage.story.say(f"The network lost “{label}” from {_parties([source])} to {_parties(names)}.", "bad")


def _parties(names: list[str]) -> str:
    return names[0] if names[0] in CLIENTS else nodes_text(names)
