"""Tests for which addresses a node dials, how often it retries, and which address it announces (F3, F11)."""

import asyncio
import contextlib
import socket
from collections import defaultdict
from collections.abc import AsyncIterator, Callable
from itertools import pairwise
from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.base.net import dns
from leaderlease.base.net.dns import Addresses, Answer, Place
from leaderlease.node.connections.addresses import addresses_to_dial, endpoint_for_remote, own_endpoint
from leaderlease.node.connections.peer_directory import LEARNER, PeerDirectory
from leaderlease.paxos.membership import Configuration, Member
from leaderlease.paxos.messages import FollowRequest
from leaderlease.wire.session import LEVEL, PROTOCOL_MAX, PROTOCOL_MIN, Hello
from leaderlease.wire.session.members import Endpoints, MemberEndpoint
from leaderlease.wire.standing import Inquiry
from support.bare import bare_peers
from support.memory import MemoryDisk, MemoryStorage
from support.pings import answer_ping
from support.program import free_ports
from support.virtual_time import VirtualTime
from support.waiting import until_async


class End:
    """A node's peer layer, with a record of the link changes and client endpoints that it reports."""

    def __init__(self, name: str, address: str, stored: dict[str, str], **configured: str) -> None:
        self.address = address
        self.changes: list[tuple[str, bool]] = []
        self.told = Endpoints(())
        configuration = Configuration("cluster", 1, tuple(Member(one, one, stored[one]) for one in stored))
        role = "peer" if name in stored else LEARNER
        hello = Hello(role, PROTOCOL_MIN, PROTOCOL_MAX, "cluster", name, 1, "boot", 1, name, address, level=LEVEL)
        self.peers = bare_peers(
            PeerDirectory(configuration, MemoryStorage(MemoryDisk(name)), lambda: hello),
            name,
            on_message=lambda member, message: answer_ping(self.peers, member, message),
            on_change=lambda member, is_up: self.changes.append((member, is_up)),
            on_refused=lambda member, refused: None,
            now_us=lambda: 0,
            configured=configured,
            on_endpoints=lambda endpoints: setattr(self, "told", endpoints),
        )

    def reaches(self, *names: str) -> bool:
        return all(name in self.peers.links and self.peers.links[name].is_up for name in names)


def addresses(count: int) -> list[str]:
    return [f"127.0.0.1:{port}" for port in free_ports(count)]


@contextlib.asynccontextmanager
async def listening(*ends: End) -> AsyncIterator[None]:
    loop = asyncio.get_running_loop()
    servers = [await loop.create_server(end.peers.accept, "127.0.0.1", int(end.address.split(":")[1])) for end in ends]
    try:
        yield
    finally:
        for server in servers:
            server.close()
        for _ in range(2):
            await asyncio.gather(*(end.peers.stop() for end in ends))
            await until_async(lambda: len(asyncio.all_tasks()) == 1)
        await until_async(lambda: not any(end.peers._accepted for end in ends))


def test_last_used_address_of_a_peer_is_dialed_first() -> None:
    known = {"announced": "announced:1", "configured": "configured:1", "stored": "stored:1"}
    assert addresses_to_dial(**known, last_used="stored:1", taken=()) == ["stored:1", "announced:1", "configured:1"]
    assert addresses_to_dial(**known, last_used="", taken={"stored:1"}) == ["announced:1", "configured:1"]
    assert addresses_to_dial(announced="", configured="a:1", stored="a:1", last_used="", taken=()) == ["a:1"]


@pytest.mark.parametrize(
    ("listen", "peer", "bound_port", "announced"),
    [
        ("10.1.0.1:7400", "a.example:7401", 0, "10.1.0.1:7400"),
        ("0.0.0.0:7400", "a.example:7401", 0, "a.example:7400"),
        (":7400", "10.0.0.1:7401", 0, "10.0.0.1:7400"),
        ("[::]:7400", "[fd00::1]:7401", 0, "[fd00::1]:7400"),
        ("0.0.0.0:0", "a.example:7401", 0, ""),
        ("0.0.0.0:0", "a.example:7401", 40_000, "a.example:40000"),
        ("0.0.0.0:7400", "0.0.0.0:7401", 0, ""),
    ],
)
def test_node_advertises_a_reachable_address_instead_of_the_wildcard_address(
    listen: str, peer: str, bound_port: int, announced: str
) -> None:
    assert own_endpoint("a", listen_client=listen, peer_address=peer, bound_port=bound_port).address == announced


def test_loopback_address_is_not_advertised_to_remote_hosts() -> None:
    loopback, other = MemberEndpoint("a", "127.0.0.1:7400"), MemberEndpoint("a", "10.0.0.1:7400")
    assert [endpoint_for_remote(one, is_local=True) for one in (loopback, other)] == [loopback, other]
    assert [endpoint_for_remote(one, is_local=False) for one in (loopback, other)] == [MemberEndpoint("a"), other]


@pytest.mark.parametrize("right", ["configured", "stored", "announced"])
async def test_member_can_be_reached_at_its_configured_stored_or_advertised_address(right: str) -> None:
    at_a, at_b, nowhere = addresses(3)
    stored = {"a": at_a, "b": at_b if right == "stored" else nowhere}
    a, b = End("a", at_a, stored, b=at_b if right == "configured" else nowhere), End("b", at_b, stored)
    async with listening(a, b):
        a.peers.start()
        if right == "announced":
            b.peers.start()
        await until_async(lambda: a.reaches("b"), 10)
        assert a.peers.address_of(a.peers.links["b"].member) == at_b


async def test_members_reconnect_after_swapping_addresses() -> None:
    at_a, at_b, at_c = addresses(3)
    stored, now = {"a": at_b, "b": at_a, "c": at_c}, {"a": at_a, "b": at_b, "c": at_c}
    ends = [End(name, now[name], stored, **now) for name in now]
    async with listening(*ends):
        for end in ends:
            end.peers.start()
        await until_async(lambda: all(end.reaches(*now.keys() - {end.peers.member}) for end in ends), 10)


async def test_dialing_an_absent_member_does_not_disconnect_another_member_at_that_address() -> None:
    """One address uses ``localhost`` and the other an IP, so only connecting reveals that both lead to one node."""
    at_a, at_b = addresses(2)
    stored = {"a": at_a, "b": at_b, "c": at_b.replace("127.0.0.1", "localhost")}
    a, b = End("a", at_a, stored), End("b", at_b, stored)
    async with listening(a, b):
        a.peers.begin(a.peers.links["b"])
        await until_async(lambda: a.reaches("b"))
        a.peers.start()
        await until_async(lambda: a.peers.links["c"]._failures >= 3)
        assert (a.changes, a.peers.links["c"]._noted) == ([("b", True)], {})


async def test_connection_meant_for_another_member_does_not_replace_existing_one() -> None:
    """The dialing node cannot always know that two addresses belong to the same node."""
    b = End("b", "b:1", {"a": "a:1", "b": "b:1", "c": "c:1"})
    hello = End("a", "a:1", {"a": "a:1", "b": "b:1", "c": "c:1"}).peers.directory.hello()
    calls = {member: b.peers.accept() for member in "bc"}
    for member, connection in calls.items():
        b.peers.on_hello(connection, replace(hello, inquiry=Inquiry(expects=member)))
    assert b.peers._inbound == {"a": calls["b"]}


async def test_node_that_dials_itself_does_not_report_cloned_disk(caplog: pytest.LogCaptureFixture) -> None:
    (at_a,) = addresses(1)
    a = End("a", at_a, {"a": at_a, "b": at_a.replace("127.0.0.1", "localhost")})
    async with listening(a):
        a.peers.start()
        await until_async(lambda: a.peers.links["b"]._noted)
        assert caplog.messages[-1].endswith("this address leads to this node itself")


@pytest.mark.slow
async def test_unresponsive_address_does_not_block_other_addresses_of_member() -> None:
    at_a, at_b = addresses(2)
    with socket.create_server(("127.0.0.1", 0)) as hanging:
        stored = {"a": at_a, "b": f"127.0.0.1:{hanging.getsockname()[1]}"}
        a, b = End("a", at_a, stored, b=at_b), End("b", at_b, stored)
        async with listening(a, b):
            a.peers.start()
            await until_async(lambda: a.reaches("b"))
            await until_async(lambda: a.peers.links["b"]._calls == 1)
            assert a.changes == [("b", True)], "the other attempt's failure must not affect the link"


async def test_configured_address_applies_to_current_member_but_not_its_replacement() -> None:
    a = End("a", "a:1", {"a": "a:1", "b": "old:1"}, b="new:1")
    assert [a.peers.configured_address(Member(uuid, "b", "old:1")) for uuid in ("b", "heir")] == ["new:1", ""]


@pytest.mark.parametrize("fault", ["refuses", "drops packets", "has no name server"])
async def test_missing_member_is_dialed_at_each_address_at_least_every_two_seconds(
    fault: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A wiped node listens for only 2.5 s before it may bootstrap a second quorum. The test uses virtual time."""
    time = VirtualTime(monkeypatch)
    dialled: dict[int, list[float]] = defaultdict(list)

    def ask(place: Place, on_answer: Callable[[Answer], None]) -> None:
        if fault != "has no name server" or not dialled[place[1]]:
            found = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", ("127.0.0.1", place[1]))]
            asyncio.get_running_loop().call_soon(on_answer, found)

    async def connect(found: Addresses, **options: Any) -> socket.socket:
        dialled[found[0][-1][1]].append(time.now_s)
        if fault != "refuses":
            await asyncio.Event().wait()
        raise ConnectionRefusedError

    monkeypatch.setattr(dns, "_start_resolver", ask)
    monkeypatch.setattr(dns, "start_connection", connect)
    a = End("a", "a:9", {"a": "a:9", "b": "stored:1"}, b="configured:2")
    a.peers.links["b"].announced = "announced:3"
    began_s = time.now_s
    a.peers.start()
    await asyncio.sleep(120)
    await a.peers.stop()
    longest_s = {
        port: max(b - a for a, b in pairwise([began_s, *times, time.now_s])) for port, times in dialled.items()
    }
    assert longest_s.keys() == {1, 2, 3}
    assert max(longest_s.values()) < 2
    assert max(map(len, dialled.values())) < 150, "the retries must back off"


async def test_node_sends_clients_the_endpoints_of_the_current_members() -> None:
    stored = dict(zip("abc", addresses(3), strict=True))
    a, b, c = (End(name, stored[name], stored) for name in stored)
    own, others = MemberEndpoint("a", "a:7400"), MemberEndpoint("b", "b:7400")
    a.peers.announce(own)
    async with listening(a, b, c):
        for end in (a, c):
            end.peers.start()
        await until_async(lambda: a.reaches("b") and c.reaches("a"))
        b.peers.announce(others)
        await until_async(lambda: a.told == Endpoints((own, others, MemberEndpoint("c"))), 10)
        configuration = a.peers.directory.configuration
        a.peers.follow(configuration.next(configuration.members[1:2]))
        assert a.told == Endpoints((others,))


async def test_learners_added_together_connect_to_each_other() -> None:
    at = dict(zip("abc", addresses(3), strict=True))
    a, b, c = (End(name, at[name], {"a": at["a"]}) for name in at)
    async with listening(a, b, c):
        b.peers.start()
        await until_async(lambda: a.reaches("b"))
        a.peers.send("b", FollowRequest(1, learners=tuple(Member(name, name, at[name]) for name in "bc")))
        await until_async(lambda: b.reaches("c") and c.reaches("b"), 10)
