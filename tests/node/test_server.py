"""The client port (``node/server.py``): silent clients, and how a node sends its clients away."""

import asyncio

import pytest

from leaderlease.node.server import DRAIN_MAX_S, DRAIN_PAUSE_S, SILENCE_CHECK_S, SILENCE_MAX_S, Server
from leaderlease.wire.codec import CLIENT
from leaderlease.wire.session import PROTOCOL_MAX, PROTOCOL_MIN, GoAway, Hello
from support.caller import Caller, call
from support.nodes import Cluster
from support.waiting import until_async

PERIOD_MS = 1_000 * SILENCE_CHECK_S


async def _client(listening: asyncio.Server, name: str) -> Caller:
    client = await call(listening, CLIENT)
    client.connection.push(Hello("client", PROTOCOL_MIN, PROTOCOL_MAX, name=name))
    assert isinstance(await client.next(), Hello)
    return client


async def test_a_client_that_is_silent_is_dropped_and_its_session_ends() -> None:
    """Or its candidates would be elected when it has gone; the others stay, and each look is followed by the next."""
    cluster = Cluster()
    node = cluster[1]
    hello = Hello("node", PROTOCOL_MIN, PROTOCOL_MAX)
    server = Server(node.sessions, lambda: hello, node.authenticator)
    listening = await asyncio.get_running_loop().create_server(server.accept, "127.0.0.1", 0)
    try:
        for name in ("first", "second"):
            silent, talking = await _client(listening, name), await _client(listening, "talking")
            theirs = next(iter(server._connections))
            cluster.run(PERIOD_MS)
            assert len(node.sessions.open_sessions) == 2, "neither has been silent for long"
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


def _crowded(cluster: Cluster, clients: int) -> Server:
    """Return a server whose connections have no socket, so that they keep their messages."""
    server = Server(cluster[1].sessions, lambda: Hello("node", PROTOCOL_MIN, PROTOCOL_MAX), cluster[1].authenticator)
    for _ in range(clients):
        server.on_made(server.accept())
    return server


def _told(server: Server) -> int:
    return sum(connection._out == [GoAway("this node is shutting down")] for connection in server._connections)


@pytest.mark.parametrize(("clients", "group"), [(7, 3), (1_001, 51)])
async def test_clients_leave_in_groups(clients: int, group: int) -> None:
    """Each is told once, and a large number takes no longer."""
    cluster = Cluster()
    server, at_the_end = _crowded(cluster, clients), []
    assert server.leave(lambda: at_the_end.append(_told(server)))
    assert _told(server) == group
    cluster.run(1_000 * DRAIN_PAUSE_S)
    assert _told(server) == 2 * group
    cluster.run(1_000 * (DRAIN_MAX_S - DRAIN_PAUSE_S))
    assert at_the_end == [clients]


@pytest.mark.parametrize("is_member", [False, True])
async def test_all_clients_leave_when_the_node_cannot_renew(is_member: bool) -> None:
    """It was removed, or loses its majority meanwhile."""
    cluster = Cluster()
    server, driver = _crowded(cluster, 20), cluster[1].driver
    server.leave(is_member=is_member)
    if is_member:
        for peer in sorted(driver.reachable):
            driver.peer_changed(peer, False)
        cluster.run(1_000 * DRAIN_PAUSE_S)
    assert _told(server) == 20
