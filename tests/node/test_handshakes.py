"""A crowd of TLS clients at one node (``node/handshakes.py``)."""

import asyncio
import contextlib
import socket
import ssl
from collections import Counter
from collections.abc import AsyncIterator

import pytest
import trustme

from leaderlease.node import handshakes
from leaderlease.node.handshakes import PER_TURN, Handshakes
from support.waiting import until_async


class Port:
    """A listening port that records in which turn of the loop each handshake begins."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        authority = trustme.CA()
        context, self.client_tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.create_default_context()
        authority.issue_cert("localhost").configure_cert(context)
        authority.configure_trust(self.client_tls)
        listening = socket.create_server(("127.0.0.1", 0))
        self.address = listening.getsockname()
        self.turn = 0
        self.begun: list[int] = []
        self.handshakes = Handshakes([listening], context, self._accept, 60)
        self._stack = stack

    def _accept(self) -> asyncio.Protocol:
        self.begun.append(self.turn)
        return asyncio.Protocol()

    def connect(self, *, is_silent: bool = False) -> socket.socket:
        """Connect and send the first flight, without a turn of the loop."""
        client, out = self._stack.enter_context(socket.create_connection(self.address, 20)), ssl.MemoryBIO()
        with contextlib.suppress(ssl.SSLWantReadError):
            self.client_tls.wrap_bio(ssl.MemoryBIO(), out, server_hostname="localhost").do_handshake()
        if not is_silent:
            client.sendall(out.read())
        return client

    async def until_begun(self, count: int) -> None:
        async with asyncio.timeout(20):
            while len(self.begun) < count:
                self.turn += 1
                await asyncio.sleep(0)


@pytest.fixture
async def port() -> AsyncIterator[Port]:
    with contextlib.ExitStack() as stack:
        made = Port(stack)
        yield made
        made.handshakes.close()
    await until_async(lambda: not made.handshakes._under_way)


async def test_the_loop_turns_between_a_few_handshakes(port: Port) -> None:
    for _ in range(10 * PER_TURN):
        port.connect()
    await port.until_begun(10 * PER_TURN)
    assert max(Counter(port.begun).values()) == PER_TURN


async def test_clients_that_are_silent_or_gone_cost_no_handshake(port: Port) -> None:
    for _ in range(2 * PER_TURN):
        port.connect(is_silent=True)
        port.connect().close()
    last = port.connect()
    await asyncio.to_thread(last.recv, 1)
    await until_async(lambda: not port.handshakes._queue)
    assert len(port.begun) == 1


async def test_waiting_clients_are_bounded_and_closed_with_the_port(
    port: Port, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(handshakes, "WAITING_MAX", 1)
    waiting, excess = port.connect(is_silent=True), port.connect(is_silent=True)
    assert await asyncio.to_thread(excess.recv, 1) == b""
    port.handshakes.close()
    assert waiting.recv(1) == b""
    with pytest.raises(ConnectionRefusedError):
        port.connect()
