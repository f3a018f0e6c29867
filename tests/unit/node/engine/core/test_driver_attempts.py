"""How the driver runs ballots: timeouts, retries, callbacks and statistics."""

import pytest

from leaderlease.node.engine.core.driver import ATTEMPT_MAX_MS, ATTEMPT_TIMEOUT_MS, MOVE_MAX_MS, ROUND_TRIPS_MAX
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.messages import Accept, Accepted, Pong, Prepare, Promise
from leaderlease.paxos.proposer import Acquire, Attempt, Intent, Outcome, Write
from leaderlease.wire.session import Granted
from support.core import ALICE, BOB
from support.nodes import KEY, Cluster, close_epoch, holding, nowhere, of_kind
from support.traffic import Traffic, deliver_held

FIRST, SECOND, THIRD = "t/first", "t/second", "t/third"
WRITE = Write(b"body")


class Started:
    """Starts a ballot on node 1, and records when the ballot reaches phase 2 and when it finishes."""

    def __init__(self, cluster: Cluster, key: str = FIRST, intent: Intent | None = WRITE) -> None:
        self._cluster, self._began_ms = cluster, cluster.now_ms
        self.ends: list[tuple[int, Outcome | None]] = []
        self.accepts_ms: list[int] = []
        self.attempt = cluster[1].driver.start(key, "", intent, self._on_end, self._on_accept)
        cluster.run()

    def resume(self) -> None:
        """Resume the prepared ballot by starting phase 2."""
        self.ends.clear()
        self._cluster[1].driver.resume(self.attempt, WRITE, self._on_end, self._on_accept)
        self._cluster.run()

    def _on_end(self, attempt: Attempt) -> None:
        self.ends.append((self._cluster.now_ms - self._began_ms, attempt.outcome))

    def _on_accept(self) -> None:
        self.accepts_ms.append(self._cluster.now_ms - self._began_ms)


def _timeout_ms(cluster: Cluster, key: str = FIRST) -> int:
    """Return how long a ballot waits for promises that never arrive."""
    cluster.loses = of_kind(Prepare)
    started = Started(cluster, key)
    cluster.run(ATTEMPT_MAX_MS)
    cluster.loses = nowhere
    ((took_ms, outcome),) = started.ends
    assert outcome is None
    return took_ms


def _promise_more(cluster: Cluster, member: int, key: str = FIRST) -> None:
    cluster[member].driver.on_message("3", Prepare(1, key, Ballot(900, "3", 1), ""))
    cluster.run()


@pytest.mark.parametrize("intent", [WRITE, None])
def test_ballot_timeout_doubles_after_each_failure_until_a_ballot_succeeds(intent: Intent | None) -> None:
    """With a fixed timeout, members with slow disks might never reply in time. Each register has its own timeout."""
    cluster = Cluster()
    assert [_timeout_ms(cluster) for _ in range(6)] == [500, 1_000, 2_000, 4_000, ATTEMPT_MAX_MS, ATTEMPT_MAX_MS]
    assert _timeout_ms(cluster, SECOND) == ATTEMPT_TIMEOUT_MS
    Started(cluster, intent=intent)
    assert _timeout_ms(cluster) == ATTEMPT_TIMEOUT_MS


def test_timeout_backoff_is_reset_when_too_many_registers_are_tracked(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("leaderlease.node.engine.core.driver.FAILURES_MAX", 2)
    cluster = Cluster()
    assert {_timeout_ms(cluster, key) for key in (FIRST, SECOND, THIRD, FIRST)} == {ATTEMPT_TIMEOUT_MS}


def test_ballot_timeout_scales_with_slowest_round_trip() -> None:
    """Distant members need enough time to reply to the first ballot."""
    cluster = Cluster()
    cluster.holds = of_kind(Pong, source="3")
    cluster[1].ping()
    deliver_held(cluster, 300)
    assert cluster[1].driver.trips.of == {"2": 0, "3": 300}
    assert cluster[1].driver.stats.peer("3").round_trip_seconds.sum_s == 0.3
    assert _timeout_ms(cluster) == ROUND_TRIPS_MAX * 300


def test_each_ballot_times_out_at_its_own_deadline() -> None:
    """All ballots share a single timer."""
    cluster = Cluster()
    cluster.loses = of_kind(Prepare)
    ballots = []
    for key in (FIRST, SECOND, THIRD):
        ballots.append(Started(cluster, key))
        cluster.run(100)
    cluster.run(ATTEMPT_TIMEOUT_MS)
    assert [started.ends for started in ballots] == [[(ATTEMPT_TIMEOUT_MS, None)]] * 3


def test_abandoned_ballot_does_not_report_a_timeout() -> None:
    """Two ballots have the same deadline, and the timeout callback of the first abandons the second."""
    cluster = Cluster()
    cluster.loses = of_kind(Prepare)
    driver = cluster[1].driver
    abandoned: list[Attempt | None] = []
    driver.start(FIRST, "", WRITE, lambda _: abandoned.extend(map(driver.abandon, (SECOND, THIRD))))
    second = Started(cluster, SECOND)
    cluster.run(ATTEMPT_TIMEOUT_MS)
    assert (abandoned, second.ends) == ([second.attempt, None], [])


@pytest.mark.parametrize("is_prepared", [False, True])
def test_unanswered_accept_is_resent_unchanged_until_deadline(is_prepared: bool) -> None:
    """A missing reply may only mean a slow disk, not a rejection (R3). At the deadline, the outcome is unknown."""
    cluster = Cluster()
    sent = Traffic(cluster, of_kind(Accept, target="2"), lost=of_kind(Accepted))
    started = Started(cluster, intent=None if is_prepared else WRITE)
    if is_prepared:
        started.resume()
    cluster.run(2 * ATTEMPT_MAX_MS)
    assert sent.times_ms == list(range(0, ATTEMPT_MAX_MS, ATTEMPT_TIMEOUT_MS))
    assert len(set(sent.messages)) == 1
    assert (started.accepts_ms, started.ends) == ([0], [(ATTEMPT_MAX_MS, None)])


def test_accept_is_not_resent_unless_a_majority_is_connected() -> None:
    """Failing early lets clients try another node sooner."""
    cluster = Cluster()
    cluster.loses = of_kind(Accepted)
    ballots = [Started(cluster, key) for key in (FIRST, SECOND)]
    cluster.crash(2)
    cluster.crash(3)
    cluster.run(ATTEMPT_MAX_MS)
    assert [started.ends for started in ballots] == [[(ATTEMPT_TIMEOUT_MS, None)]] * 2
    assert (cluster[1].driver.stats.proposals_committed, cluster[1].driver.stats.proposals_failed) == (0, 2)


@pytest.mark.parametrize("is_prepared", [False, True])
def test_rejected_ballot_does_not_wait_for_member_that_is_down(is_prepared: bool) -> None:
    """The ballot fails immediately in either phase, and the next ballot is high enough to succeed."""
    cluster = Cluster()
    if is_prepared:
        started = Started(cluster, intent=None)
    _promise_more(cluster, 2)
    cluster.crash(3)
    if is_prepared:
        started.resume()
    else:
        started = Started(cluster)
    assert started.ends == [(0, Outcome.PREEMPTED)]
    assert Started(cluster).ends == [(0, Outcome.CHOSEN)]


def test_ballot_times_out_if_next_epoch_does_not_start() -> None:
    """Members cannot reply between epochs. If the next epoch does not start in time, the node reports no quorum."""
    cluster = Cluster()
    cluster.loses = of_kind(Prepare)
    started = Started(cluster)
    cluster.run(1)
    close_epoch(cluster)
    cluster.run(MOVE_MAX_MS - 1)
    assert cluster[1].driver.is_quorum_connected()
    cluster.run(1)
    assert not cluster[1].driver.is_quorum_connected()
    cluster.run(ATTEMPT_TIMEOUT_MS)
    assert started.ends == [(MOVE_MAX_MS + ATTEMPT_TIMEOUT_MS, None)]


def test_latency_of_each_ballot_phase_is_recorded_once() -> None:
    """The test delays Promise replies by 20 ms and Accepted replies by 30 ms."""
    cluster = Cluster()
    cluster.holds = of_kind(Promise, Accepted)
    ballots = [Started(cluster, key) for key in (FIRST, SECOND)]
    deliver_held(cluster, 20)
    deliver_held(cluster, 30)
    assert [(started.accepts_ms, started.ends) for started in ballots] == [([20], [(50, Outcome.CHOSEN)])] * 2
    stats = cluster[1].driver.stats
    assert {name: phase.sum_s for name, phase in stats.phase_seconds.items()} == {"prepare": 0.04, "accept": 0.06}
    assert (stats.ballots_started, stats.proposals_committed, stats.proposals_failed) == (2, 2, 0)


def test_ballot_rejections_are_counted_by_reason() -> None:
    """Each of the three ballots is rejected by two members."""
    cluster = Cluster()
    holding(cluster, 2)
    Started(cluster, KEY, Acquire(BOB, 1_000))
    for member in (2, 3):
        _promise_more(cluster, member)
    Started(cluster)
    for member in (2, 3):
        close_epoch(cluster, member)
    Started(cluster, SECOND)
    assert cluster[1].driver.stats.ballots_rejected == {"live": 2, "promised": 2, "epoch": 2}


def test_long_timeout_of_one_register_does_not_delay_timeout_of_another() -> None:
    """The shared timer is already set when the second ballot starts."""
    cluster = Cluster()
    for _ in range(4):
        _timeout_ms(cluster)
    cluster.loses = of_kind(Prepare)
    Started(cluster)
    cluster.run(ATTEMPT_TIMEOUT_MS + 100)
    assert _timeout_ms(cluster, SECOND) == ATTEMPT_TIMEOUT_MS


def test_ballot_timeout_ignores_round_trip_time_of_disconnected_member() -> None:
    """The member's last round trip was slow, and no new measurement can replace it while the member is down."""
    cluster = Cluster()
    cluster.holds = of_kind(Pong, source="3")
    cluster[1].ping()
    deliver_held(cluster, 1_000)
    cluster.crash(3)
    assert _timeout_ms(cluster) == ATTEMPT_TIMEOUT_MS


def test_s6_running_attempt_is_repeated_to_a_member_that_connects() -> None:
    """An attempt that waits for a lost answer until its timeout delays every other ballot for the lease."""
    cluster = Cluster()
    cluster.loses = of_kind(Prepare)
    alice = cluster[1].client("alice")
    alice.acquire(ALICE)
    cluster.run()
    assert not alice.got(Granted)
    cluster.loses = nowhere
    cluster.restart(2)
    cluster.run()
    assert alice.got(Granted)


def test_failed_proposal_counts_as_preempted_only_if_a_later_ballot_has_ended_it() -> None:
    """A ballot that ends in phase 1 has proposed nothing, and counts as neither."""
    cluster = Cluster()
    stats = cluster[1].driver.stats
    prepared = Started(cluster, intent=None)
    for member in (2, 3):
        _promise_more(cluster, member)
    assert Started(cluster).ends == [(0, Outcome.PREEMPTED)]
    assert (stats.proposals_failed, stats.proposals_preempted) == (0, 0)
    prepared.resume()
    assert (stats.proposals_failed, stats.proposals_preempted) == (1, 1)
    cluster.loses = of_kind(Accepted)
    Started(cluster, SECOND)
    cluster.run(2 * ATTEMPT_MAX_MS)
    assert (stats.proposals_failed, stats.proposals_preempted) == (2, 1)
