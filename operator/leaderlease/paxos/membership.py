"""The member register: the voting members and their epoch (protocol, section 6; R8, K1).

Exactly one set of members decides in each epoch. The members of the next epoch are a value of this register, chosen by
a majority of the present ones; ``reconfiguration`` implements the steps after that.
"""

from collections.abc import Iterable, Mapping

import msgspec

from leaderlease.errors import ConfigError
from leaderlease.parsing.bounds import TERM_MAX
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.quorum import Quorum, quorum_of

MEMBER_KEY = "m/members"
"""The register that holds the configuration."""
SEAL_KEY = "m/sealed"
"""The record that says which configuration has ended the epoch of a member."""
MEMBERS_MAX = 15
ERA_BITS = 40
"""Terms of era n start above n << 40, which is more than one era ever grants (protocol, section 6)."""
ERA_MAX = TERM_MAX >> ERA_BITS


class Member(msgspec.Struct, frozen=True, array_like=True):
    """One node: ``uuid`` was minted when its disk was formatted; ``name`` and ``address`` are for reaching it."""

    uuid: str
    name: str
    address: str


class Configuration(msgspec.Struct, frozen=True, array_like=True):
    """A configuration: the members that decide.

    Attributes:
        cluster: uuid of the cluster, sent in every hello.
        epoch: Number of this configuration, from 1, sent in every request.
        members: Sorted by uuid.
        before: Members of the previous epoch, from which these copy (K3); none in epoch 1. Versions that cannot change
            members treat them as a second set that must agree, so they decide nothing alone.
        floor: All new terms are above this one.
    """

    cluster: str
    epoch: int
    members: tuple[Member, ...]
    before: tuple[Member, ...] = ()
    floor: int = 0

    @property
    def era(self) -> int:
        """How many times the cluster was abandoned and replaced by one with greater terms."""
        return self.floor >> ERA_BITS

    @property
    def is_compaction(self) -> bool:
        """Return whether this epoch has the members of the previous one, and so only drops vacant leases (K9)."""
        return self.members == self.before

    def quorum(self) -> Quorum:
        """Return the quorum: a majority of the members (R8)."""
        return quorum_of({member.uuid for member in self.members})

    def member(self, uuid: str) -> Member | None:
        """Return the member with this uuid, or None if there is none."""
        return next((member for member in self.members if member.uuid == uuid), None)

    def named(self, name: str) -> Member | None:
        """Return the member with this name or uuid."""
        return next((member for member in self.members if name in (member.name, member.uuid)), None)

    def next(self, members: Iterable[Member], floor: int = 0) -> "Configuration":
        """Return the configuration of the next epoch.

        Raises:
            ConfigError: No member, too many, or two with the same name.
        """
        listed = tuple(sorted(members, key=lambda member: member.uuid))
        _check_size(len(listed))
        if len({member.name for member in listed}) != len(listed):
            raise ConfigError("members: each member must have a unique name")
        return Configuration(
            cluster=self.cluster,
            epoch=self.epoch + 1,
            members=listed,
            before=self.members,
            floor=max(self.floor, floor),
        )


def first_configuration(cluster: str, members: Mapping[str, tuple[str, str]], era: int = 0) -> Configuration:
    """Make epoch 1 from all initial members; every member computes the same.

    Args:
        cluster: uuid of the cluster.
        members: uuid -> (name, address), of every initial member.
        era: Greater than the era of the cluster that this one replaces.

    Raises:
        ConfigError: No member, or too many.
    """
    _check_size(len(members))
    listed = tuple(Member(uuid, *members[uuid]) for uuid in sorted(members))
    return Configuration(cluster, 1, listed, floor=era << ERA_BITS)


def _check_size(size: int) -> None:
    if not 1 <= size <= MEMBERS_MAX:
        raise ConfigError(f"members: the number of members must be from 1 to {MEMBERS_MAX}, got {size}")


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Configuration)


def encode_configuration(configuration: Configuration) -> bytes:
    """Return the bytes that all members compare. Versions that do not know ``floor`` return the same."""
    fields = [getattr(configuration, name) for name in Configuration.__struct_fields__]
    return _encoder.encode(fields if configuration.floor else fields[:-1])


def configuration_value(configuration: Configuration) -> tuple[Ballot, Value]:
    """Return the content of the member register after the first start: every member has the same ballot and value."""
    body = encode_configuration(configuration)
    return Ballot(1, configuration.members[0].uuid, 0), Value(configuration.epoch, None, None, body=body)


def read_encoded(body: bytes) -> Configuration:
    """Decode the result of ``encode_configuration``.

    Raises:
        msgspec.MsgspecError: The bytes are something else.
    """
    return _decoder.decode(body)


def read_configuration(value: Value) -> Configuration:
    """Return the configuration that the member register holds."""
    return read_encoded(value.body)
