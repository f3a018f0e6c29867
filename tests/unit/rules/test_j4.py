"""Which requests for the record of a scheduled job a node refuses (J4)."""

import sys
from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.errors import CauseCode
from leaderlease.node.engine.requests import job_limits
from leaderlease.node.engine.requests.auth import ADMIN, Principal
from leaderlease.node.engine.requests.job_records import AHEAD_MAX_S
from leaderlease.paxos.messages import Accept, Peeked, SyncPage
from leaderlease.wire import session as wire
from leaderlease.wire.session.job_records import FAILED, NO_STEP, SUCCEEDED, JobRecord
from support.core import ALICE
from support.jobs import ANSWER_MS, FAILURE, START_S, ask, observe, send, stored_jobs
from support.nodes import NAME, Cluster, between, declare, nowhere, of_kind
from support.refusals import refused

SINGLE = wire.Spec(60_000)
KEYS = replace(SINGLE, keys=True)
POD = Principal(False, "shop", "billing", "billing-1", "uid-1")
VIEWER = Principal(False, "shop", "dashboard", is_viewer=True)
STARTED = JobRecord(START_S, 1)
FEW = 3


def with_declaration(spec: wire.Spec | None) -> Cluster:
    """Return a cluster without ``auto_declare``."""
    cluster = Cluster()
    for node in cluster.nodes.values():
        node.engine.declarations.is_automatic = False
    if spec is not None:
        declare(cluster, spec)
    return cluster


def check_refused(cluster: Cluster, code: str, named: str, **request: Any) -> wire.Failed:
    """Check that a caller's read and its start are both refused, and that nothing is stored."""
    for step in (NO_STEP, 1):
        refused(failed := ask(cluster, step, **request), code, named)
    assert stored_jobs(cluster) == set()
    return failed


@pytest.mark.parametrize(
    ("spec", "suffix", "cause"),
    [
        (None, "", CauseCode.NOT_DECLARED),
        (None, "/report", CauseCode.NOT_DECLARED),
        (SINGLE, "/report", CauseCode.SET_MISMATCH),
        (KEYS, "", CauseCode.SET_MISMATCH),
        (replace(SINGLE, shards=4), "/report", CauseCode.SET_MISMATCH),
    ],
)
def test_j4_name_that_no_declaration_provides_is_refused(spec: wire.Spec | None, suffix: str, cause: str) -> None:
    assert check_refused(with_declaration(spec), "refused", NAME + suffix, name=NAME + suffix).cause == cause


@pytest.mark.parametrize("name", ["", "shop//report", "shop/lock/a/b"])
def test_j4_invalid_name_is_refused_for_callers_and_observers(name: str) -> None:
    cluster = Cluster()
    check_refused(cluster, "invalid", repr(name), name=name)
    refused(observe(cluster, name=name), "invalid", repr(name))


@pytest.mark.parametrize("step", [-1, 4, FAILED - 1, SUCCEEDED + 1, 2**63 - 1])
def test_j4_step_out_of_range_is_refused(step: int) -> None:
    cluster = Cluster()
    refused(ask(cluster, step), "invalid", ("step", str(step)))
    assert stored_jobs(cluster) == set()


def test_j4_period_far_ahead_of_the_clock_of_the_node_is_refused() -> None:
    cluster = Cluster()
    latest_s = cluster.now_ms // 1_000 + AHEAD_MAX_S
    check_refused(cluster, "invalid", "300 s", start_s=latest_s + 1)
    refused(ask(cluster, SUCCEEDED, start_s=2**63 - 1), "invalid", "clock")
    assert ask(cluster, 1, start_s=latest_s) == JobRecord(latest_s, 1)


def test_j4_period_before_1970_is_below_every_record() -> None:
    cluster = Cluster()
    for step in (NO_STEP, SUCCEEDED):
        assert (ask(cluster, step, start_s=-(2**63)), stored_jobs(cluster)) == (JobRecord(), set())


@pytest.mark.parametrize(("field", "admitted"), [("service_accounts", "billing"), ("pods", "uid-1")])
def test_j4_pod_that_the_declaration_does_not_admit_is_refused(field: str, admitted: str) -> None:
    cluster, name = with_declaration(replace(KEYS, **{field: ("other",)})), f"{NAME}/report"
    failed = check_refused(cluster, "refused", "billing-1", name=name, by=POD)
    assert (failed.cause, failed.field) == (CauseCode.NOT_ADMITTED, field)
    refused(ask(cluster, SUCCEEDED, name=name, by=POD), "refused")
    assert observe(cluster, name=name, by=POD) == JobRecord()
    declare(cluster, replace(KEYS, **{field: (admitted,)}))
    assert ask(cluster, 1, name=name, by=POD) == STARTED


def test_j4_pod_can_neither_read_nor_raise_a_record_in_another_namespace() -> None:
    cluster = Cluster()
    check_refused(cluster, "refused", "bank/report", name="bank/report", by=POD)
    refused(observe(cluster, name="bank/report", by=POD), "refused", "bank/report")


def test_j4_viewer_can_only_observe() -> None:
    cluster = Cluster()
    check_refused(cluster, "refused", "viewer", by=VIEWER)
    refused(ask(cluster, 1, start_s=0, by=VIEWER), "refused", "viewer")
    ask(cluster, 1, name="bank/report")
    assert observe(cluster, name="bank/report", by=VIEWER) == STARTED


def test_j4_step_without_a_period_does_not_pass_as_the_read_of_an_observer() -> None:
    cluster = with_declaration(None)
    refused(ask(cluster, 1, start_s=0), "refused", NAME)
    assert (observe(cluster), stored_jobs(cluster)) == (JobRecord(), set())


def test_j4_permanent_lock_is_refused_except_for_the_result_of_a_job_that_runs_already() -> None:
    cluster = with_declaration(wire.Spec(None))
    check_refused(cluster, "invalid", "permanent")
    assert ask(cluster, FAILED) == FAILURE


def test_j4_paused_declaration_still_takes_the_result_of_its_holder() -> None:
    assert ask(with_declaration(replace(SINGLE, mode="Paused")), FAILED) == FAILURE


def test_j4_withdrawn_job_is_refused_and_its_record_can_still_be_observed() -> None:
    cluster = with_declaration(SINGLE)
    ask(cluster, 1)
    declare(cluster, None)
    refused(ask(cluster, SUCCEEDED), "refused", NAME)
    assert observe(cluster) == STARTED


def test_j4_node_reads_the_declaration_from_a_majority_before_it_refuses() -> None:
    cluster = with_declaration(replace(SINGLE, pods=()))
    cluster.loses = between("13", "23")
    declare(cluster, replace(SINGLE, pods=(POD.pod_uid,)))
    cluster.loses = nowhere
    assert cluster[3].engine.declarations.covering(NAME).pods == ()
    assert ask(cluster, 1, at=3, by=POD) == STARTED


def test_j4_node_that_cannot_read_the_declaration_gives_no_final_refusal() -> None:
    cluster = with_declaration(None)
    cluster[1].ping()  # Otherwise it would already stop for the lack of the other clocks.
    cluster.run()
    cluster.crash(2)
    cluster.crash(3)
    client = send(cluster, 1)
    cluster.run(1_000)
    assert [answer.code for answer in client.inbox] == ["quorum"]


# --- the number of records -------------------------------------------------------------------------------------------


def fill(cluster: Cluster, prefix: str, count: int) -> None:
    for number in range(count):
        client = send(cluster, 1, name=f"{prefix}{number}")
        cluster.run()
        assert client.inbox == [wire.Recorded(1, STARTED)]


def test_j4_set_has_at_most_1000_records_and_those_continue() -> None:
    cluster = with_declaration(KEYS)
    fill(cluster, f"{NAME}/job-", 1_000)
    for member in (1, 2):
        failed = ask(cluster, 1, name=f"{NAME}/another", at=member)
        refused(failed, "refused", (NAME, "1,000", "another name", "tenant"))
        assert (failed.cause, failed.field) == (CauseCode.NOT_ADMITTED, "jobs")
    assert len(stored_jobs(cluster)) == 1_000
    assert ask(cluster, 2, name=f"{NAME}/job-0") == JobRecord(START_S, 2)


def test_j4_undeclared_leases_share_one_limit_and_a_declared_one_is_exempt(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(job_limits, "JOBS_MAX", FEW)
    cluster = Cluster()
    fill(cluster, "bank/job-", FEW)
    refused(ask(cluster, 1), "refused", (NAME, "declare"))
    declare(cluster, SINGLE)
    assert ask(cluster, 1) == STARTED


def test_j4_records_count_only_against_their_own_declaration(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(job_limits, "JOBS_MAX", FEW)
    cluster = Cluster()
    for name, spec in ((NAME, KEYS), (f"{NAME}s", KEYS), (f"{NAME}-2", SINGLE)):
        cluster[1].client().tell(wire.DeclareRequest(1, name, spec))
    cluster.run(100)
    fill(cluster, f"{NAME}s/job-", FEW)
    assert ask(cluster, 1, name=f"{NAME}-2") == STARTED
    fill(cluster, f"{NAME}/job-", FEW)
    declare(cluster, None)
    fill(cluster, "bank/job-", FEW)


@pytest.mark.parametrize(
    "event",
    [lambda cluster: None, lambda cluster: cluster.restart(1), Cluster.compact],
    ids=["at once", "after a restart", "in the next epoch"],
)
def test_j4_added_jobs_fill_a_set_and_can_still_start(
    monkeypatch: pytest.MonkeyPatch, event: Callable[[Cluster], object]
) -> None:
    monkeypatch.setattr(job_limits, "JOBS_MAX", FEW)
    cluster = with_declaration(KEYS)
    for number in range(FEW):
        ask(cluster, NO_STEP, name=f"{NAME}/job-{number}")
    event(cluster)
    cluster.run(1_000)
    for step in (NO_STEP, 1):
        refused(ask(cluster, step, name=f"{NAME}/another"), "refused", "another name")
    assert observe(cluster, name=f"{NAME}/another") == JobRecord()
    assert (ask(cluster, 1, name=f"{NAME}/job-0"), len(stored_jobs(cluster))) == (STARTED, FEW)


def test_j4_last_job_of_a_set_is_not_refused_because_another_replica_has_just_added_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(job_limits, "JOBS_MAX", 1)
    cluster, name = with_declaration(KEYS), f"{NAME}/report"
    cluster.holds = of_kind(Peeked, target="1")
    late = send(cluster, 1, name=name)
    cluster.run()
    ask(cluster, NO_STEP, name=name, at=2)
    cluster.let_through()
    cluster.run(ANSWER_MS)
    assert late.inbox == [wire.Recorded(1, STARTED)]


def test_j4_record_of_a_single_lease_counts_only_while_that_is_undeclared(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(job_limits, "JOBS_MAX", 1)
    cluster = Cluster()
    ask(cluster, 1)
    declare(cluster, SINGLE)
    declare(cluster, None)
    refused(ask(cluster, 1, name="bank/report"), "refused", "declare")
    declare(cluster, SINGLE)
    assert ask(cluster, 1, name="bank/report") == STARTED


def test_j4_record_that_was_never_chosen_does_not_count_in_the_next_epoch(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(job_limits, "JOBS_MAX", 1)
    cluster = with_declaration(KEYS)
    cluster.loses = lambda source, target, message: isinstance(message, Accept | SyncPage) and source != target
    send(cluster, 1, name=f"{NAME}/lost")
    cluster.run()
    cluster.crash(1)
    cluster.loses = nowhere
    assert (stored_jobs(cluster), cluster.compact(at=2, run_ms=5_000).epoch) == ({f"{NAME}/lost"}, 2)
    cluster.restart(1)
    cluster.run(5_000)
    assert ask(cluster, 1, name=f"{NAME}/report") == STARTED


def calls_for_a_new_job(cluster: Cluster, name: str) -> int:
    """Return how many functions the nodes call for the first start of a job."""
    events: list[str] = []
    sys.setprofile(lambda frame, event, argument: events.append(event))
    try:
        send(cluster, 1, name=name)
        cluster.run()
    finally:
        sys.setprofile(None)
    return events.count("call")


@pytest.mark.parametrize("prefix", [f"{NAME}/job-", "bank/job-"])
def test_new_job_costs_no_more_beside_many_records(prefix: str) -> None:
    cluster = Cluster()
    declare(cluster, KEYS)
    fill(cluster, prefix, 1)
    first = calls_for_a_new_job(cluster, f"{prefix}early")
    fill(cluster, prefix, 200)
    assert calls_for_a_new_job(cluster, f"{prefix}late") < first + 200


@pytest.mark.parametrize("is_pod", [False, True])
def test_only_the_caller_of_a_job_is_advised_to_declare_a_long_duration(is_pod: bool) -> None:
    """With it, the locks and shards of a crashed holder would move ten times later."""
    cluster, name = with_declaration(None), f"{NAME}/report"
    by, holder = (POD, replace(ALICE, pod_uid=POD.pod_uid)) if is_pod else (ADMIN, ALICE)
    locker = cluster[1].client()
    locker.session = cluster[1].sessions.open(locker, "", by)
    locker.acquire(holder, name=name)
    refusals = (ask(cluster, 1, name=name, by=by), *locker.inbox)
    assert [(one.cause, "30s" in one.text) for one in refusals] == [("NotDeclared", True), ("NotDeclared", False)]
