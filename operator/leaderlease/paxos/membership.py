"""The quorum's configuration, which consists of the voting members and their epoch (protocol, section 6; R8, K1).

Each epoch has exactly one set of voting members. A majority of the current members chooses the next configuration by
writing it to the membership register. The ``reconfiguration`` module then carries out the transition.
"""

from collections.abc import Iterable, Mapping

import msgspec

from leaderlease.base.bounds import TERM_MAX
from leaderlease.errors import ConfigError
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.majority import Quorum, quorum_of

MEMBER_KEY = "m/members"
"""The register that holds the configuration."""
CLOSING_KEY = "m/sealed"
"""Key of the record that stores the configuration which superseded a member's epoch."""
MEMBERS_MAX = 15
ERA_BITS = 40
"""Terms of era n start above n << 40, which is more than one era ever grants (protocol, section 6)."""
ERA_MAX = TERM_MAX >> ERA_BITS


class Member(msgspec.Struct, frozen=True, array_like=True):
    """A node's identity and address. The ``uuid`` is generated when the node's disk is initialized."""

    uuid: str
    name: str
    address: str


class Configuration(msgspec.Struct, frozen=True, array_like=True):
    """The voting members of one epoch.

    Attributes:
        cluster: The cluster UUID, which is sent in every hello.
        epoch: The configuration's sequence number, starting at 1, which is sent in every request.
        members: The voting members, sorted by UUID.
        before: The previous epoch's members, from which registers are copied (K3). Empty in epoch 1.
        floor: An exclusive lower bound for all new terms.
    """

    cluster: str
    epoch: int
    members: tuple[Member, ...]
    before: tuple[Member, ...] = ()
    floor: int = 0

    @property
    def era(self) -> int:
        """The cluster's generation number, which increases with each disaster recovery. Later eras use higher terms."""
        return self.floor >> ERA_BITS

    @property
    def is_compaction(self) -> bool:
        """Return whether this epoch is a compaction, which keeps the same members and deletes vacant leases (K9)."""
        return self.members == self.before

    def quorum(self) -> Quorum:
        """Return a ``Quorum`` consisting of this configuration's members (R8)."""
        return quorum_of({member.uuid for member in self.members})

    def member(self, uuid: str) -> Member | None:
        """Return the member with the given UUID, or None if there is no such member."""
        return next((member for member in self.members if member.uuid == uuid), None)

    def named(self, name: str) -> Member | None:
        """Return the member with the given name or UUID, or None if there is no such member."""
        return next((member for member in self.members if name in (member.name, member.uuid)), None)

    def next(self, members: Iterable[Member], floor: int = 0) -> Configuration:
        """Return the configuration for the next epoch, with the given members.

        Raises:
            ConfigError: The member list is empty, is too long, or contains duplicate names.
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
    """Build the configuration for epoch 1 from all initial members. Every member computes the same result.

    Args:
        cluster: The cluster UUID.
        members: Maps each initial member's UUID to its name and address.
        era: The cluster's generation. In a disaster recovery, it must exceed the replaced cluster's era.

    Raises:
        ConfigError: The member list is empty or too long.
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
    """Encode a configuration so that members can compare their configurations.

    The minimum term (``floor``) is omitted if it is 0, because members compare the bytes with stored ones.
    """
    fields = [getattr(configuration, name) for name in Configuration.__struct_fields__]
    return _encoder.encode(fields if configuration.floor else fields[:-1])


def configuration_value(configuration: Configuration) -> tuple[Ballot, Value]:
    """Return the initial ballot and value for the membership register. Every member computes the same result."""
    body = encode_configuration(configuration)
    return Ballot(1, configuration.members[0].uuid, 0), Value(configuration.epoch, None, None, body=body)


def read_encoded(body: bytes) -> Configuration:
    """Decode the result of ``encode_configuration``.

    Raises:
        msgspec.MsgspecError: The bytes are not a valid encoded configuration.
    """
    return _decoder.decode(body)


def read_configuration(value: Value) -> Configuration:
    """Decode the configuration stored in a membership register value."""
    return read_encoded(value.body)
