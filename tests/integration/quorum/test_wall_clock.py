"""Tests for jumps of the wall clock. They need libfaketime."""

import itertools
import time

import pytest

import leaderlease
from support.breaking import WallClock
from support.checkers.history import Kind
from support.processes import EXPIRES, Quorum, boot_ms

pytestmark = pytest.mark.slow

STEPS = {"+400d": 400, "-400d": -400, "+0": 0}
"""Maps each wall clock offset in libfaketime syntax to the same offset in days."""
DAY_S = 86_400
_names = itertools.count()


def wall_clock(quorum: Quorum) -> WallClock:
    """Give all processes in the quorum a shared fake wall clock, and return that clock."""
    clock = WallClock(quorum.folder / "wall-clock")
    quorum.environment |= clock.environment
    return clock


def days_off(quorum: Quorum) -> int:
    """Acquire a new lease and return the offset of its timestamp from the real time, in days."""
    name = f"clock/now-{next(_names)}"

    async def ask(client: leaderlease.Client) -> int:
        assert await client.try_acquire(name, "somebody", duration="1s")
        found = await client.get(name)
        assert found is not None
        return round((found.acquired_at_ms / 1000 - time.time()) / DAY_S)

    return quorum.ask(ask)


def test_wall_clock_jumps_do_not_affect_leases(own_quorum: Quorum) -> None:
    """The clock jumps by 400 days in both directions. No lease may be lost or granted early."""
    clock = wall_clock(own_quorum)
    own_quorum.start()
    alice = own_quorum.hold("clock/step")
    term = alice.wait(Kind.BELIEVE).term
    bob = own_quorum.hold("clock/step", at=1)
    for step, days in STEPS.items():
        clock.set(step)
        assert days_off(own_quorum) == days
        alice.check_kept()
    assert own_quorum.verify("clock/step", term)
    clock.set("+400d")
    alice.kill()
    assert bob.wait(Kind.BELIEVE).term == term + 1


def test_paused_holder_detects_expiry_even_if_wall_clock_jumps_back(own_quorum: Quorum) -> None:
    clock = wall_clock(own_quorum)
    own_quorum.start()
    alice = own_quorum.hold("clock/back", *EXPIRES)
    alice.wait(Kind.BELIEVE)
    bob = own_quorum.hold("clock/back", at=1)
    alice.pause()
    bob.wait(Kind.BELIEVE)
    clock.set("-400d")
    on_ms = boot_ms()
    alice.go_on()
    woke = alice.wait(Kind.WOKE, on_ms)
    assert woke.until_ms == woke.at_ms
