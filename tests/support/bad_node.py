"""Real nodes on loopback, of which the first can be frozen, or cut off from its peers without root."""

import asyncio
import contextlib
from collections.abc import Iterator, Sequence
from pathlib import Path

from leaderlease.wire.codec import PEER
from support.processes import Quorum, wait_connected
from support.relay import CHUNK_BYTES, Relay

FROZEN = "frozen"
CUT_OFF = "cut-off"


class PeerRelay(Relay):
    """Forwards the connections between members. A cut affects only those from and to the first member."""

    def __init__(self, targets: Sequence[str], first: str) -> None:
        super().__init__(targets)
        self._first = first
        self._others: set[asyncio.StreamWriter] = set()

    def __exit__(self, *unused: object) -> None:
        self._loop.call_soon_threadsafe(self._writers.update, self._others)
        super().__exit__(*unused)

    async def _forward(self, target: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        host, _, port = target.rpartition(":")
        ends = {writer}
        with contextlib.suppress(OSError):
            decoder, start, hellos = PEER.decoder(), b"", []
            while not hellos and (chunk := await reader.read(CHUNK_BYTES)):
                start += chunk
                hellos = decoder.feed(chunk)
            answers, requests = await asyncio.open_connection(host, int(port))
            ends.add(requests)
            is_affected = not hellos or target == self._targets[0] or hellos[0].name == self._first
            (self._writers if is_affected else self._others).update(ends)
            if not (is_affected and self._is_cut):
                requests.write(start)
                await asyncio.gather(self._copy(reader, requests), self._copy(answers, writer))
        self._writers -= ends
        self._others -= ends
        for end in ends:
            end.transport.abort()


class BadNode:
    """Breaks the first node of a quorum. Clients still reach its port."""

    def __init__(self, quorum: Quorum, relay: PeerRelay) -> None:
        self.quorum = quorum
        self._relay = relay

    @contextlib.contextmanager
    def failing(self, fault: str) -> Iterator[None]:
        """Apply ``FROZEN`` or ``CUT_OFF`` during the block, and then wait until all members are connected."""
        first = self.quorum.nodes[0]
        begin, end = {FROZEN: (first.pause, first.go_on), CUT_OFF: (self._relay.cut, self._relay.mend)}[fault]
        begin()
        try:
            yield
        finally:
            end()
            wait_connected(self.quorum.nodes)


@contextlib.contextmanager
def breakable(folder: Path) -> Iterator[BadNode]:
    """Run three nodes whose connections to each other pass through a relay."""
    quorum = Quorum(folder, is_on_hosts=True)
    with PeerRelay([node.peer_address for node in quorum.nodes], quorum.nodes[0].name) as relay:
        for node, address in zip(quorum.nodes, relay.endpoints, strict=True):
            node.settings["listen-peer"] = node.peer_address
            node.peer_port = int(address.rpartition(":")[2])
        with quorum:
            wait_connected(quorum.nodes)
            yield BadNode(quorum, relay)
