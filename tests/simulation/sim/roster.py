"""The current and former members of a simulated quorum, and their disks."""

from typing import TYPE_CHECKING
from uuid import UUID

from leaderlease.conventions.eras import cluster_of
from leaderlease.paxos.acceptor import Record
from leaderlease.paxos.membership import MEMBER_KEY, Configuration, configuration_value, first_configuration
from simulation.sim.disk import Rows

if TYPE_CHECKING:
    from simulation.sim.world import World

CLUSTER = "6f1c1a52-6a3c-4b0f-8a0b-2f0c7d9e1a11"


class Roster:
    """The configurations and disks of one run.

    Attributes:
        configurations: The configurations chosen in this era, oldest first.
        gone: Lost or removed disks, in their final state.
    """

    def __init__(self, world: World) -> None:
        self._world = world
        self.configurations: list[Configuration] = []
        self.gone: list[Rows] = []

    def found(self, names: list[str], era: int = 0) -> None:
        """Initialize the disks of these machines as the first members of a new quorum."""
        members = {self._new_uuid(name): (name, f"{name}/peer") for name in names}
        first = first_configuration(cluster_of(CLUSTER, era), members, era)
        self.configurations = [first]
        self._world.chronicle.chosen(first)
        ballot, value = configuration_value(first)
        for member in first.members:
            disk = self._world.disks[member.name] = Rows(member.uuid)
            disk.format(first)
            if self._world.plan.changes:
                disk.write([(MEMBER_KEY, Record(MEMBER_KEY, ballot, ballot, value))])

    @property
    def latest(self) -> Configuration:
        """The latest configuration known to any node."""
        return self.configurations[-1]

    def chosen(self, configuration: Configuration) -> None:
        """Record a chosen configuration, and check that its epoch has no other configuration (K1)."""
        if configuration.epoch == self.latest.epoch + 1:
            self.configurations.append(configuration)
            self._world.chronicle.chosen(configuration)
        elif configuration not in self.configurations:
            self._world.referee.violated(f"agreement: epoch {configuration.epoch} has two sets of members (K1)")

    def disks(self) -> list[Rows]:
        """Return all disks that members currently use or have used."""
        return [*self._world.honest_disks(), *self.gone]

    def opened(self, configuration: Configuration) -> set[str]:
        """Return the members whose disks record that they have entered this configuration's epoch or a later epoch."""
        return {
            disk.member
            for disk in self.disks()
            if disk.configuration is not None and disk.configuration.epoch >= configuration.epoch
        } & configuration.quorum().members

    def deciding(self) -> Configuration:
        """Return the latest configuration whose epoch has been entered by a majority of its members."""
        latest = self.latest
        return latest if latest.epoch == 1 or latest.quorum().is_met(self.opened(latest)) else self.configurations[-2]

    def ask_peers(self, name: str) -> Configuration | None:
        """Return the latest configuration known to the members that node ``name`` can reach.

        This simulates what ``lifecycle.decision`` does for a node with an empty disk.
        """
        blocked = self._world.network.blocked
        found = [
            node.configuration
            for other, node in self._world.nodes.items()
            if node.is_running and not node.is_learner and (name, other) not in blocked and (other, name) not in blocked
        ]
        return max(found, key=lambda configuration: configuration.epoch, default=None)

    def _new_uuid(self, name: str) -> str:
        """Return the UUID for a new disk. Runs without membership changes use a readable name instead."""
        if not self._world.plan.changes:
            return f"{int(name[1:]):08x}-member"
        return str(UUID(int=self._world.engine.random.getrandbits(128)))

    def take_disk(self, name: str) -> None:
        """Stop the node on the named machine and remove its disk, if any."""
        world = self._world
        if name in world.nodes:
            world.nodes[name].die("has lost its disk", loses_write=True)
        if name in world.disks:
            self.gone.append(world.disks.pop(name))
        world.backups[name] = []
        world.refuses_to_start.discard(name)

    def start_blank(self, name: str) -> str:
        """Start a node with an empty disk on the named machine, and return its UUID."""
        self.take_disk(name)
        disk = self._world.disks[name] = Rows(self._new_uuid(name))
        disk.format_blank()
        self._world.start_node(name)
        return disk.member
