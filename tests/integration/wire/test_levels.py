"""Tests for the protocol level, which increases with every protocol change and is announced in each ``Hello``.

``levels/N.txt`` lists the messages of level N. Never edit the file for a released level. Instead, increase ``LEVEL``
and save the output of ``python -P tests/support/wire_schema.py`` as the next file.
Delete the files below ``LEVEL_MIN``.
"""

import asyncio
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

import leaderlease
from leaderlease.node.connections.peer_directory import PeerDirectory
from leaderlease.wire.codec import CLIENT, PEER, Codec
from leaderlease.wire.session import LEVEL, Hello, own_hello
from leaderlease.wire.session.handshake import LEVEL_MIN
from support.bare import bare_server
from support.caller import call
from support.nodes import Cluster
from support.processes import Quorum
from support.waiting import PATIENCE_S, until_async
from support.wire_schema import describe


def recorded(level: int) -> list[str]:
    return (Path(__file__).parent / "levels" / f"{level}.txt").read_text().splitlines()


def test_message_schema_matches_snapshot_of_current_protocol_level() -> None:
    assert describe() == recorded(LEVEL)


@pytest.mark.parametrize("level", range(LEVEL_MIN, LEVEL))
def test_message_schema_is_backward_compatible_with_earlier_protocol_levels(level: int) -> None:
    assert set(recorded(level)) - set(describe()) == set()


def test_protocol_level_defaults_to_0_if_the_hello_message_omits_it() -> None:
    fields = msgspec.msgpack.decode(msgspec.msgpack.encode(own_hello("client")))
    *earlier, level = fields[: Hello.__struct_fields__.index("level") + 2]  # the tag comes first
    assert level == LEVEL
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(earlier), type=Hello).level == 0


@pytest.fixture(scope="module")
def quorum(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Quorum]:
    with Quorum(tmp_path_factory.mktemp("quorum"), 1) as running:
        yield running


def answer_to(hello: Hello, port: int, codec: Codec[Any, Any]) -> Hello:
    with socket.create_connection(("127.0.0.1", port), PATIENCE_S) as connection:
        connection.sendall(codec.encode([hello]))
        decoder = codec.decoder()
        while data := connection.recv(65_536):
            if messages := decoder.feed(data):
                return messages[0]
    raise AssertionError("the node closed the connection without an answer")


@pytest.mark.parametrize("level", [LEVEL_MIN, LEVEL, LEVEL + 1])
def test_node_replies_to_hello_with_its_own_protocol_level(quorum: Quorum, level: int) -> None:
    (node,) = quorum.nodes
    assert answer_to(Hello("client", 1, 1, level=level), node.client_port, CLIENT).level == LEVEL
    assert answer_to(Hello("peer", 1, 1, level=level), node.peer_port, PEER).level == LEVEL


async def test_node_and_client_learn_each_others_protocol_level() -> None:
    node = Cluster()[1]
    server = bare_server(node.sessions, lambda: Hello("node", 1, 1, level=LEVEL + 1), node.authenticator)
    async with await asyncio.get_running_loop().create_server(server.accept, "127.0.0.1", 0) as listening:
        earlier = await call(listening, CLIENT)
        earlier.connection.push(Hello("client", 1, 1, name="earlier", level=LEVEL_MIN))
        await earlier.next()
        async with leaderlease.connect(f"127.0.0.1:{listening.sockets[0].getsockname()[1]}", name="sdk") as client:
            levels = {session.name: session.level for session in node.sessions.open_sessions}
            assert levels == {"earlier": LEVEL_MIN, "sdk": LEVEL}
            assert client._core.exchange.hello.level == LEVEL + 1
        earlier.connection.drop("the test has ended")
        await until_async(lambda: not node.sessions.open_sessions)
        server.close()


def test_node_logs_once_that_a_peer_has_another_level(
    caplog: pytest.LogCaptureFixture,
) -> None:
    cluster = Cluster()
    directory = PeerDirectory(cluster.configuration, cluster[1].storage, lambda: own_hello("peer"))
    with caplog.at_level("INFO", "leaderlease.peers"):
        for start, level in enumerate((LEVEL, LEVEL_MIN, LEVEL_MIN, LEVEL), 1):
            directory.remember(Hello("peer", 1, 1, member="2", name="node-2", incarnation=start, level=level))
    assert caplog.messages == [f"node-2 has protocol level {LEVEL_MIN}, and this node {LEVEL}"]
