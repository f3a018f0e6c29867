"""Tests for the limits of a connection (``node/connections/connection.py``)."""

import asyncio
import contextlib
import ssl

import pytest
import trustme

from leaderlease.node.connections import connection as node_connection
from leaderlease.node.connections.connection import Connection
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.messages import Accept, Ping
from leaderlease.wire.codec import PEER
from leaderlease.wire.session import Refused
from support.caller import Caller, call
from support.refusals import names
from support.waiting import until_async

MESSAGE = Accept(1, "s/shop/lock", Ballot(1, "b", 1), Value(1, None, None, body=bytes(512 << 10)))
MESSAGES_MAX = 256
"""The maximum number of messages to send. They total 128 MiB, which exceeds any kernel's socket buffers."""


async def test_stalled_reader_is_disconnected_when_write_buffer_exceeds_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    """The limit bounds the memory used per connection. Below the limit, messages stay buffered."""
    monkeypatch.setattr(node_connection, "WRITE_BUFFER_BYTES_MAX", 4 << 20)
    loop = asyncio.get_running_loop()
    owner = Caller(PEER)
    listening = await loop.create_server(lambda: owner.connection, "127.0.0.1", 0)
    reader = await call(listening, PEER)
    try:
        assert reader.connection._transport is not None
        reader.connection._transport.pause_reading()
        sent = 0
        await until_async(lambda: owner.connection.is_open)
        assert owner.connection._transport is not None
        waiting = owner.connection._transport.get_write_buffer_size
        while owner.connection.is_open and sent < MESSAGES_MAX:
            assert waiting() <= 4 << 20
            owner.connection.push(MESSAGE)
            await asyncio.sleep(0)
            sent += 1
        assert sent > (4 << 20) // len(MESSAGE.value.body)
        names(await owner.next(), "4 MiB")
    finally:
        listening.close()
        for end in (reader, owner):
            end.connection.drop("the test has ended")
        await until_async(lambda: reader.connection._transport is owner.connection._transport is None)


async def test_connection_discards_queued_messages_when_node_loses_ownership_of_its_disk() -> None:
    """Another process may already be running as this member, so queued messages must not be sent (R9)."""
    loop = asyncio.get_running_loop()
    answers = [True]
    owner = Caller(PEER)
    speaker = Connection(loop, PEER, owner, owns_disk=lambda: answers[0])
    listening = await loop.create_server(lambda: speaker, "127.0.0.1", 0)
    reader = await call(listening, PEER)
    try:
        await until_async(lambda: speaker.is_open)
        speaker.push(Refused("a", "said in time"))
        assert await reader.next() == Refused("a", "said in time")
        answers[0] = False
        speaker.push(Refused("b", "too late"))
        speaker.refuse("c", "too late")
        assert isinstance(await reader.next(), str), "expected the connection to close without another message"
    finally:
        listening.close()
        reader.connection.drop("the test has ended")
        await until_async(lambda: reader.connection._transport is speaker._transport is None)


async def test_tls_connection_can_be_used_and_dropped_after_it_was_closed_twice() -> None:
    """A second ``close`` detaches asyncio's TLS transport from its connection."""
    authority = trustme.CA()
    serving, dialling = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH), ssl.create_default_context()
    authority.issue_cert("127.0.0.1").configure_cert(serving)
    authority.configure_trust(dialling)
    loop = asyncio.get_running_loop()
    owner, other = Caller(PEER), Caller(PEER)
    with contextlib.closing(await loop.create_server(lambda: owner.connection, "127.0.0.1", 0, ssl=serving)) as server:
        await loop.create_connection(lambda: other.connection, *server.sockets[0].getsockname(), ssl=dialling)
        await until_async(lambda: owner.connection.is_open)
        owner.connection.close("dialled again")
        owner.connection.close("this node is shutting down")
        owner.connection.push(Ping(0, 0))
        owner.connection.write_now()
        owner.connection.drop("the test has ended")
        await until_async(lambda: other.connection._transport is owner.connection._transport is None)


def test_time_for_dialling_is_no_silence(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise the hello of a distant node would always come too late."""
    with contextlib.closing(asyncio.new_event_loop()) as loop:
        monkeypatch.setattr(loop, "time", lambda: 0)
        connection = Connection(loop, PEER, None)
        monkeypatch.setattr(loop, "time", lambda: 100)
        connection.connection_made(asyncio.Transport())
        assert connection.silent_s == 0


def test_data_after_a_damaged_length_is_no_lasting_sign_of_life(monkeypatch: pytest.MonkeyPatch) -> None:
    """The checksum can be compared only when a whole frame has arrived, and pings would need hours to fill it."""
    with contextlib.closing(asyncio.new_event_loop()) as loop:
        now_s = 0
        monkeypatch.setattr(loop, "time", lambda: now_s)
        connection = Connection(loop, PEER, None)
        frame = PEER.encode([Ping(0, 0)])
        now_s = 100
        connection.data_received((1 << 19).to_bytes(4) + frame[4:])
        silences = []
        for _ in range(13):
            now_s += 1
            connection.data_received(frame)
            silences.append(connection.silent_s)
        assert silences == [0] * 10 + [1, 2, 3]
