"""The messages that list and change members. They are part of the protocol in ``session``."""

import msgspec

from leaderlease.errors import ConfigError

ENDPOINTS_LEVEL = 3
"""The first protocol level that knows ``Endpoints``."""


class MembersRequest(msgspec.Struct, frozen=True, array_like=True, tag="mem", gc=False):
    """List the members, and optionally change them.

    Repeating the request, at any node, continues the same change and returns its progress.

    Attributes:
        add: Nodes that wait to become members, by uuid or name.
        remove: Members to remove, in the same form.
        is_dry_run: Only check whether the change is possible now.
        compact: The present epoch, to end it with a compaction; 0 asks for none.
        above: With ``compact``: every new term must be above this one. Nodes below level 3 ignore it.
    """

    request: int
    add: tuple[str, ...] = ()
    remove: tuple[str, ...] = ()
    is_dry_run: bool = False
    compact: int = 0
    above: int = 0


class MemberInfo(msgspec.Struct, frozen=True, array_like=True):
    """A node, as the answering node sees it.

    Attributes:
        uuid: uuid of its disk.
        role: ``Member``, or ``Learner`` for one that waits to become a member.
        is_reachable: The answering node can reach it.
        copied, registers: For a learner: how many registers it has copied, of how many.
    """

    name: str
    uuid: str
    address: str
    role: str
    is_reachable: bool
    copied: int = 0
    registers: int = 0


class MemberEndpoint(msgspec.Struct, frozen=True, array_like=True):
    """Where a member serves clients.

    Attributes:
        member: Its uuid.
        address: ``host:port``; empty if the sender does not know it.
        peer_host: Its host in its own ``--peers``. If that is a name, its certificate has it.
    """

    member: str
    address: str = ""
    peer_host: str = ""


class Endpoints(msgspec.Struct, frozen=True, array_like=True, tag="EP", gc=False):
    """Where members serve clients (F11). Sent after the hello and after each change, from ``ENDPOINTS_LEVEL`` on.

    A client gets all members. A node that has dialled gets the answering node alone.
    """

    members: tuple[MemberEndpoint, ...]


class Members(msgspec.Struct, frozen=True, array_like=True, tag="MB", gc=False):
    """Answer to ``MembersRequest``.

    Attributes:
        epoch: Counts the changes of members, from 1.
        step: The current step of the requested change: ``copying``, ``changing``, ``opening``, or ``dropping`` in a
            compaction; empty when it is done.
        copied, registers: The progress of the slowest node while the nodes copy or drop registers.
        vacant: Leases without a holder at the answering node: what a compaction could drop.
        floor: Every new term is above this one. None from versions that cannot compact.
    """

    request: int
    cluster: str
    epoch: int
    nodes: tuple[MemberInfo, ...]
    step: str = ""
    copied: int = 0
    registers: int = 0
    vacant: int = 0
    floor: int | None = None

    def member(self, name: str) -> MemberInfo:
        """Return the member with this name or uuid.

        Raises:
            ConfigError: No such member exists.
        """
        members = [node for node in self.nodes if node.role == "Member"]
        for node in members:
            if name in (node.name, node.uuid):
                return node
        raise ConfigError(f"{name} is not a member; the members are {', '.join(sorted(one.name for one in members))}")
