"""The record of a scheduled job never falls, and outlasts everything but its era (J1)."""

from collections.abc import Callable

import pytest

from leaderlease.client.core.job_decisions import Period
from leaderlease.client.queries import raise_record, read_record
from leaderlease.node.engine.core.conclusive_reads import CHOSEN_MAX_MS
from leaderlease.node.engine.grants.declarations import WRITE_MAX_MS
from leaderlease.node.engine.requests.job_limits import PERIOD
from leaderlease.node.engine.requests.job_records import ADDING_MAX_MS, AHEAD_MAX_S
from leaderlease.paxos.messages import Accept, Accepted, Peeked, Prepare, SyncPage
from leaderlease.wire import session as wire
from leaderlease.wire.session.job_records import FAILED, NO_STEP, SUCCEEDED, JobRecord
from support.eras import recover
from support.jobs import ANSWER_MS, FAILURE, START_S, ask, observe, send, stored_jobs
from support.nodes import NAME, Cluster, declare, holding, of_kind
from support.rival_writes import read_twice_after_rival_writes
from support.served import ServedCluster, endpoint, simulate
from support.traffic import Traffic

LATER_S = START_S + 10
RISING = [(START_S, 1), (START_S, 2), (START_S, 3), (START_S, FAILED), (START_S, SUCCEEDED), (LATER_S, 1)]
GIVES_UP_MS = WRITE_MAX_MS + 2 * CHOSEN_MAX_MS


def generation(cluster: Cluster) -> int:
    return cluster[1].register(PERIOD + NAME).value.term


def test_j1_record_rises_with_each_higher_request_and_ignores_all_others() -> None:
    cluster = Cluster()
    for count, rank in enumerate(RISING, start=1):
        for start_s, step in reversed(RISING[:count]):
            assert ask(cluster, step, start_s=start_s, at=1 + step % 3).rank == rank
        assert generation(cluster) == count


def test_j1_read_changes_nothing_even_if_it_names_a_later_period() -> None:
    cluster = Cluster()
    ask(cluster, 1)
    assert (ask(cluster, NO_STEP, start_s=LATER_S), generation(cluster)) == (JobRecord(START_S, 1), 1)


def test_j1_only_the_first_read_of_a_caller_is_stored() -> None:
    cluster = Cluster()
    assert (observe(cluster), stored_jobs(cluster)) == (JobRecord(), set())
    first = cluster[1].client("web-1")
    first.tell(wire.PeriodRequest(1, NAME, START_S))
    cluster.run()
    added = JobRecord(caller="web-1", added_s=START_S)
    assert first.inbox == [wire.Recorded(1, added)]
    restart_all(cluster)
    cluster.run(1_000)
    assert [ask(cluster, NO_STEP, start_s=start_s, at=2) for start_s in (0, 1, LATER_S)] == [added] * 3
    assert (generation(cluster), len(first.inbox)) == (1, 1)


@pytest.mark.parametrize("ahead_s", [0, AHEAD_MAX_S], ids=["younger replica", "clock ahead"])
def test_j1_first_read_does_not_block_the_start_of_an_earlier_period(ahead_s: int) -> None:
    cluster = Cluster()
    read_s = cluster.now_ms // 1_000 + ahead_s
    assert ask(cluster, NO_STEP, start_s=read_s).added_s == read_s > START_S
    period, record = Period(START_S, 1), ask(cluster, NO_STEP, at=2)
    assert (period.is_over(record), period.next_start(record)) == (False, 1)
    assert ask(cluster, 1, at=2) == JobRecord(START_S, 1)


def test_j1_first_read_does_not_replace_a_start_that_was_chosen_meanwhile() -> None:
    cluster = Cluster()
    declare(cluster, wire.Spec(1_000))  # Otherwise the read of the declaration is the one that is held.
    cluster.holds = of_kind(Peeked, target="1")
    late = send(cluster, NO_STEP)
    cluster.run()
    ask(cluster, 1, at=2)
    cluster.let_through()
    cluster.run(ANSWER_MS)
    assert (late.inbox, observe(cluster)) == ([wire.Recorded(1, JobRecord())], JobRecord(START_S, 1))


@pytest.mark.parametrize("callers", [3, 90])
def test_j1_callers_of_a_new_job_are_all_answered_after_one_ballot_of_each_node(callers: int) -> None:
    cluster = Cluster()
    prepares = Traffic(cluster, of_kind(Prepare, target="1"))
    clients = [send(cluster, NO_STEP, start_s=START_S + number, at=1 + number % 3) for number in range(callers)]
    cluster.run(ANSWER_MS)
    answers = [answer.record for client in clients for answer in client.inbox]
    assert (len(answers), set(answers) - {JobRecord()}) == (callers, {observe(cluster)})
    cluster.run(GIVES_UP_MS)
    assert (generation(cluster), len(prepares.messages) <= 3) == (1, True)


def test_j1_start_amid_first_reads_at_all_nodes_is_recorded() -> None:
    cluster = Cluster()
    for member in (1, 2, 3):
        send(cluster, NO_STEP, start_s=LATER_S + member, at=member)
    assert ask(cluster, 1) == JobRecord(START_S, 1) == observe(cluster)


def test_j1_first_read_is_answered_once_although_it_cannot_be_stored_in_time() -> None:
    cluster = Cluster()
    cluster.holds = of_kind(Prepare)
    client = send(cluster, NO_STEP)
    cluster.run(ADDING_MAX_MS)
    assert client.inbox == [wire.Recorded(1, JobRecord())]
    cluster.let_through()
    cluster.run(GIVES_UP_MS)
    assert (len(client.inbox), observe(cluster)) == (1, JobRecord(added_s=START_S))


def test_j1_repeat_of_a_success_at_another_node_writes_nothing() -> None:
    cluster = Cluster()
    first = ask(cluster, SUCCEEDED)
    cluster.run(5_000)
    assert (ask(cluster, SUCCEEDED, at=2), generation(cluster)) == (first, 1)


def test_j1_time_of_the_latest_success_stays_until_the_next_one() -> None:
    cluster = Cluster()
    first_s = cluster.now_ms // 1_000
    assert ask(cluster, SUCCEEDED).succeeded_s == first_s
    cluster.run(5_000)
    assert [ask(cluster, step, start_s=LATER_S).succeeded_s for step in (1, FAILED)] == [first_s, first_s]
    assert ask(cluster, SUCCEEDED, start_s=LATER_S).succeeded_s == first_s + 5


@pytest.mark.parametrize("is_first", [True, False], ids=["first record", "later record"])
def test_j1_start_does_not_replace_a_result_that_was_chosen_after_its_read(is_first: bool) -> None:
    cluster = Cluster()
    declare(cluster, wire.Spec(1_000))
    if not is_first:
        ask(cluster, 1)
    cluster.holds = of_kind(Peeked, target="1")
    late = send(cluster, 2)
    cluster.run()
    send(cluster, FAILED, at=2)
    cluster.run()
    cluster.let_through()
    cluster.run(ANSWER_MS)
    assert late.inbox == [wire.Recorded(1, FAILURE)]
    assert observe(cluster, at=3) == FAILURE


def test_j1_requests_at_all_nodes_at_once_leave_the_highest_record() -> None:
    cluster = Cluster()
    clients = {rank: send(cluster, rank[1], start_s=rank[0], at=1 + at % 3) for at, rank in enumerate(RISING)}
    cluster.run(WRITE_MAX_MS)
    assert all(client.inbox[0].record.rank >= rank for rank, client in clients.items())
    assert observe(cluster).rank == RISING[-1]


def half_written() -> Cluster:
    """Return a cluster in which only member 1 has a result. Its writer is gone, and so is member 3."""
    cluster = Cluster()
    ask(cluster, 1)
    cluster.crash(3)
    cluster.loses = lambda source, target, message: isinstance(message, Accept) and source != target
    send(cluster, FAILED)
    cluster.run()
    cluster.restart(1)
    return cluster


def test_j1_record_that_no_majority_has_is_not_reported() -> None:
    cluster = half_written()
    cluster.loses = of_kind(Accept, Prepare, SyncPage)
    reader = send(cluster, NO_STEP, at=2)
    cluster.run(GIVES_UP_MS)
    assert [(type(answer), getattr(answer, "code", "")) for answer in reader.inbox] == [(wire.Failed, "unknown")]


def test_j1_read_completes_a_half_written_record_before_it_reports_it() -> None:
    cluster = half_written()
    cluster.loses = of_kind(SyncPage)
    reader = send(cluster, NO_STEP, at=2)
    cluster.run(CHOSEN_MAX_MS)
    assert reader.inbox == [wire.Recorded(1, FAILURE)]
    cluster.crash(1)
    cluster.restart(3)
    cluster.run(CHOSEN_MAX_MS)
    assert observe(cluster, at=3) == FAILURE


def test_j1_record_that_only_copies_have_spread_does_not_fall_after_it_was_read() -> None:
    async def scenario(cluster: ServedCluster) -> tuple[JobRecord, JobRecord]:
        first, second = await cluster.client("first", endpoint("1")), await cluster.client("second", endpoint("3"))
        writes = (
            lambda: raise_record(first, NAME, start_s=START_S, step=FAILED, timeout_s=1),
            lambda: raise_record(second, NAME, start_s=START_S, step=1, timeout_s=1),
        )
        return await read_twice_after_rival_writes(cluster, first, writes=writes, read=lambda: read_record(first, NAME))

    before, after = simulate(scenario)
    assert before == after != JobRecord()


def test_j1_node_without_a_majority_reports_no_record() -> None:
    cluster = Cluster()
    ask(cluster, 1)
    cluster.crash(2)
    cluster.crash(3)
    clients = [send(cluster, step) for step in (NO_STEP, 1, 2)]
    cluster.run(1_000)
    assert [answer.code for client in clients for answer in client.inbox] == ["quorum"] * 3


def test_s19_request_that_may_have_raised_a_record_fails_with_an_unknown_outcome() -> None:
    cluster = Cluster()
    cluster.loses = of_kind(Accepted)
    writer = send(cluster, 1)
    cluster.run()
    cluster.loses = of_kind(Peeked, target="1")
    send(cluster, FAILED, at=2)
    cluster.run(GIVES_UP_MS)
    assert [answer.code for answer in writer.inbox] == ["unknown"]


def restart_all(cluster: Cluster) -> None:
    for member in "123":
        cluster.restart(member)


def compact_twice(cluster: Cluster) -> None:
    holding(cluster, duration_ms=100)
    cluster.run(1_000)
    assert [cluster.compact().epoch for _ in range(2)] == [2, 3]


def replace_two_members(cluster: Cluster) -> None:
    for added, removed in ("42", "53"):
        cluster.add_learner(added)
        cluster.run(1_000)
        cluster.change(1, add=added, remove=removed)
        cluster.crash(removed)
    assert cluster[1].driver.quorum.members == set("145")


def withdraw_and_declare_again(cluster: Cluster) -> None:
    for spec in (wire.Spec(1_000), None, wire.Spec(2_000)):
        declare(cluster, spec)


@pytest.mark.parametrize("event", [restart_all, compact_twice, replace_two_members, withdraw_and_declare_again])
def test_j1_record_outlasts(event: Callable[[Cluster], None]) -> None:
    cluster = Cluster()
    result = ask(cluster, SUCCEEDED)
    event(cluster)
    cluster.run(1_000)
    assert ask(cluster, 1) == result
    assert ask(cluster, 1, start_s=LATER_S) == JobRecord(LATER_S, 1, result.succeeded_s)


def test_f9_new_era_has_no_records() -> None:
    cluster = Cluster()
    declare(cluster, wire.Spec(1_000))
    ask(cluster, SUCCEEDED)
    recover(cluster, survivors="123")
    assert stored_jobs(cluster) == set()
    assert ask(cluster, 1) == JobRecord(START_S, 1)
