"""What a node says about its disk and its start, in a hello (protocol, F1 to F7). Since level 3."""

from typing import Final

import msgspec

from leaderlease.paxos.membership import Configuration

VOTING: Final = "voting"
LEARNING: Final = "learning"
WAITING: Final = "waiting"
STOPPED: Final = "stopped"
NO_ERA: Final = -1
"""The mark of a data directory that has never held or heard of a founded era."""


class Start(msgspec.Struct, frozen=True, array_like=True):
    """The latest start of a member that another member has met."""

    member: str
    incarnation: int
    boot_nonce: str


class Standing(msgspec.Struct, frozen=True, array_like=True):
    """One node's account of itself.

    Attributes:
        address: Its peer address, as in its own ``--peers``.
        member: The identity of its disk; empty if the disk is damaged.
        state: ``voting``, ``learning``, ``waiting``, or ``stopped`` by a proof against its disk (F5).
        origin: The UUID that all eras of its cluster share; empty if it does not know it.
        configuration: The members on its disk; None if it has never been a member.
        has_data: Its disk is not blank: it has been a member, holds a learner's copy, or is damaged.
        mark: The highest founded era that its directory has held or heard of (F4).
        listed: The highest era in its ``--known-clusters``.
        era: Its ``--era``.
        founders: The names in its ``--peers``; empty if an earlier release does not say.
        is_ready: It is ready to found ``era`` (F3).
        needs_permit: It founds only with the permit of an operator (F7).
        could_found_again: If its disk were wiped, its settings could found the cluster again (F4).
        locks_flag_era: The first era in which a node ran with ``--locks-ended``, as far as it knows (F8).
        starts: The latest start of each other member that it has met (F5).
        veto: ``NAME at ADDRESS`` of a voter that is not a founder, if it refuses to found for that reason (F3).
        is_inferred: It runs an earlier release, and this is what its hello implies.
        reason: Why it does not serve, and the next step; empty if nothing is wrong. For clients only.
        warnings: About the settings of all members that it has met. For clients only.
    """

    name: str
    address: str
    member: str
    state: str
    origin: str = ""
    configuration: Configuration | None = None
    has_data: bool = False
    mark: int = NO_ERA
    listed: int = NO_ERA
    era: int = 0
    founders: tuple[str, ...] = ()
    is_ready: bool = False
    needs_permit: bool = False
    could_found_again: bool = False
    locks_flag_era: int | None = None
    starts: tuple[Start, ...] = ()
    veto: str = ""
    is_inferred: bool = False
    reason: str = ""
    warnings: tuple[str, ...] = ()


class Permit(msgspec.Struct, frozen=True, array_like=True):
    """An operator's permission to found one era on these disks, sorted by identity (F7)."""

    era: int
    members: tuple[str, ...]


class Inquiry(msgspec.Struct, frozen=True, array_like=True):
    """What the sender of a hello wants. A client that sends one gets the node's standing in the answer.

    Attributes:
        expects: The member that a peer means to reach at this address.
        permit: From an administrator, for a node that waits.
        carried_from: A founder asks for the registers that survive the last era, from this byte on (F9).
        hosts: From an administrator: the present IP address of each node, by name. DNS may be out of date (F11).
    """

    expects: str = ""
    permit: Permit | None = None
    carried_from: int | None = None
    hosts: tuple[tuple[str, str], ...] = ()


class CarriedPart(msgspec.Struct, frozen=True, array_like=True):
    """A part of the encoded registers that survive an era, with the size and the checksum of the whole."""

    size: int
    checksum: int
    data: bytes
