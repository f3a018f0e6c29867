"""Machines that sleep and event loops that are blocked: what a holder believes, is told, and reads afterwards."""

import asyncio
import time
from types import SimpleNamespace
from typing import Any

import pytest

import leaderlease
from leaderlease.client import sdk
from leaderlease.client.core import clock
from leaderlease.client.core.clock import Clock, Instant, elapsed_ms, system_clock
from support import messages as said
from support.fakenode import FakeQuorum
from support.refusals import names

NAME = "shop/billing"
SLEPT_MS = 60_000.0


class Machine:
    """Clocks of a machine that can be suspended.

    Args:
        counting: Names of the clocks that go on in a suspend; ``monotonic_ns`` and ``time_ns`` are functions.
        stopping: Names of those that stand still.
    """

    def __init__(self, counting: tuple[str, ...], stopping: tuple[str, ...]) -> None:
        self.slept_ms = 0.0
        readers: dict[str, Any] = {}
        names = [name for name in (*counting, *stopping) if name.startswith("CLOCK_")]
        for name in (*counting, *stopping):
            reader = self._reader(name in counting)
            readers[name] = names.index(name) if name in names else reader
        if names:
            readers["clock_gettime_ns"] = lambda number: self._reader(names[number] in counting)()
        self.time = SimpleNamespace(**readers)

    def _reader(self, is_counting: bool) -> Any:
        return lambda: time.monotonic_ns() + int(self.slept_ms * 1e6) * is_counting


PLATFORMS = {
    "Linux": (("CLOCK_BOOTTIME", "time_ns"), ("CLOCK_MONOTONIC", "CLOCK_MONOTONIC_RAW", "monotonic_ns")),
    "macOS": (("CLOCK_MONOTONIC", "CLOCK_MONOTONIC_RAW", "time_ns"), ("CLOCK_UPTIME_RAW", "monotonic_ns")),
    "Windows": (("monotonic_ns", "time_ns"), ()),
    "OpenBSD": (("CLOCK_BOOTTIME", "CLOCK_MONOTONIC", "monotonic_ns", "time_ns"), ("CLOCK_UPTIME",)),
    "unknown": (("time_ns",), ("CLOCK_MONOTONIC", "monotonic_ns")),
}


@pytest.mark.parametrize("platform", PLATFORMS)
def test_the_clock_goes_on_in_a_suspend_on_every_platform(platform: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """R6, H31: a holder that slept must not believe on, whatever clocks its platform offers."""
    machine = Machine(*PLATFORMS[platform])
    monkeypatch.setattr(clock, "time", machine.time)
    read, _ = system_clock()
    before = read()
    machine.slept_ms = SLEPT_MS
    assert elapsed_ms(before, read()) >= SLEPT_MS


class Suspended:
    """The clock of a client whose machine can be suspended: the loop's own clock stands still meanwhile."""

    def __init__(self) -> None:
        self.slept_ms = 0.0
        self._read, self.rho_ppm = system_clock()

    def __call__(self) -> Instant:
        now = self._read()
        return Instant(now.boot_ms + self.slept_ms, now.raw_ms)


@pytest.fixture
def machine(monkeypatch: pytest.MonkeyPatch) -> Suspended:
    made = Suspended()

    def fake() -> tuple[Clock, int]:
        return made, made.rho_ppm

    monkeypatch.setattr(sdk, "system_clock", fake)
    return made


async def test_a_lease_that_ended_in_a_suspend_is_told_soon_after_it(quorum: FakeQuorum, machine: Suspended) -> None:
    """R6: the next renewal is due in 10 s by the loop's clock, which did not count the suspend."""
    node = await quorum.node()
    async with leaderlease.connect(node.endpoint) as client:
        lease = await client.acquire(NAME, "alice", duration="50s")
        machine.slept_ms = SLEPT_MS
        assert lease.remaining() == 0
        async with asyncio.timeout(5):
            await lease.lost.wait()
        names(lease.reason, said.SUSPENDED, "60.")


async def test_a_blocked_event_loop_is_named_as_the_cause(quorum: FakeQuorum) -> None:
    """The quorum was well: who reads the error must not look there."""
    node = await quorum.node()
    async with leaderlease.connect(node.endpoint) as client:

        async def work() -> None:
            async with client.lead(NAME, "alice", duration="500ms") as lease:
                block(lease)
                await asyncio.Event().wait()

        with pytest.raises(leaderlease.LeaseLost, match=rf"{said.BLOCKED}.* \d+\.\d s"):
            await work()


def block(lease: leaderlease.Lease) -> None:
    """Do what a body should not: work on without ``await`` until the lease has ended."""
    while lease.remaining() > 0:
        time.sleep(0.01)
