"""Tests for the TLS layer of the client port (``node/connections/tls_stream.py``), over real sockets."""

import asyncio
import contextlib
import socket
import ssl
from collections.abc import AsyncIterator
from typing import Any, cast

import pytest
import trustme

from leaderlease.node.connections.tls_stream import SLICE_BYTES, TlsStream
from support.waiting import until_async

LARGE = bytes(range(256)) * 8_192


class App(asyncio.Protocol):
    """Records what the stream tells it."""

    def __init__(self) -> None:
        self.events: list[object] = []
        self.received = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.events.append("made")

    def data_received(self, data: bytes) -> None:
        self.received += data

    def pause_writing(self) -> None:
        self.events.append("paused")

    def resume_writing(self) -> None:
        self.events.append("resumed")

    def connection_lost(self, exc: Exception | None) -> None:
        self.events.append(exc or "closed")


class Pair:
    """A stream, and a client whose bytes the test moves."""

    def __init__(self) -> None:
        self.authority = trustme.CA()
        self.app = App()
        self.wire, self._accepted = socket.socketpair()
        self.wire.setblocking(False)
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._loop = asyncio.get_running_loop()

    async def accept(self, limit_s: float = 600, signer: trustme.CA | None = None) -> None:
        """Create both ends. The client has a certificate if there is a ``signer``."""
        server, client = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        server.verify_mode = ssl.CERT_OPTIONAL
        self.authority.issue_cert("localhost").configure_cert(server)
        self.authority.configure_trust(server)
        self.authority.configure_trust(client)
        if signer is not None:
            signer.issue_cert("client").configure_cert(client)
        self.client = client.wrap_bio(self.incoming, self.outgoing, server_hostname="localhost")
        self.stream = TlsStream(server, self.app, limit_s)
        self.tcp, _ = await self._loop.connect_accepted_socket(lambda: self.stream, self._accepted)

    async def shake_hands(self) -> None:
        """Complete the client's side of the handshake, but keep its last bytes until ``send``."""
        while True:
            with contextlib.suppress(ssl.SSLWantReadError):
                return self.client.do_handshake()
            await self.send()
            await self.receive()

    async def connect(self, signer: trustme.CA | None = None) -> None:
        await self.accept(signer=signer)
        await self.shake_hands()
        await self.send()
        await until_async(lambda: self.app.events)

    async def send(self) -> None:
        await self._loop.sock_sendall(self.wire, self.outgoing.read())

    async def receive(self) -> bool:
        """Wait for bytes. Return False if the socket was closed."""
        async with asyncio.timeout(30):
            data = await self._loop.sock_recv(self.wire, 1 << 20)
        self.incoming.write(data)
        return bool(data)

    async def read_to_end(self) -> bytes:
        """Return all that the stream sends before its orderly close."""
        found = b""
        while True:
            try:
                if not (record := self.client.read(SLICE_BYTES)):
                    return found
                found += record
            except ssl.SSLWantReadError:
                assert await self.receive()

    async def end(self) -> None:
        with contextlib.suppress(ssl.SSLWantReadError):
            self.client.unwrap()
        await self.send()


@pytest.fixture
async def pair() -> AsyncIterator[Pair]:
    made = Pair()
    yield made
    made.tcp.abort()
    made.wire.close()
    await asyncio.sleep(0)


async def test_data_that_arrives_with_the_end_of_the_handshake_and_with_the_close_is_delivered(pair: Pair) -> None:
    await pair.accept()
    await pair.shake_hands()
    pair.client.write(b"hello")
    pair.client.write(b", release")
    await pair.end()
    await until_async(lambda: "closed" in pair.app.events)
    assert (pair.app.events, pair.app.received) == (["made", "closed"], b"hello, release")


async def test_record_that_arrives_byte_by_byte_is_delivered_when_complete(pair: Pair) -> None:
    await pair.connect()
    pair.client.write(b"hello")
    *first, last = pair.outgoing.read()
    for byte in first:
        pair.stream.data_received(bytes([byte]))
    assert pair.app.received == b""
    pair.stream.data_received(bytes([last]))
    assert pair.app.received == b"hello"


async def test_large_messages_pass_through_openssl_in_slices(pair: Pair) -> None:
    """Its buffers would otherwise keep the size of the largest message for as long as the connection lasts."""
    await pair.connect()
    stream = cast(Any, pair.stream)
    tls, buffered = stream._tls, []

    class Watched:
        def __getattr__(self, name: str) -> Any:
            buffered.append(max(stream._incoming.pending, stream._outgoing.pending))
            return getattr(tls, name)

    stream._tls = Watched()
    pair.client.write(LARGE)
    pair.stream.data_received(pair.outgoing.read())
    pair.stream.write(LARGE)
    pair.stream.close()
    assert pair.app.received == await pair.read_to_end() == LARGE
    assert len(buffered) > 2 * len(LARGE) // SLICE_BYTES
    assert max(buffered) <= SLICE_BYTES


async def test_slow_reader_is_reported_and_its_unsent_bytes_are_counted(pair: Pair) -> None:
    await pair.connect()
    pair.stream.write(LARGE)
    assert pair.app.events == ["made", "paused"]
    assert pair.stream.get_write_buffer_size() > len(LARGE) // 2
    pair.stream.close()
    await pair.read_to_end()
    assert pair.app.events == ["made", "paused", "resumed"]


async def test_close_waits_for_the_client_and_ignores_what_it_still_sends(pair: Pair) -> None:
    await pair.connect()
    pair.stream.pause_reading()
    assert not pair.tcp.is_reading()
    pair.stream.write(b"refused")
    pair.stream.close()
    pair.stream.write(b"too late")
    pair.client.write(b"request")
    await pair.send()
    assert await pair.read_to_end() == b"refused"
    assert pair.stream.is_closing()
    assert not pair.tcp.is_closing()
    await pair.end()
    await until_async(lambda: "closed" in pair.app.events)
    assert pair.app.received == b""


async def test_close_that_the_client_never_answers_times_out(pair: Pair) -> None:
    await pair.connect()
    assert pair.stream._timer is None, "the time limit of the handshake has ended"
    pair.stream._limit_s = 0
    pair.stream.close()
    await until_async(lambda: "closed" in pair.app.events)
    assert pair.tcp.is_closing()


async def test_socket_that_closes_without_tls_shutdown_ends_the_connection(pair: Pair) -> None:
    await pair.connect()
    pair.wire.shutdown(socket.SHUT_WR)
    await until_async(lambda: len(pair.app.events) == 2)
    assert pair.app.events == ["made", "closed"]


async def test_damaged_record_ends_the_connection_with_the_error(pair: Pair) -> None:
    await pair.connect()
    pair.client.write(b"good")
    pair.client.write(b"damaged")
    records = pair.outgoing.read()
    pair.stream.data_received(records[:-1] + bytes([records[-1] ^ 1]))
    await until_async(lambda: len(pair.app.events) == 2)
    assert pair.app.received == b"good"
    assert isinstance(pair.app.events[1], ssl.SSLError)
    assert pair.stream.get_extra_info("peercert") is None, "a hello before the damage is still authenticated"


async def test_handshake_that_takes_too_long_is_closed_without_telling_the_application(pair: Pair) -> None:
    await pair.accept(limit_s=0)
    assert not await pair.receive()
    assert pair.app.events == []


async def test_client_with_certificate_of_another_ca_never_reaches_the_application(pair: Pair) -> None:
    await pair.accept(signer=trustme.CA())
    await pair.shake_hands()
    pair.client.write(b"hello")
    await pair.send()
    with pytest.raises(ssl.SSLError, match="UNKNOWN_CA"):
        await pair.read_to_end()
    pair.stream.data_received(b"more")
    assert not pair.tcp.is_closing(), "a reset could discard the alert"
    pair.wire.shutdown(socket.SHUT_WR)
    assert not await pair.receive()
    assert (pair.app.events, pair.app.received) == ([], b"")


@pytest.mark.parametrize("has_certificate", [False, True])
async def test_certificate_is_reported_only_if_the_client_has_one(pair: Pair, has_certificate: bool) -> None:
    await pair.connect(pair.authority if has_certificate else None)
    assert bool(pair.stream.get_extra_info("peercert")) == has_certificate
