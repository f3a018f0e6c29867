"""Tests that no connection monopolizes the event loop: budgets, message priority and slow readers."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

from leaderlease.node.connections import inbox as node_inbox
from leaderlease.node.connections.connection import Connection
from leaderlease.node.connections.inbox import CLIENT_MESSAGES_PER_TURN, FLOOD_MIN, KEEPALIVES_MAX, TURN_US
from leaderlease.node.connections.server import RENEWALS_PER_MESSAGE
from leaderlease.node.engine.requests.sessions import OPEN_MAX
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.messages import Accept, Peek, Renew
from leaderlease.wire import session as wire
from leaderlease.wire.codec import CLIENT, PEER, Codec
from support.bare import bare_server
from support.caller import Caller, call
from support.core import ALICE
from support.nodes import KEY, NAME, Cluster
from support.waiting import until_async

FLOOD = [wire.ListRequest(number) for number in range(5 * CLIENT_MESSAGES_PER_TURN)]
RENEW = Renew(1, 1, "1", 1, ())


class Socket:
    """A fake transport that lets the test control exactly which messages arrive in each read."""

    def __init__(self, connection: Connection, codec: Codec[Any, Any]) -> None:
        self.connection, self._codec, self._decoder = connection, codec, codec.decoder()
        self.written: list[Any] = []
        self.is_reading, self.is_aborted = True, False
        connection.connection_made(self)
        self.read(wire.own_hello("client"))

    def read(self, *messages: Any) -> None:
        self.connection.data_received(self._codec.encode_many(messages))

    def write(self, data: bytes) -> None:
        self.written += self._decoder.feed(data)

    def pause_reading(self) -> None:
        self.is_reading = False

    def resume_reading(self) -> None:
        self.is_reading = True

    def abort(self) -> None:
        self.is_aborted = True

    def is_closing(self) -> bool:
        return self.is_aborted

    def get_write_buffer_size(self) -> int:
        return 0

    def get_extra_info(self, name: str) -> None:
        return None


class Served:
    """A server with a frozen clock that records the requests it handles."""

    def __init__(self) -> None:
        self.cluster = Cluster()
        node = self.cluster[1]
        self.server = bare_server(node.sessions, lambda: wire.own_hello("node"), node.authenticator)
        self.handled: list[Any] = []
        self.after_each: Callable[[Any], None] = lambda message: None
        receive = node.sessions.receive

        def record(session: Any, message: Any) -> None:
            self.handled.append(message)
            receive(session, message)
            self.after_each(message)

        node.sessions.receive = record

    def client(self) -> Socket:
        return Socket(self.server.accept(), CLIENT)

    async def handles(self, count: int) -> None:
        await until_async(lambda: len(self.handled) >= count)


async def test_s10_message_limit_per_event_loop_iteration_is_shared_by_all_clients() -> None:
    served, other = Served(), wire.StatusRequest(1)
    for _ in range(3):
        served.client().read(*FLOOD)
    served.client().read(other)
    assert len(served.handled) == CLIENT_MESSAGES_PER_TURN
    await asyncio.sleep(0)
    assert len(served.handled) == 2 * CLIENT_MESSAGES_PER_TURN
    assert served.handled.index(other) <= CLIENT_MESSAGES_PER_TURN + 3
    await served.handles(3 * len(FLOOD) + 1)


async def test_s10_request_handling_yields_when_time_budget_is_used_up() -> None:
    served = Served()
    served.after_each = lambda message: served.cluster.run(1)
    served.client().read(*FLOOD)
    assert served.handled == FLOOD[: TURN_US // 1_000]


async def test_s10_keepalive_skips_the_request_queue_unless_a_cancellation_is_queued() -> None:
    served = Served()
    client, later = served.client(), [wire.CancelRequest(1, True), wire.KeepAlive(2), wire.KeepAlive(3)]
    client.read(*FLOOD)
    client.read(wire.KeepAlive(1))
    assert served.handled[CLIENT_MESSAGES_PER_TURN:] == [wire.KeepAlive(1)]
    client.read(*later)
    await served.handles(len(FLOOD) + 4)
    assert served.handled[-4:] == [FLOOD[-1], *later]


async def test_s10_keepalive_skips_the_queue_again_only_after_the_last_cancellation_is_handled() -> None:
    served = Served()
    client, cancel = served.client(), wire.CancelRequest(1, True)
    client.read(cancel, *FLOOD, cancel)
    client.read(wire.KeepAlive(1))
    await served.handles(len(FLOOD) + 3)
    assert served.handled == [cancel, *FLOOD, cancel, wire.KeepAlive(1)]
    client.read(*FLOOD)
    client.read(wire.KeepAlive(2))
    await served.handles(2 * len(FLOOD) + 4)
    assert served.handled[-1] == FLOOD[-1]


async def test_s11_request_to_resume_leases_is_handled_before_queued_requests() -> None:
    served, resume = Served(), wire.ResumeRequest(1, ((NAME, ALICE.nonce, 1),))
    served.client().read(*FLOOD, wire.CancelRequest(1, True), resume)
    assert served.handled[0] == resume


async def test_node_drops_the_oldest_keepalives_when_a_client_sends_too_many() -> None:
    served = Served()
    client = served.client()
    client.read(wire.StatusRequest(1))
    served.handled.clear()
    client.connection.context.tenures = dict.fromkeys(range(CLIENT_MESSAGES_PER_TURN * RENEWALS_PER_MESSAGE))
    client.read(*map(wire.KeepAlive, range(100)))
    assert len(served.handled) == 1
    await served.handles(KEEPALIVES_MAX)
    assert [message.seq for message in served.handled] == list(range(100 - KEEPALIVES_MAX, 100))


async def test_s9_queued_release_request_is_handled_after_client_disconnects() -> None:
    served, release = Served(), wire.ReleaseRequest(0, NAME, ALICE.nonce)
    client = served.client()
    client.read(*FLOOD, release)
    client.connection.connection_lost(None)
    await until_async(lambda: not served.cluster[1].sessions.open_sessions)
    assert served.handled == [*FLOOD, release]


async def test_node_stops_reading_from_a_client_while_its_backlog_is_too_large(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(node_inbox, "BACKLOG_BYTES_MAX", 1_000)
    served = Served()
    flooding, quiet = served.client(), served.client()
    flooding.read(*FLOOD)
    quiet.read(wire.KeepAlive(1))
    assert (flooding.is_reading, quiet.is_reading) == (False, True)
    await served.handles(len(FLOOD) + 1)
    assert flooding.is_reading
    assert flooding.connection.inbox.turns.backlog_bytes == 0


async def test_s10_read_flood_is_throttled_without_blocking_other_clients() -> None:
    served, other = Served(), wire.GetRequest(0, "shop/other")
    flood = [wire.GetRequest(number, NAME) for number in range(OPEN_MAX + 2 * FLOOD_MIN)]
    served.client().read(*flood)
    await served.handles(OPEN_MAX)
    served.client().read(other)
    await served.handles(OPEN_MAX + 1)
    assert served.handled[OPEN_MAX:] == [other]
    served.cluster.run()
    await served.handles(len(flood) + 1)


async def test_requests_are_deferred_until_slow_client_reads_responses() -> None:
    served = Served()
    client = served.client()
    client.connection.pause_writing()
    client.read(*FLOOD[:3], wire.KeepAlive(1))
    assert served.handled == [wire.KeepAlive(1)]
    client.connection.resume_writing()
    await served.handles(4)
    served.cluster.run()
    await until_async(lambda: sum(isinstance(answer, wire.Leases) for answer in client.written) == 3)


async def test_handler_exception_closes_only_the_affected_connection() -> None:
    served, reported = Served(), []
    asyncio.get_running_loop().set_exception_handler(lambda loop, context: reported.append(context["exception"]))
    served.after_each = lambda message: {}[0] if isinstance(message, wire.StatusRequest) else None
    flooding, failing = served.client(), served.client()
    flooding.read(*FLOOD)
    failing.read(wire.StatusRequest(1), wire.StatusRequest(2))
    await served.handles(len(FLOOD) + 1)
    assert (flooding.is_aborted, failing.is_aborted, len(reported)) == (False, True, 1)


async def test_s10_renewal_is_handled_before_queued_peer_messages() -> None:
    owner = Caller(PEER)
    Socket(owner.connection, PEER).read(*[Peek(1, KEY, number) for number in range(1_000)], RENEW)
    assert [type(await owner.next()) for _ in range(3)] == [wire.Hello, Renew, Peek]


async def test_oversized_message_does_not_prevent_sending_other_messages() -> None:
    member = Socket(Caller(PEER).connection, PEER)
    member.connection.push(Accept(1, KEY, Ballot(1, "b", 1), Value(1, None, None, body=bytes(1 << 20))))
    member.connection.push_urgent(RENEW)
    member.connection.write_now()
    assert member.written == [RENEW]


async def test_s10_renewal_is_sent_before_bulk_data_queued_for_slow_peer() -> None:
    """The test sends 12 MiB of values over a real socket."""
    values = [
        Accept(1, KEY, Ballot(number, "b", 1), Value(1, None, None, body=bytes(1_024))) for number in range(12_000)
    ]
    sender = Caller(PEER)
    listening = await asyncio.get_running_loop().create_server(lambda: sender.connection, "127.0.0.1", 0)
    reader = await call(listening, PEER)
    try:
        reader.connection._transport.pause_reading()
        await until_async(lambda: sender.connection.is_open)
        for message in (wire.own_hello("peer"), *values):
            sender.connection.push(message)
        sender.connection.write_now()
        sender.connection.push_urgent(RENEW)
        sender.connection.write_now()
        reader.connection._transport.resume_reading()
        arrived = [await reader.next() for _ in range(len(values) + 2)][1:]
        assert arrived.index(RENEW) < len(values) // 6
        assert [message for message in arrived if message != RENEW] == values
    finally:
        listening.close()
        for end in (reader, sender):
            end.connection.drop("the test has ended")
        await until_async(lambda: reader.connection._transport is sender.connection._transport is None)
