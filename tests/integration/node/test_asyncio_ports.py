"""Tests for a node's real clock, timers and halt callback (``node/asyncio_ports.py``)."""

import asyncio
import socket
import time
from collections.abc import Callable

import pytest
import uvloop

from leaderlease.node import asyncio_ports as world
from leaderlease.node.asyncio_ports import LATE_S, AsyncioPorts, LateTimer, raw_ms, raw_us, read_first
from leaderlease.node.connections.peer_directory import PeerDirectory
from leaderlease.paxos.membership import first_configuration
from leaderlease.wire.session import own_hello
from support.bare import bare_peers
from support.memory import MemoryDisk, MemoryStorage


def _ports(on_halt: Callable[[str], None]) -> AsyncioPorts:
    alone = first_configuration("cluster", {"a": ("a", "a:1")})
    directory = PeerDirectory(alone, MemoryStorage(MemoryDisk("a")), lambda: own_hello("peer"))
    return AsyncioPorts(bare_peers(directory, "a", now_us=raw_us), on_halt)


def test_acceptor_uses_raw_monotonic_clock() -> None:
    """Unlike the wall clock, CLOCK_MONOTONIC_RAW is never set or slewed (H31, H32, R5, section 4)."""
    assert time.CLOCK_MONOTONIC_RAW == world.CLOCK
    before = time.clock_gettime_ns(time.CLOCK_MONOTONIC_RAW)
    readings = (raw_ms() * 1_000_000, raw_us() * 1_000)
    after = time.clock_gettime_ns(time.CLOCK_MONOTONIC_RAW)
    assert all(before - 1_000_000 <= reading <= after for reading in readings)


async def test_halt_passes_reason_to_shutdown_callback() -> None:
    """A node that detects a protocol violation must exit and report the reason (R9)."""
    reasons: list[str] = []
    _ports(reasons.append).halt("two values under one ballot")
    assert reasons == ["two values under one ballot"]


async def test_timer_is_scheduled_for_full_delay() -> None:
    """A timer that fired early would find that the lease has not expired yet (R1)."""
    loop = asyncio.get_running_loop()
    timer = _ports(lambda reason: None).call_later(60_000, lambda: None)
    assert isinstance(timer, LateTimer)
    assert timer.handle.when() - loop.time() > 59.0
    timer.cancel()


@pytest.mark.parametrize("loop_factory", [asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
@pytest.mark.parametrize("is_task", [False, True], ids=["a timer", "a task"])
def test_pending_replies_are_read_before_overdue_timeout_fires(
    is_task: bool, loop_factory: Callable[[], asyncio.AbstractEventLoop]
) -> None:
    """A node that was busy with thousands of leases must not mistake its own delay for an unresponsive peer (S6)."""

    async def wait() -> list[str]:
        loop, heard = asyncio.get_running_loop(), list[str]()
        ours, theirs = socket.socketpair()
        with ours, theirs:
            ours.setblocking(False)
            ended = loop.create_future()
            loop.add_reader(ours, lambda: (heard.append(ours.recv(9).decode()), loop.remove_reader(ours)))
            due_s = loop.time() + 0.01

            def block() -> None:
                """Block the event loop, as a scan of many leases would, while an answer arrives."""
                time.sleep(0.01 + 2 * LATE_S)
                theirs.send(b"answer")

            def set_timer_and_block() -> None:
                """Do both in one callback, so that no pause of this process lets the timer precede the answer."""
                loop.remove_writer(theirs)
                _ports(lambda reason: None).call_later(10, lambda: (heard.append("time is up"), ended.set_result(None)))
                block()

            if is_task:
                block()
                await read_first(due_s)
                heard.append("time is up")
            else:
                # After the callback of a socket, the loop runs its timers before it reads again.
                loop.add_writer(theirs, set_timer_and_block)
                await ended
        return heard

    with asyncio.Runner(loop_factory=loop_factory) as runner:
        assert runner.run(wait()) == ["answer", "time is up"]
