"""Tests for how a node handles idle connections and a shortage of file descriptors (``descriptors.py``)."""

import asyncio
import contextlib
import logging
import resource
from pathlib import Path

import pytest
import trustme

from leaderlease.node.config import NodeConfig
from leaderlease.node.connections import server as node_server
from leaderlease.node.connections.descriptors import CONNECTIONS_MAX, RESERVED, raise_descriptor_limit
from leaderlease.node.node import Node
from leaderlease.wire.codec import CLIENT
from leaderlease.wire.session import Hello, Refused, own_hello
from support.bare import bare_server
from support.caller import Caller, call
from support.nodes import CLUSTER, Cluster
from support.program import free_ports
from support.waiting import until_async

SELF = own_hello("node")


@pytest.fixture
def limits(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Fake the soft and hard limits on open files with a list that ``raise_descriptor_limit`` reads and updates."""
    now = [1024, 1024]
    monkeypatch.setattr(resource, "getrlimit", lambda what: tuple(now))
    monkeypatch.setattr(resource, "setrlimit", lambda what, new: now.__setitem__(slice(None), new))
    return now


@pytest.mark.parametrize(
    ("soft", "hard", "soft_after", "connections"),
    [
        (1024, 1_048_576, CONNECTIONS_MAX + RESERVED, CONNECTIONS_MAX),
        (1024, resource.RLIM_INFINITY, CONNECTIONS_MAX + RESERVED, CONNECTIONS_MAX),
        (1_048_576, 1_048_576, 1_048_576, CONNECTIONS_MAX),
        (resource.RLIM_INFINITY, resource.RLIM_INFINITY, resource.RLIM_INFINITY, CONNECTIONS_MAX),
        (1024, 4096, 4096, 4096 - RESERVED),
        (256, 256, 256, 128),
    ],
)
def test_connection_limit_is_derived_from_open_file_limit(
    limits: list[int], soft: int, hard: int, soft_after: int, connections: int
) -> None:
    """The soft limit is an arbitrary default of the container runtime, so the node raises it within the hard limit."""
    limits[:] = soft, hard
    assert raise_descriptor_limit() == connections
    assert limits == [soft_after, hard]


async def test_connections_over_the_limit_are_rejected_or_dropped(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """The first few excess connections receive an error, and the rest are dropped.

    Dropped connections use no file descriptor, and the node logs a single warning for all of them.
    """
    monkeypatch.setattr(node_server, "TOLD_MAX", 2)
    caplog.set_level(logging.WARNING, "leaderlease.server")
    node = Cluster()[1]
    server = bare_server(node.sessions, lambda: SELF, node.authenticator, connections_max=3)
    listening = await asyncio.get_running_loop().create_server(server.accept, "127.0.0.1", 0)
    callers: list[Caller] = []
    try:
        for _ in range(3):
            callers.append(await call(listening, CLIENT))
            callers[-1].connection.push(own_hello("client"))
            assert isinstance(await callers[-1].next(), Hello)
        silent = [await call(listening, CLIENT) for _ in range(2)]
        await until_async(lambda: len(server._connections) == 5)
        dropped = await call(listening, CLIENT)
        assert isinstance(await dropped.next(), str), "the node must close it without waiting for a hello"
        silent[0].connection.push(own_hello("client"))
        answer = await silent[0].next()
        assert isinstance(answer, Refused)
        assert "3 connections" in answer.text
        assert [record.args for record in caplog.records].count((3,)) == 1
        assert all(caller.connection.is_open for caller in callers)
    finally:
        listening.close()
        server.close()
        await until_async(lambda: not server._connections)


async def test_stalled_tls_handshake_is_closed_after_hello_timeout(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Without the timeout, the connection would stay open for a minute without counting toward any limit."""
    monkeypatch.setattr("leaderlease.node.connections.listeners.HELLO_TIMEOUT_S", 0.2)
    authority = trustme.CA()
    leaf = authority.issue_cert("127.0.0.1")
    files = {"tls_cert": leaf.cert_chain_pems[0], "tls_key": leaf.private_key_pem, "tls_ca": authority.cert_pem}
    for name, blob in files.items():
        blob.write_to_path(str(tmp_path / name))
    client = f"127.0.0.1:{free_ports(1)[0]}"
    node = Node(
        NodeConfig(
            name="a",
            data=tmp_path / "data",
            peers=(("a", "127.0.0.1:0"),),
            cluster=CLUSTER,
            bootstrap=True,
            listen_s=0,
            listen_client=client,
            listen_peer="127.0.0.1:0",
            **{name: tmp_path / name for name in files},
        )
    )
    try:
        await node.start()
        reader, writer = await asyncio.open_connection(*client.split(":"))
        async with asyncio.timeout(30):
            with contextlib.suppress(ConnectionResetError):
                assert await reader.read() == b""
        writer.close()
    finally:
        await node.stop()
