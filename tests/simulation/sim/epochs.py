"""Checks for epochs and eras, based only on messages and disks and never on a node's internal state.

- A member never replies in two epochs at once. It replies only in an epoch that is recorded as open on its disk. It
  stops replying in that epoch once it has reported that it no longer votes, has restarted on a disk that records the
  epoch as closed, or has opened a later epoch (K2, K4).
- An epoch opens only after a majority of the previous epoch's members have durably left that epoch (K3).
- Terms increase across eras and compactions. A new term exceeds the minimum term and all terms of earlier eras.
"""

from typing import TYPE_CHECKING, Any

from leaderlease.paxos.membership import CLOSING_KEY, Configuration
from leaderlease.paxos.messages import Accept, Accepted, CopyPage, Peek, Peeked, Promise, Renew, Renewed
from leaderlease.paxos.register import LEASE
from simulation.sim.disk import Rows

if TYPE_CHECKING:
    from simulation.sim.member import Node
    from simulation.sim.world import World


def _first_epoch(disk: Rows) -> int:
    """Return the earliest epoch in which a node that uses this disk may still reply to requests."""
    closing = disk.records.get(CLOSING_KEY)
    closed_by = closing.value.term if closing is not None and closing.value is not None else 0
    return max(closed_by, disk.configuration.epoch if disk.configuration is not None else 0)


class EpochChecker:
    """Checks the epoch rules during one run.

    Attributes:
        longest_grant_ms: The longest duration plus lock delay that was ever proposed.
    """

    def __init__(self, world: World) -> None:
        self._world = world
        self._first: dict[str, int] = {}
        self._asked_in: dict[tuple[str, type, int], int] = {}
        self._terms: set[tuple[int, str, int, str]] = set()
        self._highest: dict[int, int] = {}
        self.longest_grant_ms = 0

    def started(self, node: Node) -> None:
        """Record which epoch is stored on a node's disk when the node starts."""
        self._advance(node, _first_epoch(node.disk))

    def opened(self, node: Node, configuration: Configuration) -> None:
        """Check that a majority has durably left the previous epoch."""
        epoch, roster = configuration.epoch, self._world.roster
        self._advance(node, epoch)
        left = {disk.member for disk in roster.disks() if _first_epoch(disk) >= epoch}
        if not roster.configurations[epoch - 2].quorum().is_met(left):
            self._world.referee.violated(f"epoch: {node.name} opens {epoch} while {epoch - 1} can still decide (K3)")

    def sent(self, node: Node, target: str, message: Any) -> None:
        """Check a message that a node is about to send."""
        kind = type(message)
        if kind is Renew:
            self._asked_in[node.member, Renewed, message.attempt] = message.epoch
        elif kind is Peek:
            self._asked_in[node.member, Peeked, message.request] = message.epoch
        elif kind is Renewed and not message.epoch:
            self._answers(node, self._asked_in[target, Renewed, message.attempt])
        elif kind is Peeked:
            self._answers(node, self._asked_in[target, Peeked, message.request])
        elif kind in (Promise, Accepted):
            self._answers(node, message.ballot.epoch)
        elif kind is CopyPage and message.is_sealed:
            self._advance(node, message.epoch + 1)
        elif kind is Accept:
            self.proposed(node, message)

    def proposed(self, node: Node, message: Accept) -> None:
        """Check that a new term exceeds the minimum term and all terms proposed before the last recovery."""
        value, world = message.value, self._world
        if value.holder is None or not message.key.startswith(LEASE):
            return
        configuration = world.roster.configurations[message.epoch - 1]
        era = configuration.era
        if (term := (era, message.key, value.term, value.nonce)) in self._terms:
            return
        self._terms.add(term)
        floor = max([configuration.floor, *(highest for other, highest in self._highest.items() if other < era)])
        if value.term <= floor:
            world.referee.violated(f"tokens: {node.name} proposes term {value.term} of {message.key} after {floor}")
        world.counts["a term of a later era"] += era > 0
        self._highest[era] = max(self._highest.get(era, 0), value.term)
        self.longest_grant_ms = max(self.longest_grant_ms, (value.duration_ms or 0) + value.lock_delay_ms)

    def _advance(self, node: Node, epoch: int) -> None:
        self._first[node.member] = max(self._first.get(node.member, 0), epoch)

    def _answers(self, node: Node, epoch: int) -> None:
        opened = node.disk.configuration
        if opened is None or opened.epoch < epoch:
            self._world.referee.violated(f"epoch: {node.name} answers in {epoch}, which its disk has not opened (K4)")
        if epoch < self._first[node.member]:
            self._world.referee.violated(f"epoch: {node.name} answers in {epoch}, which has ended for it (K2)")
