"""Five hosts, their disks and the cuts between them, as values. A host holds the product's own ``Facts``."""

from functools import lru_cache
from pathlib import Path
from typing import Any, Final, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from leaderlease.controller.quorums.record import Record as StoredRecord
from leaderlease.node.config import NodeConfig
from leaderlease.node.lifecycle.carried import Carried
from leaderlease.node.lifecycle.facts import Disk, Facts
from leaderlease.paxos.membership import Configuration
from leaderlease.paxos.register import Record
from leaderlease.storage.base import Boot
from leaderlease.wire.standing import NO_ERA, VOTING

HOSTS: Final = "abcde"
OPERATOR, API_SERVER = "o", "k"
"""Their ends of a cut. A host that is cut off from the API server is not Ready."""
CLUSTER: Final = "f840c71a-f244-42b5-9ac0-461d9bdf7afc"
GRANT_S: Final = 10.0
"""The usual longest grant, and the time that passes in one ``wait``."""
LONG_GRANT_S: Final = 2 * GRANT_S
FIRST_BOOT: Final = Boot(1, "first")
DOWN: Final = "down"
NEVER: Final = 99
"""An era that no sequence reaches."""
RESULTS_MAX: Final = 50_000
"""Results that are kept for each pure function. Many sequences lead through the same steps."""

remembered = lru_cache(maxsize=RESULTS_MAX)


class Violated(Exception):
    """A property is broken although the nodes could have known."""


def require(is_true: object, otherwise: str) -> None:
    if not is_true:
        raise Violated(otherwise)


class Truth(Struct, frozen=True, kw_only=True):
    """What has really happened to a data directory. The product never sees it.

    Attributes:
        history: The number of the founding from which its data comes.
        held: The highest era that it has held.
        met: The highest era that it, or a peer that it has heard, has held.
        is_restored: Its data comes from the snapshot.
        is_warned: It has heard evidence against the vote of its data.
        has_lock: It, or a founder of its era, has stored the permanent lock of a holder that still works.
        declared: Era, number and body of the newest declaration that it, or a founder of its era, has stored.
        flag_era: The first era in which it, or a founder of its era, has voted with ``--locks-ended``.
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
    """One machine with one node.

    Attributes:
        state: ``DOWN``, or the state in its standing.
        joined: The members from which it copies as a learner.
        is_timed: It exits if it waits for long, and a supervisor starts it again.
        is_removed: Its disk shows that an epoch has ended its membership (K8).
        is_earlier: It runs an earlier release.
        pod_uid: Of its pod, in Kubernetes.
        formats: How many disk identities it has used.
        saw_quorum: Truth: it has heard a quorum of other hosts since a person started it.
        holder_s: Truth: how long a holder may still work, as far as this host could know.
    """

    name: str
    facts: Facts
    registers: tuple[Record, ...] = ()
    carried: tuple[Carried, ...] = ()
    state: str = DOWN
    joined: Configuration | None = None
    is_timed: bool = False
    is_removed: bool = False
    is_earlier: bool = False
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
        """The hosts in its ``--peers``."""
        return "".join(name_at(address) for _, address in self.settings.peers)

    @property
    def member(self) -> str:
        return self.facts.disk.member

    @property
    def configuration(self) -> Configuration | None:
        return self.facts.disk.configuration

    def but(self, **fields: Any) -> "Host":
        return replace(self, **fields)

    def with_facts(self, **fields: Any) -> "Host":
        return self.but(facts=replace(self.facts, **fields))

    def with_settings(self, **fields: Any) -> "Host":
        return self.with_facts(settings=replace(self.settings, **fields))

    def with_disk(self, **fields: Any) -> "Host":
        return self.with_facts(disk=replace(self.facts.disk, **fields))

    def with_truth(self, **fields: Any) -> "Host":
        return self.but(truth=replace(self.truth, **fields))

    def with_record(self, record: Record) -> "Host":
        records = {one.key: one for one in (*self.registers, record)}
        return self.but(registers=tuple(records[key] for key in sorted(records)))

    def stopped(self) -> "Host":
        """Return the host without all that only its process knew."""
        old = self.facts
        facts = Facts(settings=old.settings, disk=old.disk, memory=old.memory, listed=old.listed)
        return self.but(facts=facts, state=DOWN, joined=None, is_timed=False, saw_quorum=False)

    def formatted(self) -> "Host":
        """Return the host with blank data under a new identity, in the same directory."""
        formats = self.formats + 1
        blank = self.but(formats=formats, registers=(), carried=(), is_removed=False)
        blank = blank.with_facts(disk=Disk(member=f"{self.name}{formats}", boot=FIRST_BOOT))
        return blank.with_truth(history=-1, is_restored=False, is_warned=False)


def address_of(name: str) -> str:
    return f"{name}:7401"


def name_at(address: str) -> str:
    return address.partition(":")[0]


def member_on(configuration: Configuration | None, name: str) -> str:
    """Return the identity of the member on a host; empty if there is none."""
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
    """Return the same object for equal hosts, so that comparing two worlds is quick."""
    return host


class Kubernetes(Struct, frozen=True, kw_only=True, cache_hash=True):
    """The objects of one installation, and the record that outlives it.

    Attributes:
        pods: The hosts of its pods; empty after an uninstall.
        data: The ConfigMap of the nodes.
        give_up, locks_ended: The annotations.
        longest_grant_s: Of the declared leases.
        is_judged: Truth: the operator has seen this value of ``give_up``.
        has_worked: Truth: the operator has recorded a working quorum in this installation.
        is_forgotten: Truth: the CRDs were deleted.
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
    """Everything.

    Attributes:
        cut: Pairs of names, in both orders, that cannot reach each other.
        snapshot: The hosts when their disks were copied. Every node has restarted since.
        kubernetes: None outside Kubernetes.
        founded: Truth: the era of each founding.
        locked_in: Truth: the era of a permanent holder that still works.
        declarations: Truth: how many were written.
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

    def put(self, *changed: Host) -> "World":
        hosts = list(self.hosts)
        for host in changed:
            hosts[HOSTS.index(host.name)] = _one(host)
        return self._replace(hosts=tuple(hosts))

    def reached(self, name: str, among: str = HOSTS) -> list[Host]:
        """Return the running hosts that ``name`` can reach."""
        return [host for host in self.named(among) if host.state != DOWN and name + host.name not in self.cut]


class Quorum(NamedTuple):
    """A majority of voters that one of them reaches. Paxos is assumed: it grants at once."""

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
