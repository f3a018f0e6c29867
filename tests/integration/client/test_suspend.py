"""How a holder detects and reports lease loss after a system suspend or a blocked event loop."""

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
        counting: Names of the clocks that advance during a suspend. ``monotonic_ns`` and ``time_ns`` are functions.
        stopping: Names of the clocks that stop during a suspend.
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
def test_clock_counts_suspended_time_on_every_platform(platform: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """If suspended time were not counted, a holder would treat an expired lease as valid after resuming (R6, H31)."""
    machine = Machine(*PLATFORMS[platform])
    monkeypatch.setattr(clock, "time", machine.time)
    read, _ = system_clock()
    before = read()
    machine.slept_ms = SLEPT_MS
    assert elapsed_ms(before, read()) >= SLEPT_MS


class Suspended:
    """A client clock that simulates a suspend, during which the event loop's clock does not advance."""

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


async def test_client_promptly_detects_that_its_lease_expired_during_system_suspend(
    quorum: FakeQuorum, machine: Suspended
) -> None:
    """The event loop's clock stops during the suspend, so the next renewal is still 10 s away (R6)."""
    node = await quorum.node()
    async with leaderlease.connect(node.endpoint) as client:
        lease = await client.acquire(NAME, "alice", duration="50s")
        machine.slept_ms = SLEPT_MS
        assert lease.remaining() == 0
        async with asyncio.timeout(5):
            await lease.lost.wait()
        names(lease.reason, said.SUSPENDED, "60.")


@pytest.mark.slow
async def test_error_explains_that_a_blocked_event_loop_caused_the_lease_loss(quorum: FakeQuorum) -> None:
    """The quorum is healthy, so the error must not suggest a quorum problem."""
    node = await quorum.node()
    async with leaderlease.connect(node.endpoint) as client:

        async def work() -> None:
            async with client.lead(NAME, "alice", duration="500ms") as lease:
                block(lease)
                await asyncio.Event().wait()

        with pytest.raises(leaderlease.LeaseLost, match=rf"{said.BLOCKED}.* \d+\.\d s"):
            await work()


def block(lease: leaderlease.Lease) -> None:
    """Block the event loop until the lease expires."""
    while lease.remaining() > 0:
        time.sleep(0.01)
