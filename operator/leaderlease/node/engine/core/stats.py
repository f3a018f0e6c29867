"""Statistics since the start of this process. ``metrics.py`` reads them on each scrape."""

from collections import Counter, deque
from typing import Final

from leaderlease.node.engine.core.histogram import Durations
from leaderlease.node.engine.core.peerstats import PeerStats

RECENT_MAX: Final = 1024
"""Latest commits that the percentile is taken over."""
FINE_S: Final = tuple(0.00025 * 2**n for n in range(14))
"""0.25 ms to 2 s, doubling."""
FSYNC_S: Final = tuple(0.001 * 2**n for n in range(14))
"""The same bounds as in etcd: 1 ms to 8 s, doubling."""
FAILOVER_S: Final = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0)


class Stats:
    """Counters are plain integers, and durations go into histograms of fixed size.

    Known labels start at 0, because Prometheus sees no increase in a series that first appears as 1.
    """

    def __init__(self) -> None:
        self.ballots_started = 0
        self.ballots_rejected: Counter[str] = Counter(live=0, promised=0, epoch=0)
        self.proposals_committed = 0
        self.proposals_failed = 0
        self.renewals = 0
        self.renew_failures: Counter[str] = Counter(refused=0, quorum=0)
        self.expired = 0
        self.leader_changes: Counter[str] = Counter(acquired=0, transferred=0)
        self.protocol_errors: Counter[str] = Counter(peer=0, client=0)
        self.sessions_refused: Counter[str] = Counter(hello=0, identity=0)
        self.requests_refused: Counter[str] = Counter()
        self.leaderless_ms = 0
        self.phase_seconds = {name: Durations(FINE_S) for name in ("prepare", "accept")}
        self.failover_seconds = Durations(FAILOVER_S)
        self.fsync_seconds = Durations(FSYNC_S)
        self.peers: dict[str, PeerStats] = {}
        self._fsync_recent: deque[float] = deque(maxlen=RECENT_MAX)

    def keep_peers(self, nodes: set[str]) -> None:
        """Forget the figures of all other nodes."""
        self.peers = {node: stats for node, stats in self.peers.items() if node in nodes}

    def peer(self, member: str) -> PeerStats:
        """Return the statistics of another member, by uuid."""
        found = self.peers.get(member)
        if found is None:
            found = self.peers[member] = PeerStats()
        return found

    def committed(self, seconds: list[float]) -> None:
        """Record the durations of some commits."""
        for duration in seconds:
            self.fsync_seconds.observe(duration)
        self._fsync_recent.extend(seconds)

    def fsync_p99_ms(self) -> float:
        """Return the 99th percentile of the latest commits, in milliseconds; 0.0 when there were none."""
        ordered = sorted(self._fsync_recent)
        return ordered[min(len(ordered) - 1, len(ordered) * 99 // 100)] * 1000 if ordered else 0.0
