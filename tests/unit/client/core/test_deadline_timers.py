"""Timers driven by two clocks (``client/core/deadline_timers.py``) never fire late, and use bounded memory (H31)."""

import random

from leaderlease.client.core.clock import Instant, elapsed_ms
from leaderlease.client.core.deadline_timers import STALE_MIN, DeadlineTimers

NEVER = float("inf")


def test_r6_h31_alarm_fires_when_either_clock_reaches_the_deadline() -> None:
    """Two clocks are needed because the raw clock stops during a suspend and the boot-time clock can be slewed."""
    for now in (Instant(1_100.0, 505.0), Instant(1_005.0, 600.0)):
        alarms: DeadlineTimers[str] = DeadlineTimers()
        alarms.set("a", Instant(1_000.0, 500.0), 100.0)
        assert alarms.due_ms(Instant(1_005.0, 505.0)) == 95.0
        assert alarms.take(Instant(1_099.0, 599.0)) == []
        assert alarms.due_ms(now) == 0.0
        assert alarms.take(now) == ["a"]
        assert alarms.take(now) == []
        assert alarms.due_ms(now) == NEVER


def test_setting_an_alarm_again_replaces_its_deadline() -> None:
    alarms: DeadlineTimers[str] = DeadlineTimers()
    start = Instant(0.0, 0.0)
    for after_ms in (100.0, 50.0, 200.0):
        alarms.set("a", start, after_ms)
        assert alarms.due_ms(start) == after_ms
    assert alarms.take(Instant(199.0, 199.0)) == []
    alarms.set("a", start, NEVER)
    assert alarms.due_ms(start) == NEVER
    assert alarms.take(Instant(1e9, 1e9)) == []


def test_r6_h31_each_alarm_fires_once_and_on_time_even_if_the_clocks_diverge() -> None:
    chance = random.Random(7)
    alarms: DeadlineTimers[int] = DeadlineTimers()
    wanted: dict[int, tuple[Instant, float]] = {}
    now = Instant(0.0, 0.0)
    for _ in range(5_000):
        who = chance.randrange(50)
        wanted[who] = (now, chance.choice([0.0, 5.0, 40.0, 1_000.0]))
        alarms.set(who, *wanted[who])
        now = Instant(now.boot_ms + chance.random() * 3, now.raw_ms + chance.random() * 3)
        late = {who for who, (since, after_ms) in wanted.items() if elapsed_ms(since, now) >= after_ms}
        assert (alarms.due_ms(now) <= 0) == bool(late)
        woken = alarms.take(now)
        assert sorted(woken) == sorted(late)
        for who in woken:
            del wanted[who]


def test_alarms_with_one_deadline_share_an_entry_and_are_cancelled_separately() -> None:
    alarms: DeadlineTimers[int] = DeadlineTimers()
    start = Instant(0.0, 0.0)
    for who in range(4):
        alarms.set(who, start, 100.0)
    assert (len(alarms._boot), len(alarms._raw)) == (1, 1)
    alarms.set(0, start, NEVER)
    alarms.set(2, start, 200.0)
    assert alarms.take(Instant(100.0, 100.0)) == [1, 3]
    assert alarms.take(Instant(200.0, 200.0)) == [2]


def test_cancelled_alarms_do_not_accumulate() -> None:
    """A session may acquire and release one-hour leases for years, so its memory use must stay bounded."""
    alarms: DeadlineTimers[int] = DeadlineTimers()
    now = Instant(0.0, 0.0)
    for who in range(10_000):
        alarms.set(who, now, 3_600_000.0)
        alarms.set(who, now, NEVER)
    assert len(alarms._boot) + len(alarms._raw) <= STALE_MIN + 4
