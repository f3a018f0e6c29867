"""Makes simulated nodes move vacant leases to their disks (V1 to V5). ``shelves.py`` checks what they do with them.

A real node keeps 10,000 vacant leases in memory and compares sums every 10 s. A run has few leases and lasts seconds,
so these limits are lowered for its duration.
"""

import random
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING
from unittest.mock import patch

from leaderlease.node.engine.core import vacant
from leaderlease.node.engine.members import catchup, compaction, differences
from leaderlease.paxos import copies, unloaded
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Holder, Value
from leaderlease.paxos.register import LEASE, Record
from simulation.sim.shelves import ShelfChecker

if TYPE_CHECKING:
    from simulation.sim.member import Node
    from simulation.sim.world import World

FORMER = Holder("former", "", "f" * 32)
"""The last holder of the leases with which disks start."""


class Vacancies:
    """Fills the disks with vacant leases, and leaves the clients' leases idle from time to time."""

    def __init__(self, world: World) -> None:
        assert world.plan.shelving is not None
        self._world, self._shelving = world, world.plan.shelving
        self._chance = random.Random(f"vacancies {world.plan.seed}")
        self.checker = ShelfChecker(world)

    @contextmanager
    def limits(self) -> Iterator[None]:
        """Lower the limits of all nodes, and restore them afterwards."""
        shelving = self._shelving
        with ExitStack() as stack:
            for module, name, value in (
                (unloaded, "VACANT_KEPT", shelving.kept),
                (vacant, "SWEEP_MS", shelving.sweep_ms),
                (vacant, "SWEEP_MAX_MS", 2 * shelving.sweep_ms),
                (vacant, "EXPIRED_KEPT_MS", shelving.expired_kept_ms),
                (vacant, "PAGE_RECORDS", shelving.page),
                (copies, "COPY_PAGE_MAX", 2 * shelving.page),
                (compaction, "DROPS_PER_TURN", shelving.page),
                (catchup, "DIGEST_PERIOD_MS", shelving.digest_ms),
                (differences, "ROUNDS_MAX", 8),
            ):
                stack.enter_context(patch.object(module, name, value))
            stack.enter_context(self.checker.watching_plans())
            yield

    def fill(self) -> None:
        """Put leases that nobody asks for on the first disks. Each is missing or outdated on some of them."""
        world, chance = self._world, self._chance
        for number in range(self._shelving.stored):
            key, term = f"{LEASE}sim/k{number}", chance.randint(2, 4)
            for disk in world.disks.values():
                if (behind := chance.choice([0, 0, 0, 0, 0, 1, None])) is not None:
                    ballot, value = Ballot(term - behind, "former", 1), Value(term - behind, FORMER)
                    is_released = chance.random() < 0.2 if number % 3 else True
                    disk.write([(key, Record(key, ballot, ballot, value, is_released, not is_released))])
                    world.referee.was_released(key, ballot, value)

    def begin(self) -> None:
        """Start to leave leases idle, and to check the nodes."""
        self._world.engine.later(0.0, self._idle)
        self.checker.look()

    def started(self, node: Node) -> None:
        """Check a new node from now on."""
        self.checker.started(node)

    def _idle(self) -> None:
        """End the idle time of all leases, and begin it for others: by a release, or else by their expiry."""
        world, chance = self._world, self._chance
        if world.is_healed:
            return
        if world.idle and chance.random() < 0.7:
            world.end_idling()
        else:
            idle = [lease.name for lease in world.plan.leases if chance.random() < 0.8]
            world.idle.update(idle)
            for actor in list(world.actors.values()):
                if actor.process.is_dead or actor.process.is_stopped:
                    continue
                is_killed = chance.random() < 0.25
                for name in idle if not is_killed else ():
                    actor.abandon(name)
                    actor.release(name, "")
                if is_killed:
                    actor.die("killed, so that its leases expire")
                    world.client_died(actor)
        span_ms = world.some_duration_ms() + 4 * self._shelving.sweep_ms
        world.engine.later(span_ms * (0.2 + 1.5 * chance.random()), self._idle)
