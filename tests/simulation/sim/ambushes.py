"""Faults that begin at one step of the protocol and end at another, while the members keep changing.

Faults at random times almost never meet two narrow windows in one run, such as a grant that is on its way and an epoch
that only some members have opened.
"""

import random
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, Final

from leaderlease.paxos.messages import Accept, CopyPage, Prepare, Release
from leaderlease.paxos.register import LEASE

if TYPE_CHECKING:
    from simulation.sim.actor import Actor
    from simulation.sim.member import Node
    from simulation.sim.world import World

BEGINNINGS: Final = {
    "is granted a lease": (0.8, 0.2),
    "asks for promises": (0.01, 0.02),
    "proposes": (0.05, 0.8),
    "announces a release": (0.05, 0.1),
    "stores a copy": (0.05, 0.05),
    "stores a copy in silence": (0.2, 0.8),
}
"""The steps at which a fault may begin, with its probability while no client is paused, and while one is."""
ENDS: Final = ("learned", "closed", "opened", "opened", "opened")
"""The steps of a change of members for which the end of a fault may wait. See ``interruptions.STEPS``."""
SENT: Final = {Prepare: "asks for promises", Accept: "proposes", Release: "announces a release"}
WAIT_MAX_MS: Final = 500.0
"""How long the end of a fault waits for its step."""
LOOK_MS: Final = 10.0
CALM_MS: Final = 3_000.0
"""The average time between changes of members while no node is silent."""


class Ambushes:
    """Pauses a client, silences a node or stalls a disk at the moment when it takes a step."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._chance = random.Random(f"ambushes {world.plan.seed}")
        self._victims: dict[str, Callable[[], None]] = {}
        """The hosts that suffer a fault, each with the call that ends it."""
        self._waiting: dict[str, list[Callable[[], None]]] = {}
        self._last: dict[str, Any] = {}

    def granted(self, actor: Actor, read: Callable[[], None]) -> bool:
        """Maybe pause a client before it reads a grant. If so, return True, and call ``read`` after the pause."""
        process = actor.process
        if not self._strikes(process.host, "is granted a lease"):
            return False
        process.stop()
        self._world.chronicle.paused(process)

        def end() -> None:
            process.go_on()
            self._world.chronicle.paused(process)
            # A process that wakes may run its timers some time before it reads its sockets.
            process.later(self._moment_ms(), read)

        self._last_until(process.host, self._chance.uniform(0.8, 1.3) * self._world.some_duration_ms(), end)
        return True

    def loses(self, node: Node, member: str, message: Any) -> bool:
        """Return whether the network loses a message. A silent node loses its requests about leases, and its pages."""
        step = SENT.get(type(message))
        if step is not None and message.key.startswith(LEASE):
            # A broadcast is one step.
            is_new, self._last[node.name] = self._last.get(node.name) is not message, message
            if is_new and self._strikes(node.name, step):
                self._last_until(node.name, self._moment_ms(), lambda: None)
        elif type(message) is not CopyPage:
            return False
        if node.name not in self._victims:
            return False
        for target in node.configuration.members:
            if target.uuid == member:
                self._world.chronicle.broken(node.name, target.name)
        return True

    def reached(self, node: Node, step: str) -> None:
        """End the faults that wait for this step of a change of members."""
        for end in self._waiting.pop(step, ()):
            self._world.engine.later(self._moment_ms() * self._chance.choice([1, 3, 8]), end)

    def stores_copy(self, node: Node) -> None:
        """Maybe stall the disk of a member that has chosen its sources."""
        step = "stores a copy in silence" if node.name in self._victims else "stores a copy"
        if self._strikes(f"the disk of {node.name}", step):
            stall_ms = self._chance.uniform(0.1, 1.0) * self._world.some_duration_ms()
            node.platter.stalled_until = self._world.engine.now + stall_ms

    def until_a_node_is_silent(self) -> Iterator[float]:
        """Yield the waits of an administrator who changes the members when a node is silent, or else now and then."""
        yield LOOK_MS
        while not (self._is_a_node_silent() or self._world.is_healed or self._chance.random() < LOOK_MS / CALM_MS):
            yield LOOK_MS

    def heal(self) -> None:
        """End all faults."""
        while self._victims:
            self._victims.popitem()[1]()

    def _is_a_node_silent(self) -> bool:
        return any(host in self._world.nodes for host in self._victims)

    def _moment_ms(self) -> float:
        plan = self._world.plan
        return self._chance.random() * (4 * plan.weather.latency_ms + plan.fsync_ms)

    def _strikes(self, host: str, step: str) -> bool:
        world = self._world
        probability = BEGINNINGS[step][any(victim in world.actors for victim in self._victims)]
        if world.is_healed or host in self._victims or self._chance.random() >= probability:
            return False
        world.counts[f"ambush: {step}"] += 1
        world.engine.say("fault", f"{host} is ambushed when it {step}")
        return True

    def _last_until(self, host: str, least_ms: float, undo: Callable[[], None]) -> None:
        """End a fault after ``least_ms``, at the next step of a random kind."""
        engine, step = self._world.engine, self._chance.choice(ENDS)
        self._victims[host] = undo

        def end() -> None:
            if self._victims.get(host) is undo:
                engine.say("fault", f"the ambush of {host} ends")
                self._victims.pop(host)()

        engine.later(least_ms, lambda: self._waiting.setdefault(step, []).append(end))
        engine.later(least_ms + WAIT_MAX_MS, end)
