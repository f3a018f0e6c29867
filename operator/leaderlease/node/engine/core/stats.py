"""Node statistics collected since the process started. ``metrics.py`` reads them on each scrape."""

from collections import Counter, deque
from typing import Final

from leaderlease.node.engine.core.histogram import Durations
from leaderlease.node.engine.core.peerstats import PeerStats

RECENT_MAX: Final = 1024
"""The number of recent disk commits used to compute the 99th percentile fsync latency."""
FINE_S: Final = tuple(0.00025 * 2**n for n in range(14))
"""Histogram buckets for Paxos phase durations, doubling from 0.25 ms to 2 s."""
FSYNC_S: Final = tuple(0.001 * 2**n for n in range(14))
"""Histogram buckets for fsync durations, doubling from 1 ms to 8 s as in etcd."""
FAILOVER_S: Final = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0)


class Stats:
    """A node's metrics, stored as integer counters and fixed-size histograms.

    Counters for known labels are initialized to 0, because Prometheus does not detect an increase in a series whose
    first sample is 1.
    """

    def __init__(self) -> None:
        self.ballots_started = 0
        self.ballots_rejected: Counter[str] = Counter(live=0, promised=0, epoch=0)
        self.proposals_committed = 0
        self.proposals_failed = 0
        self.proposals_preempted = 0
        self.renewals = 0
        self.renew_failures: Counter[str] = Counter(refused=0, quorum=0)
        self.expired = 0
        self.leader_changes: Counter[str] = Counter(acquired=0, transferred=0)
        self.parts_granted: Counter[str] = Counter()
        """Grants of keys, shards and seats, by the name of their set."""
        self.part_granted_ms: dict[str, int] = {}
        """When the latest of them was counted."""
        self.protocol_errors: Counter[str] = Counter(peer=0, client=0)
        self.sessions_refused: Counter[str] = Counter(hello=0, identity=0, memory=0, untrusted=0)
        self.requests_refused: Counter[str] = Counter()
        self.leaderless_ms = 0
        self.phase_seconds = {name: Durations(FINE_S) for name in ("prepare", "accept")}
        self.failover_seconds = Durations(FAILOVER_S)
        self.fsync_seconds = Durations(FSYNC_S)
        self.peers: dict[str, PeerStats] = {}
        self._fsync_recent: deque[float] = deque(maxlen=RECENT_MAX)

    def keep_peers(self, nodes: set[str]) -> None:
        """Drop the statistics of every peer that is not in ``nodes``."""
        self.peers = {node: stats for node, stats in self.peers.items() if node in nodes}

    def peer(self, member: str) -> PeerStats:
        """Return the statistics for the peer with the given UUID, creating them if necessary."""
        found = self.peers.get(member)
        if found is None:
            found = self.peers[member] = PeerStats()
        return found

    def committed(self, seconds: list[float]) -> None:
        """Record the durations of completed disk commits."""
        for duration in seconds:
            self.fsync_seconds.observe(duration)
        self._fsync_recent.extend(seconds)

    def fsync_p99_ms(self) -> float:
        """Return the 99th percentile duration of recent disk commits in milliseconds, or 0.0 if there were none."""
        ordered = sorted(self._fsync_recent)
        return ordered[min(len(ordered) - 1, len(ordered) * 99 // 100)] * 1000 if ordered else 0.0
