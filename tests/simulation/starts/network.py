"""A model of which nodes exchange hello messages and what those messages contain."""

from pathlib import Path
from typing import Final, NamedTuple

from leaderlease.node.config import NodeConfig
from leaderlease.node.lifecycle.evidence import addresses_to_dial
from leaderlease.node.lifecycle.facts import Disk, Facts
from leaderlease.node.lifecycle.report import standing_of
from leaderlease.wire.standing import WAITING, Standing
from simulation.starts.world import DOWN, Host, World, member_on, name_at, peers_of, remembered

_STRANGER: Final = Facts(settings=NodeConfig(name="x", data=Path("/data"), peers=peers_of("x")), disk=Disk())
"""The ``Facts`` of a node that knows no peer addresses."""


@remembered
def standing(host: Host) -> Standing:
    """Return the lifecycle status (``Standing``) that the host advertises in its hello message."""
    return standing_of(host.facts, host.state)


def expected_at(caller: Host, name: str) -> str:
    """Return the member ID that ``caller`` expects on host ``name``, or an empty string if ``caller`` is waiting."""
    return member_on(caller.joined or caller.configuration, name) if caller.state != WAITING else ""


class Dialer(NamedTuple):
    """The dialing behavior of a running node.

    Attributes:
        dials: The hosts that the node dials on its own initiative.
        names: The hosts that a node searching for its cluster dials after receiving this node's hello.
        is_searching: Whether the node is still searching for its cluster, being neither a voter nor a learner.
    """

    name: str
    dials: frozenset[str]
    names: frozenset[str]
    is_searching: bool


def contacts(world: World, me: Host, *, has_listened: bool = True) -> tuple[Host, ...]:
    """Return the hosts that ``me`` dials.

    If ``has_listened`` is true, return all hosts that exchange hello messages with ``me``.
    """
    dialed, linked = _links(tuple(_dialer(host) for host in world.hosts if host.state != DOWN), world.cut)[me.name]
    return tuple(world.named(linked if has_listened else dialed))


@remembered
def _dialer(host: Host) -> Dialer:
    if host.state == WAITING:
        dials = addresses_to_dial(host.facts, [])
    else:
        dials = {member.address for member in (host.joined or host.configuration).members}
    names = addresses_to_dial(_STRANGER, [standing(host)])
    is_searching = host.state == WAITING
    return Dialer(host.name, frozenset(map(name_at, dials)), frozenset(map(name_at, names)), is_searching)


@remembered
def _links(dialers: tuple[Dialer, ...], cut: frozenset[str]) -> dict[str, tuple[str, ...]]:
    """Return, for each node, the hosts that it dials directly and all hosts that it exchanges hellos with."""
    pairs = {(me, one) for me in dialers for one in dialers if one is not me and me.name + one.name not in cut}
    first = {(me, one) for me, one in pairs if one.name in me.dials}
    linked, more = set(), first
    while more:
        linked |= more | {(one, me) for me, one in more}
        named = {(me, name) for me, one in linked if me.is_searching for name in one.names}
        more = {(me, one) for me, one in pairs - linked if (me, one.name) in named}
    return {
        me.name: tuple("".join(one.name for one in dialers if (me, one) in links) for links in (first, linked))
        for me in dialers
    }
