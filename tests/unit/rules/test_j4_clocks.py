"""A node whose wall clock differs from the majority's neither records a period nor refuses one (J4)."""

import asyncio
from typing import Any

import pytest

from leaderlease import LeaderLeaseError
from leaderlease.client.queries import raise_record, read_record
from leaderlease.node.engine.requests.job_records import AHEAD_MAX_S
from leaderlease.node.engine.requests.wall_clocks import ANSWER_MAX_MS, STARTING_MS, wrong_clocks
from leaderlease.paxos.messages import Peeked, Ping, Pong, Prepare
from leaderlease.wire import session as wire
from leaderlease.wire.session.job_records import NO_STEP, SUCCEEDED, JobRecord
from support.core import ALICE
from support.jobs import ANSWER_MS, START_S, ask, observe, send, stored_jobs
from support.nodes import NAME, Client, Cluster, of_kind
from support.refusals import refused
from support.served import BALANCER, endpoint, simulate

YEAR_S = 365 * 86_400
YEAR_MS = 1_000 * YEAR_S
LATE_MS = -600_000
STARTED = JobRecord(START_S, 1)


def measured(ahead_ms: dict[str, int], size: int = 3) -> Cluster:
    """Return a cluster whose nodes have run for a while, and know each other's clocks."""
    cluster = Cluster(size)
    cluster.ahead_ms = ahead_ms
    cluster.run(STARTING_MS)
    ping(cluster)
    return cluster


def ping(cluster: Cluster) -> None:
    for node in cluster.nodes.values():
        node.ping()
    cluster.run()


def is_sent_away(client: Client) -> bool:
    return [type(one) for one in client.inbox] == [wire.Failed, wire.GoAway] and client.inbox[0].code == "quorum"


def check_sent_away(cluster: Cluster, **request: Any) -> None:
    for step in (NO_STEP, 1, SUCCEEDED):
        client = send(cluster, step, **request)
        cluster.run(ANSWER_MS)
        assert is_sent_away(client)
    assert stored_jobs(cluster) == set()


@pytest.mark.parametrize(
    ("clocks_s", "members", "wrong"),
    [
        ({"a": YEAR_S}, 1, {}),
        ({"a": 0, "b": YEAR_S}, 2, {}),
        ({"a": 0, "b": 0, "c": 0}, 3, {}),
        ({"a": YEAR_S, "b": 0, "c": 0}, 3, {"a": True}),
        ({"a": 0, "b": -600, "c": 0}, 3, {"b": False}),
        ({"a": 60, "b": 0, "c": 0}, 3, {}),
        ({"a": 60.001, "b": 0, "c": 0}, 3, {"a": True}),
        ({"a": -50, "b": 0, "c": 50}, 3, {}),
        ({"a": -600, "b": 0, "c": 600}, 3, {}),
        ({"a": YEAR_S, "b": 0}, 3, {}),
        ({"a": 0, "b": 0, "c": 600, "d": 600}, 4, {}),
        ({"a": 600, "b": 0, "c": 0}, 5, {}),
        ({"a": 600, "b": 0, "c": 1, "d": 2}, 5, {"a": True}),
        ({"a": 600, "b": 600, "c": 0, "d": 0, "e": 0}, 5, {"a": True, "b": True}),
        ({"a": -600, "b": 600, "c": 0, "d": 0, "e": 0}, 5, {"a": False, "b": True}),
        ({"a": -50, "b": 0, "c": 50, "d": 600, "e": -600}, 5, {}),
    ],
)
def test_j4_clock_is_wrong_only_if_a_majority_agrees_without_it(
    clocks_s: dict[str, float], members: int, wrong: dict[str, bool]
) -> None:
    assert wrong_clocks({name: 1_000 * clock_s for name, clock_s in clocks_s.items()}, members=members) == wrong


def test_j4_node_whose_clock_is_ahead_records_no_period() -> None:
    cluster = measured({"1": YEAR_MS})
    check_sent_away(cluster, start_s=START_S + YEAR_S)
    check_sent_away(cluster)
    refused(ask(cluster, 1, start_s=START_S + YEAR_S, at=2), "invalid", "clock")
    assert ask(cluster, 1, at=2) == STARTED


def test_j4_node_whose_clock_is_late_refuses_no_period() -> None:
    check_sent_away(measured({"1": LATE_MS}))


def test_j4_node_with_a_wrong_clock_still_serves_observers_and_leases() -> None:
    cluster = measured({"1": YEAR_MS})
    ask(cluster, 1, at=2)
    assert observe(cluster) == STARTED
    client = cluster[1].client()
    client.acquire(ALICE)
    cluster.run(100)
    assert [type(message) for message in client.inbox] == [wire.Granted]


def test_j4_node_that_has_just_started_asks_for_the_clocks_first() -> None:
    cluster = Cluster()
    cluster.ahead_ms["1"] = YEAR_MS
    check_sent_away(cluster, start_s=START_S + YEAR_S)


def test_j4_node_that_has_just_started_waits_for_a_member_that_connects_later() -> None:
    cluster = Cluster()
    cluster.ahead_ms["1"] = YEAR_MS
    cluster.crash(3)
    client = send(cluster, 1, start_s=START_S + YEAR_S)
    cluster.run(ANSWER_MAX_MS / 2)
    cluster.restart(3)
    ping(cluster)
    cluster.run(ANSWER_MS)
    assert (is_sent_away(client), stored_jobs(cluster)) == (True, set())


@pytest.mark.parametrize("ahead_ms", [LATE_MS, YEAR_MS])
def test_j4_node_that_has_not_heard_a_majority_does_not_judge_a_period(ahead_ms: int) -> None:
    cluster = Cluster()
    cluster.ahead_ms["1"] = ahead_ms
    cluster.loses = of_kind(Pong)
    client = send(cluster, 1)
    cluster.run(ANSWER_MAX_MS)
    assert ([answer.code for answer in client.inbox], stored_jobs(cluster)) == (["quorum"], set())


def test_j4_clock_of_a_member_still_counts_while_it_is_down() -> None:
    cluster = measured({"1": YEAR_MS})
    cluster.crash(3)
    check_sent_away(cluster, start_s=START_S + YEAR_S)
    assert ask(cluster, 1, at=2) == STARTED


def test_j4_node_notices_a_jump_of_its_clock_and_the_correction_without_a_ping() -> None:
    cluster = measured({})
    cluster.loses = of_kind(Ping)
    cluster.ahead_ms["1"] = YEAR_MS
    check_sent_away(cluster, start_s=START_S + YEAR_S)
    cluster.ahead_ms.clear()
    assert ask(cluster, 1) == STARTED


def test_j4_clock_that_jumps_during_a_request_writes_no_time_of_success() -> None:
    cluster = measured({})
    ask(cluster, 1)
    cluster.holds = of_kind(Peeked)
    client = send(cluster, SUCCEEDED)
    cluster.run()
    cluster.ahead_ms["1"] = YEAR_MS
    cluster.let_through()
    cluster.run(ANSWER_MS)
    assert (observe(cluster), is_sent_away(client)) == (STARTED, True)


def test_j4_clock_that_jumps_after_a_failed_write_leaves_its_outcome_unknown() -> None:
    cluster = measured({})
    cluster.holds = of_kind(Prepare, source="1")
    client = send(cluster, 2)
    cluster.run()
    assert ask(cluster, 1, at=2) == STARTED
    cluster.ahead_ms["1"] = YEAR_MS
    cluster.let_through()
    cluster.run(1_000)
    failed, farewell = client.inbox
    assert (failed.code, type(farewell)) == ("unknown", wire.GoAway)


def test_j4_node_compares_the_clocks_again_before_it_refuses() -> None:
    """After a hypervisor has stopped a machine, the clocks of all others seem to have jumped."""
    cluster = measured({})
    cluster.run(1)
    cluster.ahead_ms |= {"2": -LATE_MS, "3": -LATE_MS}
    check_sent_away(cluster, start_s=START_S - LATE_MS // 1_000)


def test_j4_answer_that_was_long_on_its_way_makes_no_clock_wrong() -> None:
    cluster = measured({})
    cluster.holds = of_kind(Pong, target="1")
    ping(cluster)
    cluster.run(200_000)
    cluster.let_through()
    cluster.run()
    assert ask(cluster, 1) == STARTED


@pytest.mark.parametrize(("size", "ahead_ms"), [(1, {}), (2, {"2": YEAR_MS}), (3, {"2": YEAR_MS, "3": LATE_MS})])
def test_j4_without_other_agreeing_clocks_a_node_uses_its_own(size: int, ahead_ms: dict[str, int]) -> None:
    cluster = measured(ahead_ms, size)
    refused(ask(cluster, 1, start_s=cluster.now_ms // 1_000 + AHEAD_MAX_S + 1), "invalid", "clock")
    assert ask(cluster, 1) == STARTED


def test_j4_next_success_replaces_a_time_that_a_wrong_clock_has_written() -> None:
    cluster = measured({"1": YEAR_MS}, size=1)
    assert ask(cluster, SUCCEEDED).succeeded_s > YEAR_S
    cluster.ahead_ms.clear()
    assert ask(cluster, SUCCEEDED, start_s=START_S + 1).succeeded_s < YEAR_S


@pytest.mark.parametrize(("ahead_ms", "word"), [(YEAR_MS, "ahead of"), (LATE_MS, "behind")])
def test_every_node_words_the_warning_alike_until_the_member_is_down(ahead_ms: int, word: str) -> None:
    cluster = measured({"1": ahead_ms})
    first, *others = (node.sessions.clocks.warnings() for node in cluster.nodes.values())
    assert (list(first), others) == (["1"], [first, first])
    assert f"the clock of 1 is more than 60 s {word} the majority's" in first["1"]
    cluster.crash(1)
    assert cluster[2].sessions.clocks.warnings() == {}


@pytest.mark.parametrize(
    ("size", "ahead_ms", "is_agreed"),
    [(3, {"1": YEAR_MS}, True), (3, {"1": LATE_MS}, True), (3, {"1": YEAR_MS, "2": LATE_MS}, False), (1, {}, False)],
)
def test_reader_gets_the_time_of_the_majority_and_never_that_of_a_single_clock(
    size: int, ahead_ms: dict[str, int], is_agreed: bool
) -> None:
    cluster = measured(ahead_ms, size)
    client, expected_ms = cluster[1].client(), cluster.now_ms if is_agreed else 0
    client.tell(wire.JobsRequest(1))
    client.tell(wire.DetailsRequest(2, NAME))
    cluster.run(ANSWER_MS)
    assert [answer.agreed_ms for answer in client.inbox] == [pytest.approx(expected_ms, abs=ANSWER_MS)] * 2


# --- callers ---------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("endpoints", [[endpoint(one) for one in "123"], [endpoint("1")], [BALANCER]], ids=str)
@pytest.mark.parametrize("is_holder", [False, True])
def test_j4_caller_moves_to_another_node_and_keeps_its_lease(endpoints: list[str], is_holder: bool) -> None:
    async def scenario(cluster):
        if endpoints != [BALANCER]:
            cluster.announce()
        client = await cluster.client("caller", *endpoints)
        lease = await client.acquire(NAME, "alice", duration=1) if is_holder else None
        cluster.ahead_ms["1"] = YEAR_MS
        record = await raise_record(client, NAME, start_s=1, step=SUCCEEDED, timeout_s=1)
        assert (record.rank, record.succeeded_s < YEAR_S) == ((1, SUCCEEDED), True)
        await asyncio.sleep(3)
        assert lease is None or lease.remaining() > 0

    simulate(scenario)


@pytest.mark.parametrize("is_holder", [False, True])
def test_j4_caller_that_reaches_no_other_node_is_told_of_the_clock(is_holder: bool) -> None:
    async def scenario(cluster):
        cluster.ahead_ms["1"] = YEAR_MS
        client = await cluster.client("caller", endpoint("1"))
        if is_holder:
            await client.acquire(NAME, "alice", duration=1)
        end_ms = cluster.now_ms + 10_000
        while cluster.now_ms < end_ms:
            with pytest.raises(LeaderLeaseError, match="the clock of 1 is more than 60 s ahead"):
                await raise_record(client, NAME, start_s=1, step=1, timeout_s=5)
        assert len(cluster.wires) < 200, "the caller does not reconnect in a tight loop"
        assert await read_record(await cluster.client("observer", endpoint("2")), NAME) == JobRecord()

    simulate(scenario)
