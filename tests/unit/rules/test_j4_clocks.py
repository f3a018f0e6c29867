"""A period needs a majority of the clocks, and a node with a wrong clock neither records nor refuses one (J4)."""

import asyncio
from typing import Any

import pytest

from leaderlease import LeaderLeaseError, QuorumUnavailable
from leaderlease.client.queries import raise_record, read_record
from leaderlease.node.engine.requests.job_records import AHEAD_MAX_S
from leaderlease.node.engine.requests.wall_clocks import ANSWER_MAX_MS, STARTING_MS, wrong_clocks
from leaderlease.paxos.messages import Peeked, Ping, Pong
from leaderlease.wire import session as wire
from leaderlease.wire.session.job_records import FAILED, NO_STEP, SUCCEEDED, JobRecord
from support.core import ALICE
from support.jobs import ANSWER_MS, START_S, ask, observe, send, stored_jobs
from support.nodes import NAME, Client, Cluster, of_kind
from support.refusals import names, refused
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
    client = send(cluster, SUCCEEDED)  # Both known clocks allow the period, but the time of success would be wrong.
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


def test_j4_clock_that_jumps_during_a_request_writes_the_time_of_the_majority() -> None:
    cluster = measured({})
    ask(cluster, 1)
    cluster.holds = of_kind(Peeked)
    send(cluster, SUCCEEDED)
    cluster.run()
    cluster.ahead_ms["1"] = YEAR_MS
    cluster.let_through()
    cluster.run()
    assert observe(cluster) == JobRecord(START_S, SUCCEEDED, succeeded_s=1_003)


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


@pytest.mark.parametrize(("size", "ahead_ms"), [(1, {}), (3, {"2": YEAR_MS, "3": LATE_MS})])
def test_j4_clocks_need_not_agree_to_allow_or_refuse_a_period(size: int, ahead_ms: dict[str, int]) -> None:
    cluster = measured(ahead_ms, size)
    refused(ask(cluster, 1, start_s=cluster.now_ms // 1_000 + AHEAD_MAX_S + 1), "invalid", ("301 s", "clock"))
    assert ask(cluster, 1) == STARTED


def beside_dead_members(cluster: Cluster, ahead_ms: dict[str, int], *, dead: str = "3") -> Cluster:
    """Crash some members, and restart the others with these clocks. So nobody knows the clocks of the dead ones."""
    for member in dead:
        cluster.crash(member)
    cluster.ahead_ms = ahead_ms
    for member in sorted(cluster.nodes.keys() - set(dead)):
        cluster.restart(member)
    cluster.run(STARTING_MS)
    return cluster


@pytest.mark.parametrize(("size", "dead", "wrong"), [(3, "3", "1"), (2, "", "1"), (5, "45", "1"), (5, "45", "12")])
def test_j4_minority_of_clocks_that_are_ahead_records_no_period(size: int, dead: str, wrong: str) -> None:
    cluster = beside_dead_members(Cluster(size), dict.fromkeys(wrong, YEAR_MS), dead=dead)
    for at in (1, 2):
        check_sent_away(cluster, start_s=START_S + YEAR_S, at=at)
    assert ask(cluster, 1) == STARTED


@pytest.mark.parametrize("at", [1, 2])
def test_j4_late_clock_beside_a_dead_member_is_named_and_delays_a_period_until_that_member_is_back(at: int) -> None:
    cluster = beside_dead_members(Cluster(), {"2": LATE_MS})
    client = send(cluster, 1, at=at)
    cluster.run(ANSWER_MS)
    assert is_sent_away(client)
    names(client.inbox[0].text, "557 s ahead of the clock of 2", "only the clock of 1")
    cluster.restart(3)
    assert ask(cluster, 1) == STARTED


def test_j4_remembered_clock_of_a_dead_member_refuses_no_period() -> None:
    """After a hypervisor has stopped this machine, that clock is as late as its own."""
    cluster = measured({})
    cluster.crash(3)
    cluster.run(1)
    cluster.ahead_ms["2"] = -LATE_MS
    check_sent_away(cluster, start_s=START_S - LATE_MS // 1_000)


@pytest.mark.parametrize("step", [FAILED, SUCCEEDED])
@pytest.mark.parametrize(
    ("ahead_ms", "dead"),
    [({"2": LATE_MS}, "3"), ({"1": LATE_MS}, "3"), ({"1": LATE_MS}, ""), (dict.fromkeys("123", LATE_MS), "")],
)
def test_j4_result_of_a_started_period_is_accepted_whatever_the_clocks_show(
    ahead_ms: dict[str, int], dead: str, step: int
) -> None:
    cluster = Cluster()
    ask(cluster, 1)
    beside_dead_members(cluster, ahead_ms, dead=dead)
    assert ask(cluster, step).rank == (START_S, step)
    unstarted = send(cluster, step, start_s=START_S + 1)
    cluster.run(ANSWER_MS)
    assert (type(unstarted.inbox[0]), observe(cluster).rank) == (wire.Failed, (START_S, step))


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


def test_j4_caller_beside_a_late_clock_and_a_dead_member_waits_until_the_clock_is_corrected() -> None:
    async def scenario(cluster):
        cluster.crash(3)
        cluster.ahead_ms["2"] = LATE_MS
        for member in "12":
            cluster.restart(member)
        await asyncio.sleep(STARTING_MS / 1_000)
        client = await cluster.client("caller", endpoint("1"), endpoint("2"))
        start_s = cluster.now_ms // 1_000
        with pytest.raises(QuorumUnavailable, match="ahead of the clock of 2"):
            await raise_record(client, NAME, start_s=start_s, step=1, timeout_s=5)
        cluster.ahead_ms.clear()
        assert (await raise_record(client, NAME, start_s=start_s, step=1, timeout_s=5)).rank == (start_s, 1)

    simulate(scenario)
