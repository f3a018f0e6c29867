"""Tests for the client port (``node/connections/server.py``): idle timeouts, and redirecting clients at shutdown."""

import asyncio
import gc
import weakref

import pytest

from leaderlease.node.connections.server import (
    DRAIN_MAX_S,
    DRAIN_PAUSE_S,
    SILENCE_CHECK_S,
    SILENCE_MAX_S,
    SessionServer,
)
from leaderlease.wire.codec import CLIENT
from leaderlease.wire.session import GoAway, Hello, own_hello
from support.bare import bare_server
from support.caller import Caller, call
from support.nodes import Cluster
from support.waiting import until_async

PERIOD_MS = 1_000 * SILENCE_CHECK_S


async def _client(listening: asyncio.Server, name: str) -> Caller:
    client = await call(listening, CLIENT)
    client.connection.push(own_hello("client", name=name))
    assert isinstance(await client.next(), Hello)
    return client


async def test_silent_client_is_disconnected_and_its_session_closed() -> None:
    """If its session stayed open, a dead client could be elected.

    The scenario runs twice to verify that the node checks periodically.
    """
    cluster = Cluster()
    node = cluster[1]
    hello = own_hello("node")
    server = bare_server(node.sessions, lambda: hello, node.authenticator)
    listening = await asyncio.get_running_loop().create_server(server.accept, "127.0.0.1", 0)
    try:
        for name in ("first", "second"):
            silent, talking = await _client(listening, name), await _client(listening, "talking")
            theirs = next(iter(server._connections))
            cluster.run(PERIOD_MS)
            assert len(node.sessions.open_sessions) == 2, "neither client has reached the idle timeout"
            theirs._last_heard_s -= SILENCE_MAX_S + 1
            cluster.run(PERIOD_MS)
            assert not theirs.is_open
            await silent.next()
            assert [session.name for session in node.sessions.open_sessions] == ["talking"]
            talking.connection.drop("the test goes on")
            await talking.next()
            await until_async(lambda: not server._connections)
            cluster.run(PERIOD_MS)
    finally:
        listening.close()
        server.close()
        await until_async(lambda: not server._connections)


async def test_closed_connection_is_freed_without_the_garbage_collector() -> None:
    """Full collections are rare in a node, so its memory would grow with each client that comes and goes."""
    node = Cluster()[1]
    server = bare_server(node.sessions, lambda: own_hello("node"), node.authenticator)
    gc.disable()
    try:
        async with await asyncio.get_running_loop().create_server(server.accept, "127.0.0.1", 0) as listening:
            client = await _client(listening, "brief")
            theirs = weakref.ref(next(iter(server._connections)))
            client.connection.drop("the test goes on")
            await until_async(lambda: theirs() is None)
            assert not node.sessions.open_sessions
    finally:
        gc.enable()


def _crowded(cluster: Cluster, clients: int) -> SessionServer:
    """Return a server whose connections have no sockets, so outgoing messages stay queued."""
    server = bare_server(cluster[1].sessions, lambda: own_hello("node"), cluster[1].authenticator)
    for _ in range(clients):
        server.on_made(server.accept())
    return server


def _told(server: SessionServer) -> int:
    return sum(
        connection._out == [GoAway("this node is shutting down", "RequestRefused")]
        for connection in server._connections
    )


@pytest.mark.parametrize(("clients", "group"), [(7, 3), (1_001, 51)])
async def test_clients_are_redirected_in_batches_on_shutdown(clients: int, group: int) -> None:
    """Each client is notified once, and draining finishes within ``DRAIN_MAX_S`` for any number of clients."""
    cluster = Cluster()
    server, at_the_end = _crowded(cluster, clients), []
    assert server.leave(lambda: at_the_end.append(_told(server)))
    assert _told(server) == group
    cluster.run(1_000 * DRAIN_PAUSE_S)
    assert _told(server) == 2 * group
    cluster.run(1_000 * (DRAIN_MAX_S - DRAIN_PAUSE_S))
    assert at_the_end == [clients]


@pytest.mark.parametrize("is_member", [False, True])
async def test_all_clients_are_redirected_immediately_when_node_cannot_renew_leases(is_member: bool) -> None:
    """The node has either been removed from the cluster or lost its majority while draining."""
    cluster = Cluster()
    server, driver = _crowded(cluster, 20), cluster[1].driver
    server.leave(is_member=is_member)
    if is_member:
        for peer in sorted(driver.reachable):
            driver.peer_changed(peer, False)
        cluster.run(1_000 * DRAIN_PAUSE_S)
    assert _told(server) == 20
