"""Crashes and partitions injected at specific steps of a membership change. Random faults rarely hit these steps."""

import random
from typing import TYPE_CHECKING, Any

from leaderlease.paxos.membership import MEMBER_KEY
from leaderlease.paxos.messages import Accept, Accepted, CopyPage, Following

if TYPE_CHECKING:
    from simulation.sim.member import Node
    from simulation.sim.world import World

STEPS = {
    "followed": 1,
    "proposed": 2,
    "accepted": 1,
    "learned": 1,
    "closed": 1,
    "stored the copy": 3,
    "opened": 1,
    "dropped registers": 3,
}
"""The weight of each step. Proposing is rare and a write has many crash points, so both weigh more."""
SPANS_MS = (20.0, 20.0, 300.0, 300.0, 2_500.0, 8_000.0)
"""Durations of an interruption. The longest exceeds the time for which a removed node keeps running."""


class Interruptions:
    """Decides at random, once per node, epoch and step, whether to interrupt the node."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._chance = random.Random(f"interruptions {world.plan.seed}")
        self._seen: set[tuple[str, int, str]] = set()

    def sent(self, node: Node, message: Any) -> None:
        """Detect a step of a membership change from a message that the node sends."""
        kind = type(message)
        if kind is Following:
            self.reached(node, "followed")
        elif kind is CopyPage and message.is_sealed:
            self.reached(node, "closed")
        elif kind in (Accept, Accepted) and message.key == MEMBER_KEY:
            self.reached(node, "proposed" if kind is Accept else "accepted")

    def reached(self, node: Node, step: str) -> None:
        """Randomly crash or partition a node that has just taken one of ``STEPS``."""
        world, chance = self._world, self._chance
        place = (node.member, world.roster.latest.epoch, step)
        if world.is_healed or place in self._seen:
            return
        self._seen.add(place)
        if world.ambushes:
            world.ambushes.reached(node, step)
        world.counts[f"a node {step}"] += 1
        if chance.random() >= world.plan.interruptions * STEPS[step]:
            return
        span_ms = chance.choice(SPANS_MS)
        if chance.random() < 0.5:
            node.process.left = chance.choice([1, 1, 2, 3, 5, 8])
            node.process.on_countdown = lambda: self._crash(node, step, span_ms)
            return
        world.counts[f"a node was cut off when it {step}"] += 1
        others = [other for other in world.plan.node_names if other != node.name]
        pairs = [pair for other in others for pair in ((node.name, other), (other, node.name))]
        share = chance.choice([0.5, 1.0])
        world.faults.cut([pair for pair in pairs if chance.random() < share], f"{node.name}, which {step}", span_ms)

    def _crash(self, node: Node, step: str, span_ms: float) -> None:
        world = self._world
        world.counts[f"a node crashed when it {step}"] += 1
        world.pause_ms = span_ms
        # A large copy takes many transactions, so any prefix of it may be durable.
        node.die(f"killed when it {step}", written=self._chance.randint(0, node.storage.queued))
        world.pause_ms = None
