"""Tests for estimating the clock rates of peers from pings."""

import random

import pytest

from leaderlease.node.engine.core.peerstats import (
    BUCKET_US,
    BUCKETS_MAX,
    SPAN_MIN_US,
    TRIP_MAX_US,
    ClockRate,
    PeerStats,
)

PING_US = 500_000
EPOCH_US = 7_000_000_000
"""An arbitrary offset, because the clocks of two machines have unrelated origins."""


def _pinged(ppm: float, seconds: int, *, seed: int = 1, lag_max_us: int = 400) -> ClockRate:
    """Simulate pings to a peer whose clock runs ``ppm`` faster, with an independent delay in each direction."""
    chance = random.Random(seed)
    clock = ClockRate()
    for sent_us in range(0, seconds * 1_000_000, PING_US):
        there_us, back_us = chance.randint(50, lag_max_us), chance.randint(50, lag_max_us)
        peer_us = EPOCH_US + (sent_us + there_us) * (1 + ppm / 1e6)
        clock.observe(sent_us, sent_us + there_us + back_us, int(peer_us))
    return clock


@pytest.mark.parametrize("ppm", [-800, -30, 0, 30, 250, 5_000])
def test_estimated_clock_rate_is_within_reported_uncertainty(ppm: int) -> None:
    """Five minutes of pings with one-way delays of up to 0.4 ms determine the rate to within 10 ppm."""
    found = _pinged(ppm, 300).error()
    assert found is not None
    assert abs(found.ppm - ppm) <= found.doubt_ppm
    assert found.doubt_ppm < 10


@pytest.mark.parametrize("seed", range(5))
def test_estimate_stays_within_reported_uncertainty_under_heavy_jitter(seed: int) -> None:
    """The one-way delays are random and as high as 80 ms."""
    found = _pinged(0, 600, seed=seed, lag_max_us=80_000).error()
    assert found is not None
    assert abs(found.ppm) <= found.doubt_ppm


def test_no_clock_rate_is_reported_with_less_than_a_minute_of_samples() -> None:
    """A rate measured over a few seconds would be noisy enough to trigger false alerts."""
    assert ClockRate().error() is None
    assert _pinged(500, SPAN_MIN_US // 1_000_000 - 10).error() is None
    assert _pinged(500, SPAN_MIN_US // 1_000_000 + 20).error() is not None


def test_clock_rate_estimate_tolerates_outliers() -> None:
    """An outlier occurs when a peer is paused between reading its clock and replying."""
    clock = _pinged(40, 600)
    samples = clock._samples
    for i in range(0, len(samples), 7):
        samples[i] = samples[i]._replace(offset_us=samples[i].offset_us + 1_500_000)
    found = clock.error()
    assert found is not None
    assert found.ppm == pytest.approx(40, abs=10)


def test_sample_window_is_bounded_and_old_samples_expire() -> None:
    """One full window after a clock is corrected, the estimated error is close to zero again."""
    clock = _pinged(900, 3_600)
    assert len(clock._samples) == BUCKETS_MAX
    begins_us = 3_600_000_000
    at_us = EPOCH_US + int(begins_us * 1.0009)
    for passed_us in range(0, BUCKETS_MAX * BUCKET_US, PING_US):
        clock.observe(begins_us + passed_us, begins_us + passed_us + 200, at_us + passed_us + 100)
    found = clock.error()
    assert found is not None
    assert abs(found.ppm) < 10


@pytest.mark.parametrize("trip_us", [-1, TRIP_MAX_US + 1])
def test_sample_with_negative_or_excessive_round_trip_is_discarded(trip_us: int) -> None:
    """The round-trip time is computed from a timestamp that the peer echoes, so it cannot be trusted."""
    clock = ClockRate()
    clock.observe(1_000_000, 1_000_000 + trip_us, 5)
    assert not clock._samples


def test_disconnect_resets_clock_rate_estimate() -> None:
    """The member may reconnect from another machine with a different clock."""
    stats = PeerStats()
    for sent_us in range(0, 120_000_000, PING_US):
        stats.answered(sent_us, sent_us + 200, EPOCH_US + sent_us)
    assert stats.clock.error() is not None
    stats.disconnected()
    assert stats.clock.error() is None
    assert stats.disconnects == 1
    assert sum(stats.round_trip_seconds.counts) == 240
