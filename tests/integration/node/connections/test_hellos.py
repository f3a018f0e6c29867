"""Tests for the identity checks at both ends of a peer connection (``node/connections/peers.py``; R8, H24, H28)."""

import asyncio
from typing import Any

import msgspec
import pytest

from leaderlease.errors import RemoteProtocolError
from leaderlease.node.connections import connection as node_connection
from leaderlease.node.connections import peers as node_peers
from leaderlease.node.connections.connection import Connection
from leaderlease.node.connections.peer_directory import QUARANTINED, PeerDirectory
from leaderlease.paxos.membership import Configuration, Member
from leaderlease.paxos.messages import Ping, Pong, Renew, Renewed
from leaderlease.wire.codec import PEER
from leaderlease.wire.session import LEVEL, PROTOCOL_MAX, PROTOCOL_MIN, Hello, Refused
from support.bare import bare_peers
from support.memory import MemoryDisk, MemoryStorage
from support.refusals import names

CONFIGURATION = Configuration("cluster", 1, tuple(Member(name, f"node-{name}", "127.0.0.1:1") for name in "abc"))


def hello_of(member: str, incarnation: int = 1, cluster: str = "cluster") -> Hello:
    """Return the hello message that the member would send."""
    boot = f"{member}/{incarnation}"
    return Hello(
        "peer", PROTOCOL_MIN, PROTOCOL_MAX, cluster, member, incarnation, boot, 1, f"node-{member}", level=LEVEL
    )


class End:
    """The peer layer of member "a", without sockets. Records received messages and link changes."""

    def __init__(self) -> None:
        self.storage = MemoryStorage(MemoryDisk("a"))
        self.heard: list[tuple[str, Any]] = []
        self.changes: list[tuple[str, bool]] = []
        self.peers = bare_peers(
            PeerDirectory(CONFIGURATION, self.storage, lambda: hello_of("a")),
            "a",
            on_message=lambda member, message: self.heard.append((member, message)),
            on_change=lambda member, is_up: self.changes.append((member, is_up)),
            on_refused=lambda member, refused: None,
            now_us=lambda: 0,
        )

    def remembered(self) -> dict[str, int]:
        """Return the incarnation number (restart counter) stored on disk for each peer."""
        self.storage.flush()
        return {member: boot.incarnation for member, boot in self.storage.peers().items()}


def _sent(connection: Connection) -> list[Any]:
    return [*connection._urgent, *connection._out]


STRANGERS = pytest.mark.parametrize(
    "hello",
    [hello_of("b", cluster="another"), hello_of("z"), hello_of("c"), hello_of("a")],
    ids=["another cluster", "z", "c", "a"],
)


@STRANGERS
async def test_h28_node_rejects_an_unexpected_peer_on_an_outbound_connection(hello: Hello) -> None:
    """The peer belongs to another cluster, is unknown, is not the dialed member, or has a clone of this node's disk.

    Covers rule R8.
    """
    end = End()
    link = end.peers.links["b"]
    connection = Connection(asyncio.get_running_loop(), PEER, link)
    link.on_hello(connection, hello)
    link.on_message(connection, Pong(1, 2, 3))
    assert (link.is_up, end.changes, end.heard, end.remembered()) == (False, [], [], {})


async def test_h24_link_to_a_peer_is_up_only_after_a_valid_handshake() -> None:
    """The node stores the peer's restart counter and rejects a later handshake with a lower counter (R8).

    A lost connection is reported only once.
    """
    end = End()
    link = end.peers.links["b"]
    connection = link.connection = Connection(asyncio.get_running_loop(), PEER, link)
    end.peers.send("b", Ping(1, 2))
    assert _sent(connection) == [], "nothing may be sent before the peer's hello"
    link.on_hello(connection, hello_of("b", 3))
    assert (link.is_up, end.changes, end.remembered()) == (True, [("b", True)], {"b": 3})
    for message in (Ping(1, 2), Renew(1, 1, "a", 1, ())):
        end.peers.send("b", message)
    assert [type(message) for message in _sent(connection)] == [Renew, Ping], "renewals are sent first"
    link.on_message(connection, Pong(1, 2, 3))
    assert end.heard == [("b", Pong(1, 2, 3))]
    for _ in range(2):
        link.on_closed(connection, "gone")
    assert end.changes == [("b", True), ("b", False)]
    link.on_hello(connection, hello_of("b", 2))
    assert not link.is_up, "an older incarnation means that the disk was rolled back"


@pytest.mark.parametrize("hello", [hello_of("b", cluster="another"), hello_of("z"), hello_of("a")])
async def test_h28_node_rejects_an_unexpected_peer_on_an_inbound_connection(hello: Hello) -> None:
    """The node ignores the peer's messages and does not store the peer's restart counter (R8)."""
    end = End()
    connection = end.peers.accept()
    end.peers.on_hello(connection, hello)
    end.peers.on_message(connection, Ping(1, 2))
    assert (connection.member, end.heard, end.remembered(), end.peers.is_asked()) == ("", [], {}, False)


async def test_h24_node_replies_on_the_newer_connection_when_a_peer_connects_twice() -> None:
    """Closing the older connection has no effect. The node also stores the peer's restart counter (R8)."""
    end = End()
    first, second = end.peers.accept(), end.peers.accept()
    for connection in (first, second):
        end.peers.on_hello(connection, hello_of("b", 4))
    assert end.remembered() == {"b": 4}
    end.peers.on_closed(first, "dialled again")
    end.peers.on_message(second, Ping(1, 2))
    assert end.heard == [("b", Ping(1, 2))]
    for message in (Pong(1, 2, 3), Renewed(1)):
        end.peers.reply("b", message)
    assert [type(message) for message in _sent(second)] == [Renewed, Hello, Pong]
    end.peers.on_closed(second, "gone")
    assert not end.peers.is_asked()


async def test_h24_member_with_cloned_disk_is_quarantined() -> None:
    """As soon as a cloned disk is detected, traffic also stops on the open connections to the original node (R8)."""
    end = End()
    link, dialled_us, copy = end.peers.links["b"], end.peers.accept(), end.peers.accept()
    dialled = link.connection = Connection(asyncio.get_running_loop(), PEER, link)
    end.peers._accepted |= {dialled_us, copy}
    link.on_hello(dialled, hello_of("b"))
    end.peers.on_hello(dialled_us, hello_of("b"))
    assert (link.is_up, end.peers.is_asked()) == (True, True)
    end.peers.on_hello(copy, msgspec.structs.replace(hello_of("b"), boot_nonce="another"))
    assert end.changes == [("b", True), ("b", False)]
    link.on_message(dialled, Pong(1, 2, 3))
    for connection in (dialled_us, copy):
        end.peers.on_message(connection, Ping(1, 2))
    end.peers.send("b", Ping(1, 2))
    end.peers.reply("b", Pong(1, 2, 3))
    assert end.heard == []
    assert [_sent(connection) for connection in (dialled, copy)] == [[], []]
    assert [type(message) for message in _sent(dialled_us)] == [Hello]
    assert (link.is_up, end.peers.is_asked(), end.remembered()) == (False, False, {"b": QUARANTINED})


@pytest.mark.parametrize("is_dialled", [False, True], ids=["it dials", "it is dialled"])
async def test_h24_node_ignores_old_connections_of_a_peer_that_has_restarted(is_dialled: bool) -> None:
    """A node started from a clone of a running peer's disk cannot be distinguished from a restarted peer (R8)."""
    end = End()
    link, dialled_us, again = end.peers.links["b"], end.peers.accept(), end.peers.accept()
    dialled = link.connection = Connection(asyncio.get_running_loop(), PEER, link)
    end.peers._accepted |= {dialled_us, again}
    if not is_dialled:
        link.on_hello(dialled, hello_of("b", 1))
    end.peers.on_hello(dialled_us, hello_of("b", 1))
    if is_dialled:
        link.on_hello(dialled, hello_of("b", 2))
    else:
        end.peers.on_hello(again, hello_of("b", 2))
        link.on_message(dialled, Pong(1, 2, 3))
    end.peers.on_message(dialled_us, Ping(1, 2))
    assert (end.heard, link.is_up, end.peers.is_asked()) == ([], is_dialled, not is_dialled)


async def test_inbound_peer_connections_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    """The connection limit applies even to cluster members. Closing a connection frees its slot."""
    monkeypatch.setattr(node_peers, "INBOUND_MAX", 1)
    end = End()
    first, second = end.peers.accept(), end.peers.accept()
    end.peers._accepted |= {first, second}
    end.peers.on_hello(first, hello_of("b"))
    assert first.member == ""
    end.peers.on_closed(first, "refused")
    end.peers.on_hello(second, hello_of("b"))
    assert second.member == "b"


class Ears:
    """Records the callbacks from a connection."""

    def __init__(self) -> None:
        self.hellos: list[Any] = []
        self.messages: list[Any] = []
        self.closed: asyncio.Future[str] = asyncio.get_running_loop().create_future()

    def on_hello(self, connection: Connection, hello: Hello | Refused) -> None:
        """Record the hello, and close the connection if it is a refusal."""
        self.hellos.append(hello)
        if isinstance(hello, Refused):
            connection.close(hello.text)

    def on_message(self, connection: Connection, message: Any) -> None:
        """Record a message. ``Ping(9, 9)`` closes the connection and ``Ping(8, 8)`` raises a protocol error."""
        self.messages.append(message)
        if message == Ping(9, 9):
            connection.close("asked to")
        if message == Ping(8, 8):
            raise RemoteProtocolError("nobody sends that")

    def on_closed(self, connection: Connection, reason: str) -> None:
        """Record why the connection closed."""
        self.closed.set_result(reason)


async def _pair() -> tuple[Ears, Connection, asyncio.Server]:
    """Return the server-side callback recorder, a client connection that has sent nothing yet, and the server."""
    loop = asyncio.get_running_loop()
    listening, dialling = Ears(), Ears()
    server = await loop.create_server(lambda: Connection(loop, PEER, listening), "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    connection = Connection(loop, PEER, dialling)
    await loop.create_connection(lambda: connection, "127.0.0.1", port)
    return listening, connection, server


@pytest.mark.parametrize(
    ("messages", "hellos", "heard", "reason"),
    [
        ([Ping(1, 1), hello_of("b"), Ping(9, 9)], 0, [], "Ping"),
        ([hello_of("b"), Ping(1, 1), Ping(8, 8), Ping(2, 2)], 1, [Ping(1, 1), Ping(8, 8)], "nobody sends that"),
        ([], 0, [], "0.05 s"),
    ],
    ids=["no hello first", "unexpected message", "no hello in time"],
)
async def test_protocol_violation_closes_connection(
    monkeypatch: pytest.MonkeyPatch, messages: list[Any], hellos: int, heard: list[Any], reason: str
) -> None:
    """No message is delivered before the hello or after the violation (R8)."""
    monkeypatch.setattr(node_connection, "HELLO_TIMEOUT_S", 0.05 if not messages else 60.0)
    ears, connection, server = await _pair()
    try:
        for message in messages:
            connection.push(message)
        async with asyncio.timeout(20):
            names(await ears.closed, reason)
        assert (len(ears.hellos), ears.messages) == (hellos, heard)
    finally:
        connection.drop("the test has ended")
        server.close()


async def test_h26_silent_peer_is_disconnected() -> None:
    """A silent peer is disconnected even if TCP reports no error. Any received data resets the timeout (R6)."""
    end = End()
    link = end.peers.links["b"]
    ears, connection, server = await _pair()
    try:
        link._ping(connection)
        assert connection.is_open
        connection._last_heard_s -= node_peers.SILENCE_MAX_S + 1
        connection.data_received(PEER.encode_many([hello_of("b")]))
        link._ping(connection)
        assert connection.is_open
        connection._last_heard_s -= node_peers.SILENCE_MAX_S + 1
        link._ping(connection)
        async with asyncio.timeout(20):
            await ears.closed
    finally:
        connection.drop("the test has ended")
        server.close()
