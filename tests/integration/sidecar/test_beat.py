"""With files in memory, the checks of the application share one timer, and each sees a change within its period."""

import asyncio
import contextlib
import fcntl
import os
import socket
from collections.abc import AsyncIterator
from functools import partial
from itertools import pairwise
from pathlib import Path

import pytest

import leaderlease
from leaderlease.client.campaigner import Campaigner
from leaderlease.conventions.sidecar import FILE_TERMINATING
from leaderlease.sidecar import liveness
from leaderlease.sidecar.beat import Beat
from support.fakenode import FakeQuorum
from support.memory_folder import memory_folder
from support.virtual_time import VirtualTime, elapsed_ms

__all__ = ["memory_folder"]

PERIOD_MS = 200
"""What the manual promises: five checks a second."""
PHASES_MS = (1, 70, 199)


class Pod:
    """An application that listens and does not hold the lock file, and the three checks that watch it."""

    def __init__(self, folder: Path, server: socket.socket) -> None:
        self.folder = folder
        self.server = server
        self.beats_ms: list[int] = []
        self.beat = Beat(lambda: self.beats_ms.append(elapsed_ms()))
        self.lock = liveness.LockFile(folder / "app.lock", self.beat)
        self.handle = os.open(folder / "app.lock", os.O_RDONLY)
        self.reports: asyncio.Queue[tuple[str, bool]] = asyncio.Queue()
        self.may_go_on = asyncio.Event()
        """Holds back the wait for a taken lock, because virtual time stands still while a thread waits."""

    def report(self, check: str, result: bool) -> None:
        self.reports.put_nowait((check, result))

    async def report_lock(self, is_held: bool) -> None:
        self.report("lock", is_held)
        if is_held:
            await self.may_go_on.wait()

    async def watch_hook(self) -> None:
        await liveness.StopHook(self.folder, self.beat).wait()
        self.report("hook", True)

    async def next_report(self) -> tuple[tuple[str, bool], int]:
        """Return the next report, and the milliseconds until it came."""
        began_ms = elapsed_ms()
        return await self.reports.get(), elapsed_ms() - began_ms


@pytest.fixture
async def pod(virtual_time: VirtualTime, memory_folder: Path) -> AsyncIterator[Pod]:
    with contextlib.ExitStack() as stack:
        made = Pod(memory_folder, stack.enter_context(socket.create_server(("127.0.0.1", 0))))
        stack.callback(os.close, made.handle)
        stack.callback(os.close, made.lock._handle)
        port = liveness.watch_port(made.server.getsockname()[1], partial(made.report, "port"), made.beat)
        for watch in (port, made.lock.watch(made.report_lock), made.watch_hook()):
            stack.callback(asyncio.create_task(watch).cancel)
            await asyncio.sleep(0.03)
        assert [await made.reports.get() for _ in range(2)] == [("port", True), ("lock", False)]
        await asyncio.sleep(1 - elapsed_ms() / 1000)
        yield made


async def test_checks_that_began_at_different_times_share_five_wake_ups_a_second(pod: Pod) -> None:
    pod.beats_ms.clear()
    await asyncio.sleep(10)
    assert {later - earlier for earlier, later in pairwise(pod.beats_ms)} == {PERIOD_MS}
    assert pod.reports.empty()


@pytest.mark.parametrize("phase_ms", PHASES_MS)
async def test_closed_port_is_reported_within_the_period(pod: Pod, phase_ms: int) -> None:
    await asyncio.sleep(phase_ms / 1000)
    pod.server.close()
    assert await pod.next_report() == (("port", False), PERIOD_MS - phase_ms)


@pytest.mark.parametrize("phase_ms", PHASES_MS)
async def test_taken_lock_is_reported_within_the_period_and_its_end_at_once(pod: Pod, phase_ms: int) -> None:
    await asyncio.sleep(phase_ms / 1000)
    fcntl.flock(pod.handle, fcntl.LOCK_SH)
    assert await pod.next_report() == (("lock", True), PERIOD_MS - phase_ms)
    fcntl.flock(pod.handle, fcntl.LOCK_UN)
    pod.may_go_on.set()
    assert await pod.next_report() == (("lock", False), 0)


@pytest.mark.parametrize("phase_ms", PHASES_MS)
async def test_hook_is_reported_within_the_period(pod: Pod, phase_ms: int) -> None:
    await asyncio.sleep(phase_ms / 1000)
    (pod.folder / FILE_TERMINATING).touch()
    assert await pod.next_report() == (("hook", True), PERIOD_MS - phase_ms)


async def test_late_beat_does_not_delay_the_next_one(pod: Pod, virtual_time: VirtualTime) -> None:
    await asyncio.sleep(0.1)
    pod.beats_ms.clear()
    virtual_time.now_s += 0.15
    await asyncio.sleep(0.2)
    assert pod.beats_ms == [1_250, 1_400]


async def test_idle_session_needs_no_timer_of_its_own_beside_a_beat(
    quorum: FakeQuorum, virtual_time: VirtualTime, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with leaderlease.connect(quorum.nodes[0].endpoint) as client:
        beat = Beat(Campaigner.of(client).requester.session.tick_early)
        checks = asyncio.create_task(beat.poll(lambda: None))
        await asyncio.sleep(1.1)
        times_ms, select = {elapsed_ms()}, virtual_time._select
        monkeypatch.setattr(virtual_time, "_select", lambda limit_s: (times_ms.add(elapsed_ms()), select(limit_s))[1])
        await asyncio.sleep(2)
        checks.cancel()
        assert max(later - earlier for earlier, later in pairwise(sorted(times_ms))) == PERIOD_MS
        assert len(times_ms) == 2_000 // PERIOD_MS + 2  # with the start and the end of the sleep
