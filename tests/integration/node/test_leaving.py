"""Tests that a stopping node redirects its clients and then keeps voting briefly (``node/node.py``)."""

import asyncio
from pathlib import Path

import pytest

from leaderlease.node import node as node_module
from leaderlease.node.config import NodeConfig
from leaderlease.node.lifecycle.disk import store_configuration
from leaderlease.node.node import Node
from leaderlease.node.storage.sqlite import open_storage
from leaderlease.paxos.membership import first_configuration
from leaderlease.paxos.messages import Ping, Pong
from leaderlease.wire.codec import CLIENT, PEER
from leaderlease.wire.session import LEVEL, PROTOCOL_MAX, PROTOCOL_MIN, GoAway, Hello, own_hello
from leaderlease.wire.session.members import Endpoints
from support import messages as said
from support.caller import WAIT_S, Caller, call
from support.nodes import CLUSTER
from support.waiting import until_async

FAR_S = 1_000_000.0
"""A delay longer than any test. It elapses only when the test advances the clock."""
ADDRESS = "127.0.0.1:1"


async def _serving(data: Path) -> tuple[Node, asyncio.Task[None]]:
    """Start only the first member of a three-node cluster."""
    loop = asyncio.get_running_loop()
    storage = open_storage(data, loop.call_soon_threadsafe, lambda error: None)
    names = {storage.identity.member: ("n1", ADDRESS), "u2": ("n2", ADDRESS), "u3": ("n3", ADDRESS)}
    await store_configuration(storage, first_configuration(CLUSTER, names))
    await asyncio.to_thread(storage.close)
    anywhere = "127.0.0.1:0"
    node = Node(
        NodeConfig(
            name="n1",
            data=data,
            peers=(("n1", ADDRESS), ("n2", ADDRESS), ("n3", ADDRESS)),
            cluster=CLUSTER,
            listen_client=anywhere,
            listen_peer=anywhere,
            listen_http="",
        )
    )
    task = asyncio.create_task(node.serve())
    await until_async(lambda: node.is_serving or task.done())
    return node, task


async def _greeted(listening: asyncio.Server, *, is_peer: bool) -> Caller:
    caller = await call(listening, PEER if is_peer else CLIENT)
    member = Hello("peer", PROTOCOL_MIN, PROTOCOL_MAX, CLUSTER, "u2", 1, "life", 1, "n2", level=LEVEL)
    caller.connection.push(member if is_peer else own_hello("client"))
    assert isinstance(await caller.next(), Hello)
    assert isinstance(await caller.next(), Endpoints)
    return caller


async def _is_told_to_leave(node: Node, client: Caller) -> None:
    node.ask_to_stop()
    assert isinstance(await client.next(), GoAway)
    client.connection.drop("it goes to another node")
    await until_async(lambda: node.server is not None and not node.server._connections)


async def test_stopping_node_keeps_answering_peers_after_clients_disconnect(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Clients move to other nodes, which may still need the stopping node's vote. The node exits after ``LINGER_S``."""
    monkeypatch.setattr(node_module, "LINGER_S", FAR_S)
    loop = asyncio.get_running_loop()
    node, task = await _serving(tmp_path / "data")
    peers, clients = node.listeners.peers, node.listeners.clients
    client, peer = await _greeted(clients, is_peer=False), await _greeted(peers, is_peer=True)
    await _is_told_to_leave(node, client)
    for number in range(1, 11):
        peer.connection.push(Ping(number, 0))
        answer = await peer.next()
        assert (type(answer), getattr(answer, "request", answer)) == (Pong, number)
    now = loop.time
    monkeypatch.setattr(loop, "time", lambda: now() + FAR_S)
    async with asyncio.timeout(WAIT_S):
        await task
    assert await peer.next() == said.CLOSED


async def test_stopping_node_exits_immediately_if_no_peer_is_connected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(node_module, "LINGER_S", FAR_S)
    node, task = await _serving(tmp_path / "data")
    client = await _greeted(node.listeners.clients, is_peer=False)
    await _is_told_to_leave(node, client)
    async with asyncio.timeout(WAIT_S):
        await task
