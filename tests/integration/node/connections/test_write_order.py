"""Tests for the order in which real nodes write to their sockets (``node/connections/server.py``)."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

import leaderlease
from leaderlease.node.config import NodeConfig
from leaderlease.node.lifecycle.disk import store_configuration
from leaderlease.node.node import Node
from leaderlease.node.storage.sqlite import open_storage
from leaderlease.paxos.membership import first_configuration
from leaderlease.paxos.messages import Release
from leaderlease.wire.codec import Codec
from leaderlease.wire.session import Done
from support.nodes import CLUSTER, NAME
from support.program import free_ports
from support.waiting import until_async


async def _format_disks(folder: Path, addresses: dict[str, str]) -> None:
    notify = asyncio.get_running_loop().call_soon_threadsafe
    disks = {name: open_storage(folder / name, notify, lambda error: None) for name in addresses}
    members = {disk.identity.member: (name, addresses[name]) for name, disk in disks.items()}
    for disk in disks.values():
        await store_configuration(disk, first_configuration(CLUSTER, members))
        await asyncio.to_thread(disk.close)


async def test_s9_release_is_sent_to_peers_before_it_is_acknowledged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Clients do not retry an acknowledged release, so the peers must receive it even if the node then crashes."""
    written: list[type] = []
    encode = Codec.encode_many

    def record(codec: Any, messages: Any) -> bytes:
        written.extend(type(message) for message in messages if isinstance(message, Release | Done))
        return encode(codec, messages)

    monkeypatch.setattr(Codec, "encode_many", record)
    peers = tuple((f"n{number}", f"127.0.0.1:{port}") for number, port in enumerate(free_ports(3)))
    await _format_disks(tmp_path, dict(peers))
    shared: Any = {"peers": peers, "cluster": CLUSTER, "auto_declare": True}
    shared |= {"listen_client": "127.0.0.1:0", "listen_http": ""}
    nodes = [Node(NodeConfig(name=name, data=tmp_path / name, listen_peer=at, **shared)) for name, at in peers]
    try:
        await asyncio.gather(*(node.start() for node in nodes))
        await until_async(lambda: all(node.peers.is_joined() and node.catchup.is_caught_up() for node in nodes))
        _, port = nodes[0].listeners.clients.sockets[0].getsockname()
        async with leaderlease.connect(f"127.0.0.1:{port}") as client:
            lease = await client.acquire(NAME, "alice", duration="1m")
            await lease.release()
        assert written == [Release, Release, Done]
    finally:
        # Stop the peers first: asyncio leaks a socket that connects while the port is closing.
        await asyncio.gather(*(node.peers.stop() for node in nodes if node.peers))
        await asyncio.gather(*(node.stop() for node in nodes))
