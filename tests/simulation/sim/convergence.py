"""Writes registers of every kind during the faults, and checks that each member has them all afterwards (V3, R5).

Nothing writes these registers after the faults, so only the comparisons between members can repair them.
"""

import random
from collections import Counter
from typing import TYPE_CHECKING, Final

from leaderlease.node.engine.grants.carried_values import CONFIRMED, LOCKS_KEY
from leaderlease.node.engine.requests.auth import KEYS_KEY, encode_keys
from leaderlease.paxos.ballot import ZERO
from leaderlease.paxos.membership import CLOSING_KEY
from leaderlease.wire.session import Spec
from support.nodes import JWKS

if TYPE_CHECKING:
    from simulation.sim.member import Node
    from simulation.sim.world import World

KINDS: Final = ("a declaration", "a withdrawal", "token keys", "the confirmation of an era")
WRITE_EVERY_MS: Final = 700.0
REPAIR_MS: Final = 120_000.0
"""The time allowed for all members to get what they have missed. A read that repairs a value may wait for 32 s."""
LOOK_MS: Final = 500.0


class Writes:
    """Writes the registers that are not leases, through random nodes, until the faults stop."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._chance = random.Random(f"writes {world.plan.seed}")

    def go_on(self) -> None:
        """Start one write, and schedule the next."""
        world, chance = self._world, self._chance
        if world.is_healed:
            return
        if nodes := [node for node in world.nodes.values() if node.is_running and node.is_serving]:
            self._write(chance.choice(nodes), chance.choice(KINDS))
        world.engine.later(chance.expovariate(1 / WRITE_EVERY_MS), self.go_on)

    def _write(self, node: Node, kind: str) -> None:
        declarations, number = node.sessions.declarations, self._chance.randrange(4)

        def on_end(generation: int, code: str, text: str) -> None:
            self._world.counts[f"written: {kind}"] += not code

        if kind == "token keys":
            declarations.write(KEYS_KEY, encode_keys(f"issuer-{number}", "sim", JWKS), on_end)
        elif kind == "the confirmation of an era":
            declarations.write(LOCKS_KEY, CONFIRMED, on_end)
        else:
            declarations.declare(f"sim/d{number}", Spec(1_000) if kind == "a declaration" else None, on_end)


def check_convergence(world: World) -> None:
    """Run until each member has every value that a majority has accepted in this epoch. A copy brought the others."""
    until_ms = world.engine.now + REPAIR_MS
    while missed := _missed(world):
        world.counts["a member lacked a value after the faults"] += 1
        if world.engine.now >= until_ms:
            world.referee.violated(f"convergence: {REPAIR_MS:g} ms after the faults {missed} (V3)")
        world.engine.run(world.engine.now + LOOK_MS)


def _missed(world: World) -> str:
    latest = world.roster.latest
    nodes = [node for node in world.nodes.values() if node.is_running and latest.member(node.member) is not None]
    accepted = Counter(
        (key, record.accepted)
        for node in nodes
        for key, record in node.disk.records.items()
        if key != CLOSING_KEY and record.value is not None and record.accepted.epoch == latest.epoch
    )
    for (key, ballot), count in accepted.items():
        for node in nodes if 2 * count > len(latest.members) else ():
            record = node.disk.records.get(key)
            if (record.accepted if record is not None else ZERO) < ballot:
                return f"{node.name} lacks {ballot} of {key}"
    return ""
