"""All that a node knows when it decides what to do with its disk. These are values; ``start`` gathers them."""

import msgspec

from leaderlease.node.config import NodeConfig
from leaderlease.paxos.membership import Configuration
from leaderlease.storage.base import Boot
from leaderlease.wire.standing import NO_ERA, Permit, Standing, Start


class Disk(msgspec.Struct, frozen=True, kw_only=True):
    """The data of a directory. Setting it aside replaces all of this.

    Attributes:
        member: Its identity; empty if it is damaged.
        configuration: None if it has never been a member.
        boot: This start, and the earlier ones.
        starts: The latest start of each member that it has met.
        has_registers: Without a configuration, these are a learner's seal, or its unfinished copy.
        longest_grant_s: The longest duration plus lock delay of a lease that it shows as held.
        is_damaged: It cannot be read, or it is another member's. Only with ``--replace-damaged``.
    """

    member: str = ""
    configuration: Configuration | None = None
    boot: Boot = Boot(0, "")
    starts: tuple[Start, ...] = ()
    has_registers: bool = False
    longest_grant_s: float = 0.0
    is_damaged: bool = False


class Memory(msgspec.Struct, frozen=True, kw_only=True):
    """What a directory keeps durably about one cluster, also when its data is set aside.

    Attributes:
        mark: The highest founded era that it has held or heard of (F4).
        barred: The identity of a disk that must never vote again (F5).
        proof: Why.
        locks_flag_era: The first era in which a node ran with ``--locks-ended`` (F8).
        copied: The cluster and the era from which a learner's copy comes.
        addresses: Those of the members on the disk that was set aside last.
    """

    mark: int = NO_ERA
    barred: str = ""
    proof: str = ""
    locks_flag_era: int | None = None
    copied: tuple[str, int] = ("", 0)
    addresses: tuple[str, ...] = ()


class Answer(msgspec.Struct, frozen=True):
    """The result of dialling one address: a standing, or why there is none. Silence proves nothing (F2)."""

    address: str
    standing: Standing | None = None
    silence: str = ""


class Facts(msgspec.Struct, frozen=True, kw_only=True):
    """The input of the decision.

    Attributes:
        listed: The highest era in ``--known-clusters``.
        permit: The latest one from an operator.
        answers: Of the latest attempt to reach every known address; None before the first.
        waited_s: How long this process has listened without voting.
        quiet_from_s: The part of that time before it last heard that an old lease may have been renewed (F3).
        earlier_founders: Name and disk identity of each founder of an earlier release that it has heard.
        listed_by: The identity of a disk of this node, and a peer whose configuration has listed it.
        veto: A voter that is not a founder, if one was heard since this process started (F3).
    """

    settings: NodeConfig
    disk: Disk
    memory: Memory = Memory()
    listed: int = NO_ERA
    permit: Permit | None = None
    answers: tuple[Answer, ...] | None = None
    waited_s: float = 0.0
    quiet_from_s: float = 0.0
    earlier_founders: frozenset[tuple[str, str]] = frozenset()
    listed_by: tuple[str, str] = ("", "")
    veto: str = ""

    @property
    def origin(self) -> str:
        """The UUID under which this node keeps its mark; empty for a blank node without ``--cluster``."""
        configuration = self.disk.configuration
        return self.settings.cluster.lower() or (configuration.cluster.lower() if configuration else "")

    @property
    def mark(self) -> int:
        """The highest founded era that this directory has held or heard of."""
        configuration = self.disk.configuration
        return max(self.memory.mark, configuration.era if configuration else NO_ERA)

    @property
    def latest_era(self) -> int:
        """The highest era that is known to be founded."""
        return max(self.mark, self.listed)

    @property
    def is_barred(self) -> bool:
        """Whether a peer has proved that this disk was restored, copied or replaced."""
        return bool(self.disk.member) and self.memory.barred == self.disk.member

    @property
    def has_data(self) -> bool:
        """Whether this disk must be set aside before it takes part in a founding."""
        disk = self.disk
        return disk.configuration is not None or disk.has_registers or disk.is_damaged or self.is_barred

    def answer_of(self, name: str) -> Answer:
        """Return what answered at the address that ``--peers`` gives for a name."""
        address = dict(self.settings.peers)[name]
        return next((one for one in self.answers or () if one.address == address), Answer(address, None, "not asked"))
