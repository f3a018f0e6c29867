"""Tests for how members connect to and disconnect from each other over real sockets."""

import asyncio
import logging
from dataclasses import dataclass, field
from typing import Any

import pytest

from leaderlease.node.connections import peers as peers_module
from leaderlease.node.connections.peer_directory import LEARNER, PeerDirectory
from leaderlease.node.connections.peers import Peers
from leaderlease.paxos.membership import Configuration, Member
from leaderlease.wire.session import LEVEL, PROTOCOL_MAX, PROTOCOL_MIN, Hello
from support.bare import bare_peers
from support.memory import MemoryDisk, MemoryStorage
from support.pings import answer_ping
from support.waiting import until_async

NAMES = ("a", "b", "c")
OLD_ADDRESS = "127.255.255.254"
"""An address with no listener. It simulates a stale DNS record after a restart."""


@dataclass
class End:
    """One member, with its connections and the set of peers it can reach."""

    name: str
    peers: Peers
    server: asyncio.Server
    makers: list[Any]
    """The first item is the protocol factory for incoming connections."""
    up: set[str] = field(default_factory=set)


async def listen() -> tuple[asyncio.Server, int, list[Any]]:
    """Listen on a free port. The caller adds the protocol factory to the returned list."""
    makers: list[Any] = []
    server = await asyncio.get_running_loop().create_server(lambda: makers[0](), "127.0.0.1", 0)
    return server, server.sockets[0].getsockname()[1], makers


async def members(old: str = "") -> list[End]:
    """Create three members without connecting them. The member named by ``old`` gets a stale address."""
    listening = {name: await listen() for name in NAMES}
    hosts = {name: OLD_ADDRESS if name == old else "127.0.0.1" for name in NAMES}
    found = tuple(Member(name, f"node-{name}", f"{hosts[name]}:{listening[name][1]}") for name in NAMES)
    configuration = Configuration("cluster", 1, found)
    ends = []
    for name, (server, _, makers) in listening.items():
        ends.append(End(name, make_peers(configuration, name), server, makers))
        ends[-1].peers.on_change = follow(ends[-1])
        makers.append(ends[-1].peers.accept)
    return ends


def make_peers(
    configuration: Configuration, name: str, boot_nonce: str = "boot", *, role: str = "peer", address: str = ""
) -> Peers:
    """Create the peer layer of one member."""
    storage = MemoryStorage(MemoryDisk(name), boot_nonce=boot_nonce)
    hello = Hello(
        role, PROTOCOL_MIN, PROTOCOL_MAX, "cluster", name, 1, boot_nonce, 1, name, address=address, level=LEVEL
    )
    peers = bare_peers(
        PeerDirectory(configuration, storage, lambda: hello),
        name,
        on_message=lambda member, message: answer_ping(peers, member, message),
        on_change=lambda member, is_up: None,
        on_refused=lambda member, refused: None,
        now_us=lambda: 0,
    )
    return peers


def follow(end: End) -> Any:
    """Return a callback that updates ``end.up`` when a peer connects or disconnects."""
    return lambda member, is_up: end.up.add(member) if is_up else end.up.discard(member)


async def part(ends: list[End], *copies: Peers) -> None:
    """Close all servers and connections, including those accepted during shutdown."""
    everybody = [*copies, *(end.peers for end in ends)]
    for end in ends:
        end.server.close()
    for _ in range(2):
        await asyncio.gather(*(peers.stop() for peers in everybody))
        await until_async(lambda: len(asyncio.all_tasks()) == 1)
    await until_async(lambda: not any(peers._accepted for peers in everybody))


async def test_peers_connect_to_a_member_even_if_its_configured_address_is_outdated() -> None:
    """The peers learn the member's real address from its incoming connections."""
    ends = await members(old="c")
    try:
        for end in ends:
            end.peers.start()
        await until_async(lambda: all(len(end.up) == 2 for end in ends))
    finally:
        await part(ends)


async def test_node_warns_about_an_unreachable_peer_only_after_the_startup_period(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On first startup, each member briefly closes its port while it initializes its disk."""
    caplog.set_level(logging.INFO, "leaderlease.peers")
    monkeypatch.setattr(peers_module, "STARTING_S", 3_600)
    ends = await members()
    ends[2].server.close()

    def levels() -> list[int]:
        return [record.levelno for record in caplog.records if record.getMessage().startswith("node-c at")]

    try:
        ends[0].peers.start()
        assert await until_async(levels) == [logging.INFO]
        monkeypatch.setattr(peers_module, "STARTING_S", 0)
        await until_async(lambda: len(levels()) > 1)
        assert levels() == [logging.INFO, logging.WARNING]
    finally:
        await part(ends)


async def test_member_counts_as_joined_once_connected_to_all_peers_in_both_directions() -> None:
    """Outbound connections are not enough: a peer that cannot reach the member cannot get its vote."""
    ends = await members()
    a, b, c = ends
    try:
        assert not a.peers.is_joined()
        a.peers.start()
        await until_async(lambda: a.up == {"b", "c"})
        assert not a.peers.is_joined()
        b.peers.start()
        await until_async(lambda: "a" in b.up)
        assert not a.peers.is_joined()
        c.peers.start()
        await until_async(a.peers.is_joined)
    finally:
        await part(ends)


async def test_node_reports_inbound_connection_only_after_a_peer_connects() -> None:
    ends = await members()
    a, b, _ = ends
    try:
        assert not a.peers.is_asked()
        b.peers.start()
        await until_async(a.peers.is_asked)
    finally:
        await part(ends)


async def test_h24_member_is_disconnected_when_its_clone_connects_to_the_cluster() -> None:
    """The peers cannot determine which copy of the disk is genuine, so they reject both (R8)."""
    ends = await members()
    a, b, c = ends
    copy = make_peers(a.peers.directory.configuration, "b", "boot of the copy")
    refused_by: set[str] = set()
    copy.on_refused = lambda member, refused: refused_by.add(member.uuid)
    try:
        for end in ends:
            end.peers.start()
        await until_async(lambda: all(end.peers.is_joined() for end in ends))
        copy.start()
        await until_async(lambda: refused_by == {"a", "c"})
        assert (a.up, c.up) == ({"c"}, {"a"})
        await until_async(lambda: not b.up and not b.peers.is_asked())
        assert (a.up, c.up, copy.is_asked()) == ({"c"}, {"a"}, False)
    finally:
        await part(ends, copy)


async def test_h24_node_disconnects_a_peer_after_finding_a_clone_at_its_address(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """The original connects first, and then the clone answers at the member's address (R8)."""
    ends = await members()
    a, b, _ = ends
    copy = make_peers(a.peers.directory.configuration, "b", "boot of the copy")
    try:
        b.peers.start()
        await until_async(lambda: "a" in b.up)
        b.makers[0] = copy.accept
        a.peers.start()
        await until_async(lambda: "started twice" in caplog.text)
        assert not a.peers.is_asked()
        await until_async(lambda: "a" not in b.up)
    finally:
        await part(ends, copy)


async def test_node_does_not_dial_a_lost_member_whose_replacement_has_the_same_address() -> None:
    """A node keeps only the latest connection from each peer, so dialing would interrupt the replacement's catch-up."""
    ends = await members()
    a, _, c = ends
    configuration = a.peers.directory.configuration
    heir = make_peers(configuration, "d", role=LEARNER, address=configuration.members[2].address)
    told: list[bool] = []
    try:
        c.makers[0] = heir.accept
        a.peers.on_change = lambda member, is_up: told.append(is_up) if member == "d" else None
        a.peers.start()
        heir.start()
        await until_async(lambda: told)
        lost = a.peers.links["c"]
        enough = lost._failures + 3
        await until_async(lambda: lost._failures >= enough)
        assert told == [True]
    finally:
        await part(ends, heir)


async def test_node_that_missed_an_epoch_connects_to_new_and_previous_members() -> None:
    """The node starts between epochs and has never connected to any peer. Links to obsolete peers are dropped (K3)."""
    ends = await members()
    a, b, c = ends[0].peers.directory.configuration.members
    gone = Member("gone", "node-gone", c.address)
    late = make_peers(Configuration("cluster", 1, (a, gone)), "a")
    try:
        late.follow(Configuration("cluster", 3, (a, b), before=(a, c)))
        assert late.links.keys() == {"b", "c"}
    finally:
        await part(ends, late)


async def test_node_remembers_a_learner_after_a_membership_change_and_a_link_failure() -> None:
    """The learner's connection stays open, so the learner would not send another hello if the node forgot it."""
    ends = await members()
    a, _, c = ends
    configuration = a.peers.directory.configuration
    learner = make_peers(configuration, "d", role=LEARNER, address=configuration.members[2].address)
    introduced: list[Member] = []
    try:
        c.makers[0] = learner.accept
        learner.start()
        await until_async(lambda: "d" in a.up)
        a.peers.follow(configuration.next(configuration.members[:2]))
        assert "d" in a.up
        a.peers.on_learner = introduced.append
        a.peers.links["d"].end("reset")
        await until_async(lambda: introduced)
        assert introduced[0].uuid == "d"
    finally:
        await part(ends, learner)
