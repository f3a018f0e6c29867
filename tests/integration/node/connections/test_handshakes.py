"""Tests for how a node paces the TLS handshakes of many clients (``node/connections/handshakes.py``)."""

import asyncio
import contextlib
import math
import socket
import ssl
import time
from collections import Counter
from collections.abc import AsyncIterator
from itertools import pairwise

import pytest
import trustme

from leaderlease.node.connections import handshakes
from leaderlease.node.connections.handshakes import GROUP_MAX, KEY_EXCHANGE_TURNS, STARVED_S, Handshakes
from support.waiting import until_async


class Port:
    """A listening port that records the event loop iteration in which each handshake begins."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        authority = trustme.CA()
        context, self.client_tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.create_default_context()
        authority.issue_cert("localhost").configure_cert(context)
        authority.configure_trust(self.client_tls)
        listening = socket.create_server(("127.0.0.1", 0))
        self.address = listening.getsockname()
        self.turn = 0
        self.begun: list[int] = []
        self.room = math.inf
        self.handshakes = Handshakes([listening], context, self._accept, 60, lambda count: count < self.room)
        self._stack = stack

    def _accept(self) -> asyncio.Protocol:
        self.begun.append(self.turn)
        return asyncio.Protocol()

    def connect(self, *, is_silent: bool = False) -> socket.socket:
        """Connect and send the ClientHello without yielding to the event loop."""
        client, out = self._stack.enter_context(socket.create_connection(self.address, 20)), ssl.MemoryBIO()
        with contextlib.suppress(ssl.SSLWantReadError):
            self.client_tls.wrap_bio(ssl.MemoryBIO(), out, server_hostname="localhost").do_handshake()
        if not is_silent:
            client.sendall(out.read())
        return client

    async def until_begun(self, count: int, *, is_starved: bool = False) -> None:
        async with asyncio.timeout(20):
            while len(self.begun) < count:
                self.turn += 1
                if is_starved:
                    time.sleep(STARVED_S)  # noqa: ASYNC251  as if another process had the processor
                await asyncio.sleep(0)


@pytest.fixture
async def port() -> AsyncIterator[Port]:
    with contextlib.ExitStack() as stack:
        made = Port(stack)
        yield made
        made.handshakes.close()
    await until_async(lambda: not made.handshakes._under_way)


async def test_node_yields_to_event_loop_between_groups_of_handshakes(port: Port) -> None:
    for _ in range(10 * GROUP_MAX):
        port.connect()
    await port.until_begun(10 * GROUP_MAX)
    assert max(Counter(port.begun).values()) == GROUP_MAX
    assert min(later - turn for turn, later in pairwise(Counter(port.begun))) == KEY_EXCHANGE_TURNS


async def test_cpu_starved_node_starts_one_handshake_at_a_time(port: Port, monkeypatch: pytest.MonkeyPatch) -> None:
    for _ in range(10 * GROUP_MAX):
        port.connect()
    await port.until_begun(GROUP_MAX + 3, is_starved=True)
    assert list(Counter(port.begun).values()) == [GROUP_MAX, 1, 1, 1]
    monkeypatch.setattr(handshakes, "STARVED_S", math.inf)  # The machine may really be busy.
    await port.until_begun(10 * GROUP_MAX)
    assert max(Counter(port.begun[GROUP_MAX:]).values()) == GROUP_MAX


@pytest.mark.parametrize("is_behind", [False, True])
async def test_newest_client_is_served_first_only_when_node_is_overloaded(
    port: Port, monkeypatch: pytest.MonkeyPatch, is_behind: bool
) -> None:
    monkeypatch.setattr(handshakes, "BEHIND_S", -1 if is_behind else math.inf)
    arrivals = [port.connect().getsockname() for _ in range(3 * GROUP_MAX)]
    served = []
    shake_hands = port.handshakes._shake_hands

    async def record(client: socket.socket) -> None:
        served.append(client.getpeername())
        await shake_hands(client)

    monkeypatch.setattr(port.handshakes, "_shake_hands", record)
    await port.until_begun(len(arrivals))
    assert served == (arrivals[::-1] if is_behind else arrivals)


async def test_overloaded_node_removes_disconnected_clients_from_queue(
    port: Port, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If they were not removed, closed connections would stay in the queue for as long as new clients kept arriving."""
    monkeypatch.setattr(handshakes, "BEHIND_S", -1)
    for _ in range(GROUP_MAX):
        port.connect().close()
    for _ in range(GROUP_MAX):
        port.connect()
    await port.until_begun(GROUP_MAX)
    assert not port.handshakes._queue


async def test_no_handshake_is_started_for_silent_or_disconnected_clients(port: Port) -> None:
    for _ in range(2 * GROUP_MAX):
        port.connect(is_silent=True)
        port.connect().close()
    last = port.connect()
    await asyncio.to_thread(last.recv, 1)
    await until_async(lambda: not port.handshakes._queue)
    assert len(port.begun) == 1


async def test_clients_wait_while_no_more_unfinished_handshakes_fit_into_memory(port: Port) -> None:
    port.room = GROUP_MAX + 1
    clients = [port.connect() for _ in range(3 * GROUP_MAX)]
    await port.until_begun(GROUP_MAX + 1)
    for _ in range(10 * KEY_EXCHANGE_TURNS):
        await asyncio.sleep(0)
    assert len(port.begun) == GROUP_MAX + 1
    for client in clients:
        client.close()
    await until_async(lambda: not (port.handshakes._unfinished or port.handshakes._queue))


async def test_finished_handshakes_make_room_even_if_no_session_fits(port: Port) -> None:
    port.room = 0
    opening = (
        asyncio.open_connection(*port.address, ssl=port.client_tls, server_hostname="localhost")
        for _ in range(3 * GROUP_MAX)
    )
    streams = await asyncio.gather(*opening)
    assert len(port.begun) == 3 * GROUP_MAX
    await until_async(lambda: not port.handshakes._unfinished)
    for _, writer in streams:
        writer.close()
        await writer.wait_closed()


async def test_few_clients_may_wait_while_memory_is_short(port: Port, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(handshakes, "WAITING_WHEN_FULL_MAX", 1)
    port.room = 0
    for _ in range(GROUP_MAX):
        port.connect()
    await port.until_begun(GROUP_MAX)
    _, excess = port.connect(is_silent=True), port.connect(is_silent=True)
    assert await asyncio.to_thread(excess.recv, 1) == b""
    assert len(port.handshakes._silent) == 1


async def test_waiting_client_is_disconnected_if_the_queue_is_full_or_the_port_closes(
    port: Port, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(handshakes, "WAITING_MAX", 1)
    waiting, excess = port.connect(is_silent=True), port.connect(is_silent=True)
    assert await asyncio.to_thread(excess.recv, 1) == b""
    port.handshakes.close()
    assert waiting.recv(1) == b""
    with pytest.raises(ConnectionRefusedError):
        port.connect()
