"""An immutable model of five hosts, their disks and network partitions, built on the production ``Facts`` class."""

from functools import lru_cache
from pathlib import Path
from typing import Any, Final, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from leaderlease.controller.quorums.record import Record as StoredRecord
from leaderlease.node.config import NodeConfig
from leaderlease.node.lifecycle.carried import Carried
from leaderlease.node.lifecycle.facts import Disk, Facts
from leaderlease.node.storage.base import Boot
from leaderlease.paxos.membership import Configuration
from leaderlease.paxos.register import Record
from leaderlease.wire.standing import NO_ERA, VOTING

HOSTS: Final = "abcde"
OPERATOR, API_SERVER = "o", "k"
"""The names of the operator and API server in partitions. A host that cannot reach the API server is not Ready."""
CLUSTER: Final = "f840c71a-f244-42b5-9ac0-461d9bdf7afc"
GRANT_S: Final = 10.0
"""The default maximum lease duration, which is also the time that one ``wait`` action takes."""
LONG_GRANT_S: Final = 2 * GRANT_S
FIRST_BOOT: Final = Boot(1, "first")
DOWN: Final = "down"
NEVER: Final = 99
"""An era number higher than any that the explored action sequences reach."""
RESULTS_MAX: Final = 50_000
"""The cache size for each pure function. Many sequences share the same steps."""

remembered = lru_cache(maxsize=RESULTS_MAX)


class Violated(Exception):
    """An invariant was violated although the nodes had the information to prevent it."""


def require(is_true: object, otherwise: str) -> None:
    if not is_true:
        raise Violated(otherwise)


class Truth(Struct, frozen=True, kw_only=True):
    """The ground truth about a node's data directory, which is hidden from the production code.

    Attributes:
        history: The index of the bootstrap from which the data originates.
        held: The highest era that the node has stored.
        met: The highest era stored by the node or by any peer from which the node has received a hello.
        is_restored: Whether the data was restored from the snapshot.
        is_warned: Whether the node has received evidence that it must not vote with this data.
        has_lock: Whether the node or a founding member of its era stored a permanent lock whose holder still runs.
        declared: The era, number and body of the newest declaration on the node or a founding member of its era.
        flag_era: The first era in which the node or a founding member of its era voted with ``--locks-ended``.
    """

    history: int = -1
    held: int = NO_ERA
    met: int = NO_ERA
    is_restored: bool = False
    is_warned: bool = False
    has_lock: bool = False
    declared: tuple[int, int, bytes] = (NO_ERA, 0, b"")
    flag_era: int = NEVER


class Host(Struct, frozen=True, kw_only=True, cache_hash=True):
    """A modeled machine that runs a single node.

    Attributes:
        state: ``DOWN``, or the lifecycle state that the node reports.
        joined: The configuration whose members the node copies data from while it is a learner.
        is_timed: Whether the node exits after the bootstrap timeout and is restarted by a supervisor.
        is_removed: Whether the disk records that the node was removed from the cluster (K8).
        pod_uid: The UID of the node's pod, if it runs in Kubernetes.
        formats: The number of times that the disk has been given a new identity.
        saw_quorum: Ground truth: whether the node has met a quorum of other hosts since an administrator started it.
        holder_s: Ground truth: how long a holder may still be active, as far as this host could know.
    """

    name: str
    facts: Facts
    registers: tuple[Record, ...] = ()
    carried: tuple[Carried, ...] = ()
    state: str = DOWN
    joined: Configuration | None = None
    is_timed: bool = False
    is_removed: bool = False
    pod_uid: str = ""
    formats: int = 0
    truth: Truth = Truth()
    saw_quorum: bool = False
    holder_s: float = 0.0

    @property
    def settings(self) -> NodeConfig:
        return self.facts.settings

    @property
    def founders(self) -> str:
        """The names of the hosts listed in the node's ``--peers`` option."""
        return "".join(name_at(address) for _, address in self.settings.peers)

    @property
    def member(self) -> str:
        return self.facts.disk.member

    @property
    def configuration(self) -> Configuration | None:
        return self.facts.disk.configuration

    def but(self, **fields: Any) -> Host:
        return replace(self, **fields)

    def with_facts(self, **fields: Any) -> Host:
        return self.but(facts=replace(self.facts, **fields))

    def with_settings(self, **fields: Any) -> Host:
        return self.with_facts(settings=replace(self.settings, **fields))

    def with_disk(self, **fields: Any) -> Host:
        return self.with_facts(disk=replace(self.facts.disk, **fields))

    def with_truth(self, **fields: Any) -> Host:
        return self.but(truth=replace(self.truth, **fields))

    def with_record(self, record: Record) -> Host:
        records = {one.key: one for one in (*self.registers, record)}
        return self.but(registers=tuple(records[key] for key in sorted(records)))

    def stopped(self) -> Host:
        """Return the host with its process stopped and its in-memory state discarded."""
        old = self.facts
        facts = Facts(settings=old.settings, disk=old.disk, history=old.history, listed=old.listed)
        return self.but(facts=facts, state=DOWN, joined=None, is_timed=False, saw_quorum=False)

    def formatted(self) -> Host:
        """Return the host with an empty database and a new disk identity in the same data directory."""
        formats = self.formats + 1
        blank = self.but(formats=formats, registers=(), carried=(), is_removed=False)
        blank = blank.with_facts(disk=Disk(member=f"{self.name}{formats}", boot=FIRST_BOOT))
        return blank.with_truth(history=-1, is_restored=False, is_warned=False)


def address_of(name: str) -> str:
    return f"{name}:7401"


def name_at(address: str) -> str:
    return address.partition(":")[0]


def member_on(configuration: Configuration | None, name: str) -> str:
    """Return the UUID of the member on host ``name``, or an empty string if there is none."""
    members = configuration.members if configuration else ()
    return next((member.uuid for member in members if member.address == address_of(name)), "")


def peers_of(names: str) -> tuple[tuple[str, str], ...]:
    return tuple((name, address_of(name)) for name in names)


def _new_host(name: str) -> Host:
    settings = NodeConfig(
        name=name,
        data=Path("/data"),
        peers=peers_of(HOSTS),
        cluster=CLUSTER,
        join=True,
        replace_damaged=True,
        longest_grant_s=GRANT_S,
    )
    return Host(name=name, facts=Facts(settings=settings, disk=Disk(member=f"{name}0", boot=FIRST_BOOT)))


@remembered
def _one(host: Host) -> Host:
    """Intern ``host`` so that equal hosts share one object, which speeds up comparing model states."""
    return host


class Kubernetes(Struct, frozen=True, kw_only=True, cache_hash=True):
    """The Kubernetes objects of an installation, and the operator's record of the cluster, which outlives them.

    Attributes:
        pods: The hosts that run the installation's pods. Empty after an uninstall.
        data: The contents of the nodes' ConfigMap.
        give_up, locks_ended: The values of the annotations with these names.
        longest_grant_s: The longest duration of any declared lease.
        is_judged: Whether the operator has seen the current value of ``give_up`` (ground truth).
        has_worked: Whether the operator has recorded a working quorum in this installation (ground truth).
        is_forgotten: Whether the CRDs were deleted (ground truth).
    """

    pods: str = ""
    installation: str = ""
    record: StoredRecord | None = None
    data: tuple[tuple[str, str], ...] = ()
    give_up: str = ""
    locks_ended: str = ""
    longest_grant_s: float = GRANT_S
    is_judged: bool = True
    has_worked: bool = False
    is_forgotten: bool = False


class World(NamedTuple):
    """The complete state of the model.

    Attributes:
        cut: Pairs of names, in both orders, that cannot reach each other.
        snapshot: The hosts when their disks were copied. Every node has restarted since.
        kubernetes: None outside Kubernetes.
        founded: Ground truth: the era of each bootstrap.
        locked_in: Ground truth: the era of a permanent lock whose holder is still running.
        declarations: Ground truth: the number of declarations written.
    """

    hosts: tuple[Host, ...] = tuple(map(_new_host, HOSTS))
    cut: frozenset[str] = frozenset()
    snapshot: tuple[Host, ...] = ()
    kubernetes: Kubernetes | None = None
    founded: tuple[int, ...] = ()
    locked_in: int = NO_ERA
    declarations: int = 0

    def host(self, name: str) -> Host:
        return self.hosts[HOSTS.index(name)]

    def named(self, names: str) -> list[Host]:
        return [host for host in self.hosts if host.name in names]

    def put(self, *changed: Host) -> World:
        hosts = list(self.hosts)
        for host in changed:
            hosts[HOSTS.index(host.name)] = _one(host)
        return self._replace(hosts=tuple(hosts))

    def reached(self, name: str, among: str = HOSTS) -> list[Host]:
        """Return the running hosts that ``name`` can reach."""
        return [host for host in self.named(among) if host.state != DOWN and name + host.name not in self.cut]


class Quorum(NamedTuple):
    """A majority of voters that are all reachable from one voter.

    Paxos is not modeled, so a quorum grants leases immediately.
    """

    configuration: Configuration
    voters: tuple[Host, ...]

    @property
    def era(self) -> int:
        return self.configuration.era

    @property
    def history(self) -> int:
        return self.voters[0].truth.history


def quorums(world: World) -> tuple[Quorum, ...]:
    return _quorums(tuple(host for host in world.hosts if host.state == VOTING and not host.is_removed), world.cut)


@remembered
def _quorums(voters: tuple[Host, ...], cut: frozenset[str]) -> tuple[Quorum, ...]:
    found: dict[Configuration, Quorum] = {}
    for host in voters:
        mates = tuple(v for v in voters if v.configuration == host.configuration and host.name + v.name not in cut)
        assert host.configuration is not None
        if host.configuration.quorum().is_met({mate.member for mate in mates}):
            found.setdefault(host.configuration, Quorum(host.configuration, mates))
    return tuple(found.values())
