"""The list of jobs has what a majority had when it was asked for, or says that it is stale (S18)."""

from typing import Any

import msgspec
import pytest

from leaderlease.node.engine.requests import job_list
from leaderlease.node.engine.requests.freshness import CATCH_UP_MAX_MS
from leaderlease.paxos.messages import Accept, Chosen, Release, Renew
from leaderlease.wire import session as wire
from leaderlease.wire.codec import MESSAGE_BYTES_MAX
from leaderlease.wire.session.job_records import FAILED, NO_STEP, SUCCEEDED, JobInfo
from support.core import ALICE
from support.jobs import ask, stored_jobs
from support.nodes import NAME, Cluster, declare, hang_disk, holding, of_kind
from unit.node.engine.requests.test_freshness import cut

KEYS = wire.Spec(60_000, keys=True)
REPORT, BACKUP = f"{NAME}/report", f"{NAME}/backup"
ANSWER_MS = 50
"""Much shorter than the repair of a missed value."""


@pytest.fixture
def cluster() -> Cluster:
    cluster = Cluster()
    declare(cluster, KEYS)
    return cluster


def page(cluster: Cluster, prefix: str = f"{NAME}/", after: str = "", within_ms: int = ANSWER_MS) -> wire.Jobs:
    client = cluster[3].client()
    client.tell(wire.JobsRequest(1, prefix, after))
    cluster.run(within_ms)
    (answer,) = client.inbox
    return answer


def steps(cluster: Cluster, **request: Any) -> dict[str, int]:
    answer = page(cluster, **request)
    assert not answer.is_stale
    return {one.name: one.record.step for one in answer.items}


def test_prefix_selects_the_jobs_of_sets_and_of_single_leases(cluster: Cluster) -> None:
    names = [f"{NAME}-2", BACKUP, REPORT, "shops/other"]
    for name in names:
        ask(cluster, FAILED, name=name)
    assert list(steps(cluster, prefix="")) == names
    assert list(steps(cluster, prefix="shop/")) == names[:3]
    assert list(steps(cluster)) == [BACKUP, REPORT]
    assert list(steps(cluster, prefix=REPORT)) == [REPORT]
    assert list(steps(cluster, prefix="shops/", after="bank/")) == ["shops/other"]
    declare(cluster, None)
    assert steps(cluster) == {}


def test_added_job_is_listed_only_on_request_and_does_not_run(cluster: Cluster) -> None:
    ask(cluster, FAILED, name=REPORT)
    added = ask(cluster, NO_STEP, name=BACKUP)
    holding(cluster, name=BACKUP)
    assert (steps(cluster), [name for name, _ in cluster[3].sessions.jobs.known()]) == ({REPORT: FAILED}, [REPORT])
    client = cluster[3].client()
    client.tell(wire.JobsRequest(1, BACKUP, with_added=True))
    cluster.run(ANSWER_MS)
    assert client.inbox[0].items == (JobInfo(BACKUP, added, is_running=False),)


def test_s18_node_that_was_down_lists_what_it_has_missed(cluster: Cluster) -> None:
    ask(cluster, 1, name=REPORT)
    cluster.crash(3)
    ask(cluster, SUCCEEDED, name=REPORT)
    ask(cluster, FAILED, name=BACKUP)
    cluster.restart(3)
    assert steps(cluster) == {BACKUP: FAILED, REPORT: SUCCEEDED}
    assert f"p/{BACKUP}" not in cluster[3].disk.records
    cluster.run(5_000)
    assert (steps(cluster), cluster[3].sessions.jobs._missed) == ({BACKUP: FAILED, REPORT: SUCCEEDED}, {})


def test_s18_node_that_has_lost_messages_lists_what_it_has_missed(cluster: Cluster) -> None:
    cluster.loses = of_kind(Accept, Chosen, target="3")
    ask(cluster, FAILED, name=REPORT)
    assert steps(cluster) == {REPORT: FAILED}


def test_s18_node_with_a_stalled_disk_lists_the_latest_step(cluster: Cluster) -> None:
    ask(cluster, 1, name=REPORT)
    hang_disk(cluster, 3)
    ask(cluster, 2, name=REPORT)
    ask(cluster, SUCCEEDED, name=REPORT)
    assert steps(cluster) == {REPORT: SUCCEEDED}


@pytest.mark.parametrize("is_noticed", [True, False])
def test_s18_list_without_a_majority_is_stale(cluster: Cluster, is_noticed: bool) -> None:
    ask(cluster, 1, name=REPORT)
    cut(cluster, is_noticed=is_noticed)
    answer = page(cluster, within_ms=CATCH_UP_MAX_MS)
    assert (answer.is_stale, [one.name for one in answer.items]) == (True, [REPORT])


@pytest.mark.parametrize("prefix", [f"{NAME}/", ""])
def test_job_runs_while_its_lease_is_held_even_if_the_node_has_missed_that(cluster: Cluster, prefix: str) -> None:
    cluster.loses = of_kind(Accept, Chosen, Renew, Release, target="3")
    caller = holding(cluster, name=REPORT)
    ask(cluster, 1, name=REPORT)
    assert [one.is_running for one in page(cluster, prefix).items] == [True]
    caller.release(ALICE, name=REPORT)
    cluster.run()
    assert [one.is_running for one in page(cluster, prefix).items] == [False]


@pytest.mark.parametrize("prefix", [f"{NAME}/", ""])
def test_s18_restarted_timer_does_not_make_an_interrupted_job_run(cluster: Cluster, prefix: str) -> None:
    holding(cluster, name=REPORT).cut()
    ask(cluster, 1, name=REPORT)
    cluster.crash(3)
    cluster.run(70_000)
    cluster.restart(3)
    assert [one.is_running for one in page(cluster, prefix).items] == [False]


def test_missed_record_that_was_never_chosen_is_gone_in_the_next_epoch(cluster: Cluster) -> None:
    ask(cluster, FAILED, name=REPORT)
    register = cluster[3].register(f"p/{REPORT}")
    cluster[3].driver.upcalls.on_missed_value(f"p/{BACKUP}", register.accepted, register.value)
    assert list(steps(cluster)) == [BACKUP, REPORT]
    cluster.compact()
    assert (steps(cluster), stored_jobs(cluster)) == ({REPORT: FAILED}, {REPORT})


def test_pages_continue_after_the_last_name(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(job_list, "PAGE_MAX", 1)
    for name in (REPORT, BACKUP):
        ask(cluster, FAILED, name=name)
    first = page(cluster)
    last = page(cluster, after=first.after)
    assert ([one.name for one in (*first.items, *last.items)], last.after) == ([BACKUP, REPORT], "")


def test_full_set_with_the_longest_names_is_split_to_fit_in_frames(cluster: Cluster) -> None:
    caller = cluster[1].client("\U0001f600" * 253)
    names = [f"{NAME}/{number:0128}" for number in range(1_000)]
    for name in names:
        caller.tell(wire.PeriodRequest(1, name, 60, SUCCEEDED))
        cluster.run()
    pages = [page(cluster)]
    pages.append(page(cluster, after=pages[0].after))
    assert max(len(msgspec.msgpack.encode(one)) for one in pages) <= MESSAGE_BYTES_MAX
    assert [one.name for answer in pages for one in answer.items] == names
