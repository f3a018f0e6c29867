"""Per-peer ping statistics: round-trip times, disconnects, clock drift, and which members the peer reaches.

- Only the fastest response in each ``BUCKET_US`` interval is used. The peer reads its clock between our send and
  receive times, so the error in the measured offset is at most half the round-trip time.
- Drift is the median slope over all pairs of samples (the Theil-Sen estimator), which is robust to outliers. No
  estimate is reported until the samples span ``SPAN_MIN_US``.
- The measurement restarts after a disconnect, because the member may come back on another machine.

These statistics decide nothing about a lease. They show whether clock drift stays within the bound rho that leases rely
on (protocol, section 4).
"""

from collections import deque
from itertools import combinations
from statistics import median
from typing import Final, NamedTuple

from leaderlease.node.engine.core.histogram import Durations

BUCKET_US: Final = 10_000_000
"""The clock sampling interval. Only the fastest ping response in each interval is stored."""
BUCKETS_MAX: Final = 60
"""Maximum number of clock samples stored per peer, which covers 10 minutes."""
SPAN_MIN_US: Final = 60_000_000
"""The minimum time that the samples must span before a rate is reported."""
TRIP_MAX_US: Final = 2_000_000
"""Replies with a longer round trip are too imprecise to measure a clock."""
ROUND_TRIP_S: Final = tuple(0.0001 * 2**n for n in range(15))
"""Histogram buckets for round-trip times, doubling from 0.1 ms to 1.6 s as in etcd."""


class ClockSample(NamedTuple):
    """A measurement of a peer's clock offset, with its local timestamp and maximum error."""

    at_us: int
    offset_us: float
    doubt_us: float


class WallSample(NamedTuple):
    """When a ping was sent, and the peer's wall clock minus the local monotonic clock."""

    asked_us: int
    offset_ms: float


class RateError(NamedTuple):
    """A peer's clock drift and its uncertainty, in ppm. Positive drift means that the peer's clock runs faster."""

    ppm: float
    doubt_ppm: float


class ClockRate:
    """Estimates how fast a peer's clock runs relative to the local clock."""

    __slots__ = ("_samples",)

    def __init__(self) -> None:
        self._samples: deque[ClockSample] = deque(maxlen=BUCKETS_MAX)

    def observe(self, sent_us: int, received_us: int, peer_us: int) -> None:
        """Record a clock sample from a ping response.

        Args:
            sent_us: The local time at which the ping was sent.
            received_us: The local time at which the response arrived.
            peer_us: The peer's clock reading in the response.
        """
        trip_us = received_us - sent_us
        if not 0 <= trip_us <= TRIP_MAX_US:
            return
        sample = ClockSample(received_us, peer_us - (sent_us + trip_us / 2), trip_us / 2)
        samples = self._samples
        if samples and samples[-1].at_us // BUCKET_US == received_us // BUCKET_US:
            if sample.doubt_us < samples[-1].doubt_us:
                samples[-1] = sample
        else:
            samples.append(sample)

    def error(self) -> RateError | None:
        """Estimate the peer's clock drift from recent samples, or return None if there are too few."""
        samples = self._samples
        if len(samples) < 2 or samples[-1].at_us - samples[0].at_us < SPAN_MIN_US:
            return None
        pairs = [(one, other, other.at_us - one.at_us) for one, other in combinations(samples, 2)]
        slopes = [(other.offset_us - one.offset_us) / passed_us for one, other, passed_us in pairs]
        doubts = [(one.doubt_us + other.doubt_us) / passed_us for one, other, passed_us in pairs]
        return RateError(median(slopes) * 1e6, median(doubts) * 1e6)


class PeerStats:
    """Connection and clock statistics for one peer, collected since this process started.

    Attributes:
        disputed: The nodes that only one of this node and the peer reached, at both of the peer's last two answers. One
            answer is not enough, because two nodes never notice a start or a failure at the same time.
        is_stalled: Whether the peer's last answer reported a stalled disk.
        wall: The peer's last timely answer, even if the peer has disconnected since.
    """

    __slots__ = ("_differences", "clock", "disconnects", "disputed", "is_stalled", "round_trip_seconds", "wall")

    def __init__(self) -> None:
        self.round_trip_seconds = Durations(ROUND_TRIP_S)
        self.disconnects = 0
        self.clock = ClockRate()
        self.is_stalled = False
        self.wall: WallSample | None = None
        self.disputed: frozenset[str] = frozenset()
        self._differences: frozenset[str] = frozenset()

    def compared(self, differences: frozenset[str]) -> None:
        """Record the nodes that only one of this node and the peer reaches, according to a ping response."""
        self.disputed = differences & self._differences
        self._differences = differences

    def answered(self, sent_us: int, received_us: int, peer_us: int, wall_ms: int | None = None) -> None:
        """Record the round-trip time and clock samples from a ping response."""
        self.round_trip_seconds.observe(max(0, received_us - sent_us) / 1e6)
        self.clock.observe(sent_us, received_us, peer_us)
        if wall_ms is not None and received_us - sent_us <= TRIP_MAX_US:
            self.wall = WallSample(sent_us, wall_ms - (sent_us + received_us) / 2_000)

    def disconnected(self) -> None:
        """Record that the connection to the peer was lost, and restart the clock drift measurement."""
        self.disconnects += 1
        self.is_stalled = False
        self.compared(frozenset())
        self.clock = ClockRate()
