"""Tests for refusing sessions that would not fit into memory (``memory.py``, and ``server.py``)."""

import asyncio
import math
import threading
from collections.abc import AsyncIterator
from typing import Any

import pytest

import leaderlease
from leaderlease.node.connections import memory as node_memory
from leaderlease.node.connections import server as node_server
from leaderlease.node.connections.cgroup import Memory
from leaderlease.node.connections.memory import READ_SESSIONS, SESSION_BYTES, SESSIONS_MIN, Capacity, MemoryWatch
from leaderlease.node.engine.requests.auth import ADMIN, Principal
from leaderlease.wire.codec import CLIENT
from leaderlease.wire.session import Hello, Refused, own_hello
from leaderlease.wire.standing import Inquiry
from support.bare import bare_server
from support.caller import Caller, call
from support.nodes import Cluster
from support.waiting import until_async

MIB = 1 << 20
POD = Principal(is_admin=False, namespace="shop")
VIEWER = Principal(is_admin=False, is_viewer=True)


def _free(free_mib: int, limit_mib: int = 512) -> Memory:
    return Memory(limit_mib * MIB, (limit_mib - free_mib) * MIB)


@pytest.mark.parametrize(("limit_mib", "reserve_mib"), [(64, 16), (256, 32), (512, 64), (65_536, 64)])
def test_new_sessions_may_use_the_free_memory_except_for_the_reserve(limit_mib: int, reserve_mib: int) -> None:
    assert Capacity().after(_free(reserve_mib + 3, limit_mib), 500) == 500 + 3 * MIB // SESSION_BYTES
    assert Capacity().after(_free(reserve_mib, limit_mib), 500) == 500


@pytest.mark.parametrize("free_mib", [1, 0, -1])
def test_first_sessions_are_admitted_however_little_is_free(free_mib: int) -> None:
    assert Capacity().after(_free(free_mib), 60) == SESSIONS_MIN


@pytest.mark.parametrize("free_mib", [60, 3])
def test_places_of_sessions_that_left_are_free_although_their_memory_looks_used(free_mib: int) -> None:
    capacity = Capacity()
    capacity.after(_free(64), 9_000)
    capacity.after(_free(free_mib), 9_000)
    assert capacity.after(_free(free_mib), 60) == 9_000


def test_places_of_sessions_that_left_are_not_free_while_something_else_uses_most_of_the_reserve() -> None:
    capacity = Capacity()
    capacity.after(_free(300), 9_000)
    assert capacity.after(_free(32), 500) == 9_000
    assert capacity.after(_free(31), 500) == 500
    assert capacity.after(_free(60), 500) == 9_000


class Readings:
    """Gives a watch its readings, and records the threads that ask."""

    def __init__(self) -> None:
        self.memory: Memory | None = _free(64)
        self.threads: set[threading.Thread] = set()
        self.watch = MemoryWatch(self._read)

    def _read(self) -> Memory | None:
        self.threads.add(threading.current_thread())
        return self.memory


async def _wait_for_readings(watch: MemoryWatch) -> None:
    """Wait until the event loop has noted the readings that have begun.

    The result of a job reaches the loop after those of earlier jobs. ``catch_up`` would wait only for the thread.
    """
    await watch._worker.call(lambda: None)


async def test_memory_is_read_in_a_thread_whenever_the_sessions_have_grown(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(node_memory, "READ_PERIOD_S", 3_600)
    readings = Readings()
    watch = readings.watch
    watch.count(SESSIONS_MIN // 2 - 1)
    await _wait_for_readings(watch)
    assert not readings.threads
    for sessions in (200, 200 + READ_SESSIONS):
        watch.count(sessions)
        await _wait_for_readings(watch)
        assert watch.sessions_max == sessions
    assert threading.current_thread() not in readings.threads
    watch.close()


async def test_memory_is_read_when_many_handshakes_begin_before_the_first_session() -> None:
    watch = Readings().watch
    watch.count_handshakes(SESSIONS_MIN // 2)
    await _wait_for_readings(watch)
    assert watch.sessions_max == SESSIONS_MIN
    watch.close()


async def test_sessions_that_left_between_two_readings_keep_their_places(monkeypatch: pytest.MonkeyPatch) -> None:
    """They may have used up the reserve after the last reading, and their memory still looks used."""
    monkeypatch.setattr(node_memory, "READ_PERIOD_S", 0.001)
    readings = Readings()
    readings.watch.count(9_000)
    assert readings.watch._worker.join(30)
    readings.memory = _free(3)
    readings.watch.count(0)
    await until_async(lambda: readings.watch.memory == _free(3) and readings.watch._timer is None)
    assert readings.watch.sessions_max == 9_000


async def test_limit_that_is_lifted_is_noticed_without_a_new_session(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(node_memory, "READ_PERIOD_S", 0.001)
    readings = Readings()
    readings.watch.count(200)
    await until_async(lambda: readings.watch.sessions_max == 200)
    readings.memory = None
    await until_async(lambda: readings.watch.sessions_max == math.inf)
    readings.watch.close()


class Short:
    """A node whose memory is enough for one session."""

    listening: asyncio.Server

    def __init__(self) -> None:
        self.cluster = Cluster()
        self.node = self.cluster[1]
        watch = MemoryWatch()
        watch.sessions_max, watch.memory = 1, _free(12)
        self.server = bare_server(self.node.sessions, lambda: own_hello("node"), self.node.authenticator, memory=watch)
        self.callers: list[Caller] = []

    async def call(self) -> Caller:
        self.callers.append(await call(self.listening, CLIENT))
        return self.callers[-1]

    async def greet(self, inquiry: Inquiry | None = None) -> Any:
        caller = await self.call()
        caller.connection.push(own_hello("client", inquiry=inquiry))
        return await caller.next()


@pytest.fixture
async def short() -> AsyncIterator[Short]:
    made = Short()
    async with await asyncio.get_running_loop().create_server(made.server.accept, "127.0.0.1", 0) as made.listening:
        assert isinstance(await made.greet(), Hello)
        yield made
        for caller in made.callers:
            caller.connection.drop("the test is over")
        await until_async(lambda: not made.server._connections)


async def test_refusal_says_why_is_counted_and_is_logged_once_a_minute(
    short: Short, caplog: pytest.LogCaptureFixture
) -> None:
    first, second = await short.greet(), await short.greet()
    assert isinstance(first, Refused)
    assert first == second
    assert "500 of 512 MiB" in first.text
    assert caplog.text.count(first.text) == 1
    short.cluster.run(node_server.SHORTAGE_LOG_MS)
    await short.greet()
    assert caplog.text.count(first.text) == 2
    assert short.node.driver.stats.sessions_refused == {"hello": 0, "identity": 0, "memory": 3, "untrusted": 0}


async def test_refused_client_tries_another_node_and_reports_the_reason_if_there_is_none(short: Short) -> None:
    node = short.cluster[2]
    roomy = bare_server(node.sessions, lambda: own_hello("node"), node.authenticator)
    async with await asyncio.get_running_loop().create_server(roomy.accept, "127.0.0.1", 0) as listening:
        full, other = (f"127.0.0.1:{one.sockets[0].getsockname()[1]}" for one in (short.listening, listening))
        async with leaderlease.connect([full, other], wait=30) as client:
            assert client.endpoint == other
        await until_async(lambda: not roomy._connections)
    with pytest.raises(leaderlease.ConnectionFailed, match="500 of 512 MiB"):
        async with leaderlease.connect([full], wait=0):
            pass


@pytest.mark.parametrize(("principal", "answer"), [(ADMIN, Hello), (VIEWER, Hello), (POD, Refused)])
async def test_only_administrators_and_viewers_get_further_places(
    short: Short, monkeypatch: pytest.MonkeyPatch, principal: Principal, answer: type
) -> None:
    short.node.authenticator.mode = "tokens"
    monkeypatch.setattr(short.node.authenticator, "identify", lambda hello, has_certificate: principal)
    assert type(await short.greet()) is answer


async def test_further_places_are_bounded_and_take_none_from_other_clients(
    short: Short, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(node_server, "GUESTS_MAX", 1)
    assert [type(await short.greet(Inquiry())) for _ in range(2)] == [Hello, Refused]
    for leaver, inquiry in ((0, None), (1, Inquiry())):
        short.callers[leaver].connection.drop("it leaves")
        await until_async(lambda: len(short.node.sessions.open_sessions) == 1)
        assert isinstance(await short.greet(inquiry), Hello)


async def test_unfinished_handshakes_count_as_connections(short: Short) -> None:
    further = node_server.GUESTS_MAX + node_server.TOLD_MAX
    assert [short.server.has_room(count) for count in (further - 1, further)] == [True, False]
    short.server.close()


async def test_connections_without_a_hello_cannot_use_up_the_reserve(
    short: Short, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(node_server, "GUESTS_MAX", 0)
    monkeypatch.setattr(node_server, "TOLD_MAX", 0)
    assert isinstance(await (await short.call()).next(), str)
    assert short.node.driver.stats.sessions_refused["memory"] == 1
