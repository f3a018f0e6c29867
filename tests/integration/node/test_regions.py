"""Real nodes with TLS that are far apart found a quorum, grant a lease, and explain it (S6)."""

import asyncio
import contextlib
import ssl
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import trustme

from leaderlease import blocking
from support.certificates import issue_files
from support.durations import LONG_LEASE
from support.processes import Quorum, type_in, wait_connected
from support.relay import CHUNK_BYTES, Relay
from support.waiting import PATIENCE_S

ONE_WAY_S = 0.3
"""Two round trips take more than a second, and one leaves time for a busy machine."""


class FarRelay(Relay):
    """Delays all bytes in both directions."""

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        chunks: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()

        async def read() -> None:
            with contextlib.suppress(OSError):
                while chunk := await reader.read(CHUNK_BYTES):
                    chunks.put_nowait((time.monotonic() + ONE_WAY_S, chunk))
            chunks.shutdown()

        reading = asyncio.create_task(read())
        with contextlib.suppress(asyncio.QueueShutDown):
            while not writer.is_closing():
                due_s, chunk = await chunks.get()
                await asyncio.sleep(due_s - time.monotonic())
                writer.write(chunk)
        writer.close()
        await reading

    _copy_answers = _copy


@pytest.fixture
def regions(tmp_path: Path) -> Iterator[tuple[Quorum, list[str], Path]]:
    """The quorum, the endpoints of a client in the first node's region, and the CA."""
    quorum = Quorum(tmp_path, is_on_hosts=True)
    files = issue_files(trustme.CA(), tmp_path, "127.0.0.1")
    ca = files[-1]
    with FarRelay([node.peer_address for node in quorum.nodes]) as peers, FarRelay(quorum.endpoints[1:]) as far:
        for node, address in zip(quorum.nodes, peers.endpoints, strict=True):
            node.settings |= dict(zip(("tls-cert", "tls-key", "tls-ca"), map(str, files), strict=True))
            node.settings["listen-peer"] = node.peer_address
            node.peer_port = int(address.rpartition(":")[2])
        with quorum:
            wait_connected(quorum.nodes)
            yield quorum, [quorum.endpoints[0], *far.endpoints], ca


def test_distant_nodes_found_a_quorum_grant_a_lease_and_say_that_it_is_too_short(regions) -> None:
    _, endpoints, ca = regions
    with blocking.connect(endpoints, tls=ssl.create_default_context(cafile=ca)) as client:
        assert client.acquire("shop/long", "alice", duration=LONG_LEASE, timeout=PATIENCE_S).term == 1
        client.declare("shop/short", duration=3)
    said = type_in(f"leaderlease why shop/short --endpoints {','.join(endpoints)} --tls-ca {ca}").out
    assert "too short for the network" in said
    assert "not listed" not in said
