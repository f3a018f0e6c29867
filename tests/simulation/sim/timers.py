"""Checks the members' lease timers at the start of each epoch against the simulated time (F10).

- No timer expires while the holder still considers its lease valid. Only a member that opens the epoch late is exempt,
  because the others may have renewed the lease.
- No timer expires later than the latest timer before the change, plus the pause that the change caused.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from leaderlease.paxos.membership import Configuration
from leaderlease.paxos.messages import CopyPage, Moved
from leaderlease.paxos.register import lease_name

if TYPE_CHECKING:
    from simulation.sim.member import Node
    from simulation.sim.world import World

ROUNDING_MS = 4.0
"""The tolerance for rounding: the source and the receiver both read their clocks in whole milliseconds."""


class TimerChecker:
    """Checks the lease timers at each epoch change in a simulator run."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._latest_ms: dict[tuple[str, str], float] = {}
        """The latest expiry of any member's timer, by lease and nonce, assuming the slowest allowed clock."""
        self._chosen_ms: dict[tuple[str, int], float] = {}

    def sent(self, node: Node, message: Any) -> None:
        """Inspect an outgoing message, and record the start of a membership change or the sender's lease timers."""
        if type(message) is Moved:
            chosen = message.configuration
            self._chosen_ms.setdefault((chosen.cluster, chosen.epoch), self._world.engine.now)
        elif type(message) is CopyPage and message.timers is not None and message.timers.keys:
            self.note(node)

    def note(self, node: Node) -> None:
        """Record when a member's lease timers expire, because other members may copy those timers."""
        now, slowest = self._world.engine.now, 1 - self._world.plan.rho_ppm / 1e6
        for key, nonce, left_ms in _timers(node):
            self._latest_ms[key, nonce] = max(self._latest_ms.get((key, nonce), 0.0), now + left_ms / slowest)

    def opened(self, node: Node, configuration: Configuration) -> None:
        """Check that no lease timer expires too early or too late when a node opens an epoch."""
        world, rate = self._world, node.process.clock.rates[0]
        now, referee = world.engine.now, world.referee
        is_late = node.driver.quorum.is_met(world.roster.opened(configuration) - {node.member})
        pause_ms = now - self._chosen_ms.get((configuration.cluster, configuration.epoch), now)
        for key, nonce, left_ms in _timers(node):
            world.counts["a timer was carried into an epoch" if left_ms else "a change found a lease expired"] += 1
            end_ms = now + left_ms / rate
            if not is_late and referee.believes_until(lease_name(key), nonce) > end_ms:
                referee.violated(f"belief: {node.name} opens with a timer for {key} that ends before its holder (F10)")
            if left_ms and end_ms > self._latest_ms.get((key, nonce), 0.0) + pause_ms + ROUNDING_MS:
                referee.violated(f"epoch: {node.name} opens with more time for {key} than any member had left (F10)")


def _timers(node: Node) -> Iterator[tuple[str, str, int]]:
    """Yield the key, holder nonce and remaining time of each timed lease that has not been released."""
    now_ms = node.ports.now_ms()
    for key, register in node.driver.acceptor.registers.items():
        value, left_ms = register.value, register.remaining_ms(now_ms)
        if value is not None and value.holder is not None and left_ms is not None and not register.is_released:
            yield key, value.nonce, left_ms
