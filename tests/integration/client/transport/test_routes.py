"""A client learns the members' endpoints and applies the same checks as to its configured endpoints (F11)."""

import ssl
from pathlib import Path

import pytest
import trustme
from msgspec.structs import replace

import leaderlease
from leaderlease.client.sdk import NodeClient
from leaderlease.client.transport.endpoints import parse_endpoints
from leaderlease.client.transport.routes import LEARNED_MAX, Routes
from leaderlease.wire import session as wire
from leaderlease.wire.session.members import Endpoints, MemberEndpoint
from support.fakenode import HELLO, FakeNode, FakeQuorum
from support.waiting import until_async

TOKEN = "the-token"


def members(**addresses: str) -> Endpoints:
    return Endpoints(tuple(MemberEndpoint(member, address) for member, address in addresses.items()))


def order(routes: Routes) -> list[str]:
    return [str(route) for route in routes.in_order(routes.own[0])]


async def announce_and_stop(client: leaderlease.Client, node: FakeNode, endpoints: Endpoints) -> None:
    node.push(endpoints)
    await client.status()
    await node.stop()


def tokens_at(node: FakeNode) -> set[str]:
    return {message.token for at, message in node.quorum.log if at is node and isinstance(message, wire.Hello)}


def test_configured_endpoints_always_come_before_discovered_ones() -> None:
    routes = Routes(parse_endpoints("a:1,b:1"), has_tls=False)
    routes.learn(members(b="b:1", c="c:1", d="d:1"))
    assert order(routes) == ["a:1", "b:1", "c:1", "d:1"]
    assert [str(route) for route in routes.in_order(routes.learned[1])] == ["a:1", "b:1", "d:1", "c:1"]


def test_client_drops_the_endpoints_of_former_members() -> None:
    routes = Routes(parse_endpoints("a:1"), has_tls=False)
    routes.learn(members(b="b:1", c="c:1", d="d:1"))
    routes.learn(members(c="", d="d:2", e=""))
    assert order(routes) == ["a:1", "c:1", "d:2"]


def test_invalid_and_excess_endpoints_are_ignored() -> None:
    routes = Routes(parse_endpoints("a:1"), has_tls=False)
    routes.learn(members(b="b:0", c="user:secret@c:1", d="d\n:1", e="e:1"))
    assert order(routes) == ["a:1", "e:1"]
    routes.learn(members(**{f"m{number}": f"m{number}:1" for number in range(100)}))
    assert len(routes.learned) == LEARNED_MAX


async def test_token_is_sent_to_no_endpoint_without_tls(quorum: FakeQuorum) -> None:
    own, other = await quorum.node(), await quorum.node()
    async with leaderlease.connect(own.endpoint, token=TOKEN) as client:
        lease = await client.acquire("shop/x", "alice", duration="30s")
        await announce_and_stop(client, own, members(other=other.endpoint))
        await client.status()
        assert (client.endpoint, lease.lost.is_set()) == (other.endpoint, False)
    assert (tokens_at(own), tokens_at(other)) == ({""}, {""})


async def test_discovered_endpoint_is_rejected_if_it_belongs_to_another_cluster(quorum: FakeQuorum) -> None:
    own, other = await quorum.node(), await quorum.node()
    other.hello = replace(HELLO, cluster="another")
    async with leaderlease.connect(own.endpoint) as client:
        await announce_and_stop(client, own, members(other=other.endpoint))
        await until_async(lambda: f"{other.endpoint}: it belongs to cluster" in str(client._session.unreachable()))
        assert "restart this program if the quorum was created again" in str(client._session.unreachable())
        assert list(client._session.unreachable().reasons) == [own.endpoint]


async def test_client_pinned_to_one_node_ignores_the_endpoints_of_other_members(quorum: FakeQuorum) -> None:
    own, other = await quorum.node(), await quorum.node()
    async with NodeClient(own.endpoint) as client:
        await announce_and_stop(client, own, members(other=other.endpoint))
        assert order(client._session.routes) == [own.endpoint]


@pytest.mark.parametrize(
    ("trust", "own_host", "peer_host", "certified", "is_accepted"),
    [
        ("file", "localhost", "b.example", "b.example", True),
        ("file", "localhost", "b.example", "stranger.example", False),
        ("file", "localhost", "127.0.0.1", "127.0.0.1", True),
        ("file", "localhost", "127.0.0.1", "localhost", True),
        ("file", "localhost", "127.0.0.1", "stranger.example", False),
        ("file", "127.0.0.1", "127.0.0.1", "stranger.example", True),
        ("file", "127.0.0.1", "127.0.0.1", "another CA", False),
        ("context", "localhost", "b.example", "b.example", True),
        ("context", "127.0.0.1", "b.example", "b.example", True),
        ("context", "127.0.0.1", "127.0.0.1", "127.0.0.1", True),
        ("context", "127.0.0.1", "127.0.0.1", "stranger.example", False),
    ],
)
async def test_token_is_sent_to_a_discovered_endpoint_only_after_tls_verification(
    quorum: FakeQuorum, tmp_path: Path, trust: str, own_host: str, peer_host: str, certified: str, is_accepted: bool
) -> None:
    authority = trustme.CA()
    authority.cert_pem.write_to_path(ca := tmp_path / "ca.crt")
    trusting = (None, None, ca) if trust == "file" else ssl.create_default_context(cafile=ca)
    own, other = await quorum.node(), await quorum.node()
    others = trustme.CA().issue_cert("localhost") if certified == "another CA" else authority.issue_cert(certified)
    for node, issued in ((own, authority.issue_cert(own_host)), (other, others)):
        node.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        issued.configure_cert(node.tls)
        await node.stop()
        await node.start()
    async with leaderlease.connect(f"{own_host}:{own.port}", tls=trusting, token=TOKEN, wait=30) as client:
        await announce_and_stop(client, own, Endpoints((MemberEndpoint("other", other.endpoint, peer_host),)))
        session = client._session

        def is_refused() -> bool:
            return all("certificate" in session._reasons.get(route, "") for route in session.routes.learned)

        await until_async(lambda: client.endpoint == other.endpoint or is_refused())
    assert tokens_at(other) == ({TOKEN} if is_accepted else set())
