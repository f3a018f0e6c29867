"""The client's clocks and keepalive timing (H31, H32, R6)."""

import time
from types import SimpleNamespace

import pytest

from leaderlease.client.core.campaign import Campaign
from leaderlease.client.core.clock import Instant, elapsed_ms, system_clock
from leaderlease.client.core.keepalive import KeepAlives, Pace, pace_of
from leaderlease.paxos.lease import RHO_PPM_DEFAULT, RHO_PPM_WITHOUT_RAW_CLOCK, Holder
from leaderlease.wire.spec import RETRY_PERIOD

PACE = Pace(100.0, 300.0)


def test_h31_h32_system_clock_reads_boottime_and_monotonic_raw(monkeypatch: pytest.MonkeyPatch) -> None:
    """CLOCK_BOOTTIME advances during suspend and CLOCK_MONOTONIC_RAW is not slewed. The wall clock is unused (R6)."""
    readings = {time.CLOCK_BOOTTIME: 7_000_000, time.CLOCK_MONOTONIC_RAW: 3_000_000}
    monkeypatch.setattr(time, "clock_gettime_ns", lambda clock: readings[clock])
    clock, rho_ppm = system_clock()
    assert (clock(), rho_ppm) == (Instant(7.0, 3.0), RHO_PPM_DEFAULT)


def test_h31_elapsed_time_is_the_maximum_of_both_clocks() -> None:
    """Either clock may stop advancing (R6)."""
    since = Instant(1_000.0, 1_000.0)
    assert elapsed_ms(since, Instant(1_400.0, 1_000.0)) == 400.0
    assert elapsed_ms(since, Instant(1_000.0, 1_500.0)) == 500.0


def test_keepalive_state_is_reset_for_new_connection() -> None:
    """The first keepalive is due immediately, and replies from the old connection are no longer expected (R6)."""
    keepalives, now = KeepAlives(), Instant(0.0, 0.0)
    keepalives.message(now)
    assert keepalives.due_ms(PACE, now) == 100.0
    assert keepalives.waiting_since == now
    keepalives.reset()
    assert keepalives.due_ms(PACE, now) == 0.0
    assert keepalives.waiting_since is None


def test_keepalive_reply_acknowledges_earlier_keepalives_but_not_later_ones() -> None:
    """The reply timeout is measured from the oldest unanswered keepalive.

    The client therefore switches away from a node whose replies fall behind (R6).
    """
    keepalives = KeepAlives()
    for at_ms in (0.0, 10.0, 20.0):
        last = keepalives.message(Instant(at_ms, at_ms))
    now = Instant(20.0, 20.0)
    keepalives.answered(last.seq - 1)
    assert keepalives.waiting_since == now
    keepalives.answered(last.seq)
    assert keepalives.waiting_since is None


def test_renewal_period_is_clamped_to_minimum() -> None:
    """The test uses 1 ms, the shortest retry period that can be declared."""
    assert pace_of(3_000, retry_period_ms=1).period_ms == RETRY_PERIOD.least_ms


@pytest.mark.parametrize(
    ("has", "expected"),
    [
        ((), Instant(1, 1)),
        (("clock_gettime_ns",), Instant(2, 1)),
        (("clock_gettime_ns", "CLOCK_BOOTTIME"), Instant(3, 1)),
    ],
)
def test_h31_client_falls_back_to_other_clocks_if_the_raw_monotonic_clock_is_unavailable(
    monkeypatch: pytest.MonkeyPatch, has: tuple[str, ...], expected: Instant
) -> None:
    """The monotonic clock reads 1 ms, the wall clock 2 ms, and CLOCK_BOOTTIME 3 ms."""
    optional = {"clock_gettime_ns": lambda clock: {7: 3e6}[clock], "CLOCK_BOOTTIME": 7}
    platform = SimpleNamespace(monotonic_ns=lambda: 1e6, time_ns=lambda: 2e6, **{name: optional[name] for name in has})
    monkeypatch.setattr("leaderlease.client.core.clock.time", platform)
    clock, rho_ppm = system_clock()
    assert (clock(), rho_ppm) == (expected, RHO_PPM_WITHOUT_RAW_CLOCK)


def test_declared_renew_deadline_shortens_renewal_period() -> None:
    """Without a shorter period, a healthy holder would reach the renew deadline before its first renewal."""
    campaign = Campaign("shop/billing", Holder("alice", "", "a" * 32), 3_000, True, RHO_PPM_DEFAULT)
    assert campaign.pace == pace_of(3_000) == Pace(1_000, 1_000)
    campaign.renew_deadline_ms = 900
    assert campaign.pace == Pace(300, 400)
