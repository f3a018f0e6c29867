"""Checks that no renewal begins after another client was told that the lease is no longer renewed (S7).

Members keep that order only in memory. So a renewal is excused if a majority got the order, and restarts or changes of
members have left a majority without it. After any smaller loss, each majority has a member that must refuse.
"""

from typing import TYPE_CHECKING

from leaderlease.client.core.campaign import Campaign
from leaderlease.paxos.messages import StepDown

if TYPE_CHECKING:
    from simulation.sim.member import Node
    from simulation.sim.world import World


class Orders:
    """The orders to stop renewing in one run. All times are on the clock of the holder."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._confirmed_ms: dict[str, float] = {}
        """By nonce: when its release succeeded."""
        self._heard_ms: dict[tuple[str, int], dict[Node, float]] = {}
        """By nonce and term: when the order first reached each process."""

    def heard(self, node: Node, order: StepDown) -> None:
        """Record that a process has got an order."""
        if holder := self._world.referee.live_nonces.get(order.nonce):
            self._heard_ms.setdefault((order.nonce, order.term), {}).setdefault(node, holder.clock().boot_ms)

    def confirmed(self, nonce: str) -> None:
        """Record that a release by nonce has succeeded while its holder still held the lease."""
        self._confirmed_ms.setdefault(nonce, self._world.referee.live_nonces[nonce].clock().boot_ms)

    def forbid(self, campaign: Campaign) -> bool:
        """Return whether the latest renewal of a holder should have failed."""
        world, nonce, belief = self._world, campaign.holder.nonce, campaign.belief
        confirmed_ms = self._confirmed_ms.get(nonce)
        if confirmed_ms is None or belief is None or belief.basis.boot_ms <= confirmed_ms:
            return False
        heard_ms = self._heard_ms.get((nonce, campaign.term), {})
        informed = [node for node, at_ms in heard_ms.items() if at_ms < belief.basis.boot_ms]
        got = {node.member for node in informed}
        if not any(one.quorum().is_met(got) for one in world.roster.configurations):
            return True
        kept = {node.member for node in informed if world.nodes.get(node.name) is node}
        quorum = world.roster.deciding().quorum()
        is_excused = quorum.is_met(quorum.members - kept)
        world.counts["a holder renewed at a majority that had lost the order of its release"] += is_excused
        return not is_excused
