"""Which round trips lengthen timeouts and pauses, and what a write does after it was outbid (S6)."""

import pytest

from leaderlease.node.engine.core.round_trips import FAR_TRIP_MAX_MS, TRIP_MAX_MS, RoundTrips
from leaderlease.node.engine.grants.declarations import WRITE_BACKOFF_MS
from leaderlease.paxos.messages import Accept, Pong, Prepare
from leaderlease.paxos.pauses import PAUSE_TRIPS_MAX, pause_ms
from leaderlease.wire.session import Spec
from support.nodes import NAME, Cluster, of_kind
from support.traffic import deliver_held


@pytest.mark.parametrize(
    ("measured", "need", "majority_ms", "slowest_ms"),
    [
        ({}, 1, 0, 0),
        ({}, 2, 0, 0),
        ({"2": 1, "3": 300}, 2, 1, 300),
        ({"2": 80, "3": 300, "4": 1, "5": 150}, 3, 80, 300),
        ({"2": 80}, 3, 80, 80),
        ({"2": 1, "3": 1_900}, 2, 1, FAR_TRIP_MAX_MS),
        ({"2": 9_000, "3": 9_000}, 2, TRIP_MAX_MS, TRIP_MAX_MS),
        ({"2": 300, "learner": 1}, 2, 300, 300),
    ],
)
def test_s6_slow_minority_and_learners_do_not_change_the_time_of_a_majority(
    measured: dict[str, float], need: int, majority_ms: float, slowest_ms: float
) -> None:
    trips = RoundTrips()
    trips.of = measured
    trips.summarize({"1", "2", "3", "4", "5"}, need)
    assert (trips.majority_ms, trips.slowest_ms) == (majority_ms, slowest_ms)


def test_s6_majority_takes_longer_as_soon_as_the_near_member_is_lost() -> None:
    cluster = Cluster()
    cluster.holds = of_kind(Pong, source="3")
    cluster[1].ping()
    deliver_held(cluster, 300)
    assert cluster[1].driver.trips.majority_ms == 0
    cluster.crash(2)
    assert cluster[1].driver.trips.majority_ms == 300


@pytest.mark.parametrize(
    ("failures", "trip_ms", "longest_ms"),
    [(1, 0, 5), (99, 0, 251), (1, 800, 1_601), (2, 800, 2_401), (99, 800, 801 + PAUSE_TRIPS_MAX * 800)],
)
def test_s6_pause_lasts_a_round_trip_and_a_random_time_that_grows(failures: int, trip_ms: int, longest_ms: int) -> None:
    ends = [pause_ms(failures, trip_ms=trip_ms, chance=chance, first_ms=2, longest_ms=250) for chance in (0, 1)]
    assert ends == [1 + trip_ms, longest_ms]


@pytest.mark.parametrize(("body", "answer"), [(b"other", (0, "refused")), (b"same", (1, ""))])
def test_s6_write_that_was_outbid_learns_who_has_won_without_a_ballot(body: bytes, answer: tuple[int, str]) -> None:
    cluster = Cluster()
    answers = []
    cluster.holds = of_kind(Prepare, source="1")
    cluster[1].engine.declarations.write("t/key", body, lambda term, code, text: answers.append((term, code)), 0)
    cluster[2].engine.declarations.write("t/key", b"same", lambda *result: None, 0)
    cluster.run()
    cluster.let_through()
    cluster.run(WRITE_BACKOFF_MS)
    assert (answers, cluster[1].driver.stats.ballots_started) == ([answer], 1)


def test_s6_node_that_has_read_the_success_of_its_declaration_grants_under_it() -> None:
    """The winner's Accept does not reach node 1."""
    cluster = Cluster()
    declarations, answers = cluster[1].engine.declarations, []
    cluster.holds, cluster.loses = of_kind(Prepare, source="1"), of_kind(Accept, target="1")
    declarations.declare(NAME, Spec(5_000), lambda term, code, text: answers.append(declarations.covering(NAME)), 0)
    cluster[2].engine.declarations.declare(NAME, Spec(5_000), lambda *result: None, 0)
    cluster.run()
    cluster.let_through()
    cluster.run(WRITE_BACKOFF_MS)
    assert answers == [Spec(5_000)]
