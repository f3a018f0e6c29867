"""What ``explain`` makes of the record of a scheduled job."""

from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.diagnosis.explain import explain
from leaderlease.diagnosis.explanation import AddedJob, Explanation, Job, Term
from leaderlease.diagnosis.facts import Facts, LeaseFacts, PodFacts
from leaderlease.diagnosis.jobs import job_from
from leaderlease.diagnosis.sets import Parts
from leaderlease.wire.session import Applicant, Spec
from leaderlease.wire.session.job_records import FAILED, JOBS_MAX, SUCCEEDED, JobRecord
from support.refusals import names
from unit.diagnosis.test_explain import HELD, VACANT, explained, pod

IDLE = pod(sidecar="direct")
DONE = JobRecord(start_s=86_400, step=SUCCEEDED, succeeded_s=90_000, caller="web-1")


def of_key(*pods: PodFacts, **changes: Any) -> Explanation:
    return explained(*pods, name="shop/billing/report", lease=LeaseFacts(spec=Spec(3_000, keys=True)), **changes)


@pytest.mark.parametrize("ask", [explained, of_key])
@pytest.mark.parametrize(
    ("step", "result", "starts"), [(SUCCEEDED, "Succeeded", None), (FAILED, "Failed", None), (2, "Unfinished", 2)]
)
def test_vacant_job_is_explained_by_its_record(ask: Any, step: int, result: str, starts: int | None) -> None:
    found = ask(IDLE, record=replace(DONE, step=step))
    assert (found.reason, found.candidates, found.command) == (f"Job{result}", (), "")
    assert found.job == Job(
        period_start_ms=86_400_000, result=result, starts=starts, succeeded_at_ms=90_000_000, ran_at="web-1"
    )
    assert result == "Succeeded" or "web-1" in found.advice
    assert "1970-01-02 00:00:00" in found.message
    assert "1970-01-02 01:00:00" in found.message


def test_first_run_is_held_and_has_no_success() -> None:
    found = explained(lease=HELD, record=JobRecord(start_s=60, step=1))
    assert (found.reason, found.job) == (
        "Held",
        Job(period_start_ms=60_000, result="Running", starts=1, succeeded_at_ms=None, ran_at=""),
    )


@pytest.mark.parametrize("record", [None, JobRecord()])
def test_lease_without_a_started_job_keeps_its_reason(record: JobRecord | None) -> None:
    assert (explained(record=record).reason, of_key(record=record).reason) == ("NoCandidate", "Free")
    assert explained(record=record).job is None


@pytest.mark.parametrize(("spec", "reason"), [(None, "NotDeclared"), (Spec(3_000, mode="Paused"), "Paused")])
def test_declaration_that_prevents_the_next_run_comes_before_the_record(spec: Spec | None, reason: str) -> None:
    found = explained(lease=replace(VACANT, spec=spec), record=DONE)
    assert (found.reason, found.job is not None) == (reason, True)


def test_pod_that_cannot_run_the_job_is_named_after_a_success() -> None:
    found = of_key(IDLE, pod("web-1", sidecar="direct", is_selected=False), record=DONE)
    assert (found.reason, "web-1" in found.message) == ("JobSucceeded", True)


NOW_MS = 90_300_000


def test_running_job_has_the_age_of_its_period_and_advice_without_a_command() -> None:
    terms = (Term(3, "web-9", acquired_at_ms=1_000), Term(4, "web-0"), Term(4, "web-0", acquired_at_ms=90_060_000))
    found = explained(lease=HELD, record=JobRecord(start_s=90_000, step=1, caller="web-1"), terms=terms, now_ms=NOW_MS)
    assert (found.reason, found.command) == ("Held", "")
    names(found.message, "5m0s ago", "web-0 acquired the lease 4m0s ago, at 1970-01-02 01:01:00")
    names(found.advice, "kill", "web-1")
    assert explained(lease=HELD, record=DONE, now_ms=NOW_MS).advice == ""


@pytest.mark.parametrize("ask", [explained, of_key])
@pytest.mark.parametrize("step", [SUCCEEDED, FAILED, 1])
def test_period_in_the_future_is_a_fault_but_an_early_call_is_not(ask: Any, step: int) -> None:
    found = ask(record=replace(DONE, step=step, start_s=366 * 86_400), now_ms=NOW_MS)
    assert found.reason == "JobInFuture"
    names(found.message, "in the future", "1971-01-02")
    assert ask(record=replace(DONE, step=step, start_s=90_360), now_ms=NOW_MS).reason != "JobInFuture"


def test_set_names_a_few_jobs_of_each_trouble() -> None:
    records = {
        "done": DONE,
        "early": replace(DONE, start_s=10**6),
        "lost": replace(DONE, step=1),
        **{f"sync-{number}": replace(DONE, step=FAILED) for number in range(5)},
    }
    jobs = {f"shop/billing/{key}": job_from(record, is_held=False, now_ms=NOW_MS) for key, record in records.items()}
    found = explained(lease=LeaseFacts(spec=Spec(3_000, keys=True)), jobs=jobs, now_ms=NOW_MS)
    assert (found.reason, found.jobs) == ("JobsFailing", jobs)
    troubles = ("5 failed (sync-0, sync-1, sync-2 and 2 more)", "1 unfinished (lost)", "in the future (early)")
    names(found.message, "8 jobs", *troubles)
    assert found.command.endswith("why shop/billing/early")


ADDED = JobRecord(caller="web-1", added_s=90_000)
IDLE_SET = LeaseFacts(spec=Spec(3_000, keys=True), is_idle=True)


def of_set(*refused: Applicant, lease: LeaseFacts = IDLE_SET, **changes: Any) -> Explanation:
    """Explain a set without held keys, as the command does on a host."""
    on_host = {"pods": None, "has_resource": None, "is_kubectl": False, "names": frozenset(), "now_ms": NOW_MS}
    parts = None if lease.spec is None else Parts({})
    return explain(Facts(**{"name": "shop/jobs", **on_host, **changes}, lease=lease, parts=parts, applicants=refused))


def added(count: int) -> dict[str, AddedJob]:
    return {f"shop/jobs/sync-{number}": AddedJob(added_by="web-1", since_ms=1_000) for number in range(count)}


@pytest.mark.parametrize("ask", [explained, of_key])
@pytest.mark.parametrize(("added_s", "since_ms"), [(90_000, 90_000_000), (0, None)], ids=["now", "level 12"])
def test_added_job_is_reported_with_its_first_caller(ask: Any, added_s: int, since_ms: int | None) -> None:
    found = ask(IDLE, record=replace(ADDED, added_s=added_s), now_ms=NOW_MS)
    assert (found.reason, found.job, found.candidates) == ("JobAdded", None, ())
    assert found.added_jobs == {found.name: AddedJob(added_by="web-1", since_ms=since_ms)}
    assert ["web-1" in found.advice, "1970-01-02 01:00:00" in found.message] == [True, since_ms is not None]


@pytest.mark.parametrize(
    ("record", "is_held", "reason"),
    [
        (DONE, False, "Healthy"),
        (replace(DONE, step=1), True, "Healthy"),
        (replace(DONE, step=FAILED), False, "JobsFailing"),
        (replace(DONE, step=1), False, "JobsFailing"),
        (replace(DONE, start_s=10**6), False, "Healthy"),
    ],
)
@pytest.mark.parametrize("others", [0, 2])
def test_set_is_healthy_only_if_no_job_needs_attention(
    record: JobRecord, is_held: bool, reason: str, others: int
) -> None:
    jobs = {f"shop/jobs/{number}": job_from(DONE, is_held=False, now_ms=NOW_MS) for number in range(others)}
    jobs["shop/jobs/report"] = job_from(record, is_held=is_held, now_ms=NOW_MS)
    assert of_set(jobs=jobs).reason == reason


def test_set_leads_to_the_job_that_runs_in_the_oldest_period() -> None:
    starts_s = {"shop/jobs/brief": 90_240, "shop/jobs/hung": 3_900}
    jobs = {name: job_from(JobRecord(at_s, 1), is_held=True, now_ms=NOW_MS) for name, at_s in starts_s.items()}
    found = of_set(jobs=jobs)
    names(found.message, "2 running", "1970-01-01 01:05:00", "(hung, brief)")
    assert found.command == "leaderlease why shop/jobs/hung"


@pytest.mark.parametrize("count", [JOBS_MAX - 1, JOBS_MAX])
def test_set_counts_its_added_jobs_and_says_when_they_have_filled_it(count: int) -> None:
    found = of_set(added_jobs=added(count))
    assert (found.reason, found.command) == ("Healthy", "leaderlease why shop/jobs/sync-0")
    names(found.message, f"{count} jobs", f"{count} added", "sync-0")
    assert ("is full" in found.message) == (count == JOBS_MAX)


@pytest.mark.parametrize(
    ("identity", "field", "reason"),
    [("stranger", "identities", "Healthy"), ("web-1", "identities", "NotAdmitted"), ("web-2", "jobs", "NotAdmitted")],
)
def test_set_with_added_jobs_is_blocked_only_if_it_refuses_their_caller_or_has_no_room(
    identity: str, field: str, reason: str
) -> None:
    lease = replace(IDLE_SET, spec=Spec(3_000, keys=True, identities=("web-2",)))
    refused = Applicant(identity, refusal="words", cause="NotAdmitted", field=field)
    found = of_set(refused, lease=lease, added_jobs=added(1))
    assert (found.reason, identity in found.message) == (reason, True)


def undeclared(name: str, *, is_job: bool = True) -> Applicant:
    return Applicant("web-1", refusal="words", cause="NotDeclared", name=name, is_job=is_job)


@pytest.mark.parametrize("is_automatic", [False, True])
@pytest.mark.parametrize("name", ["shop/jobs", "shop/jobs/report"])
def test_job_in_an_undeclared_set_gets_the_declaration_of_that_set(name: str, is_automatic: bool) -> None:
    whole = LeaseFacts(spec=None, is_automatic=is_automatic)
    lease = whole if name == "shop/jobs" else LeaseFacts(spec=None)
    found = of_set(undeclared("shop/jobs/report"), name=name, lease=lease, whole=whole, names={"bank/jobs"})
    assert (found.reason, found.command) == ("NotDeclared", "leaderlease declare shop/jobs --duration 30s --keys")
    names(found.message, "the set shop/jobs", "web-1", "bank/jobs")
    names(found.candidates[0].message, "shop/jobs/report")


@pytest.mark.parametrize(
    ("refused", "options"),
    [
        ([undeclared("shop/jobs")], "--duration 30s"),
        ([undeclared("shop/jobs/a", is_job=False)], "--duration 3s --keys"),
        ([undeclared("shop/jobs/a", is_job=False), undeclared("shop/jobs", is_job=False)], "--duration 3s"),
    ],
)
def test_advised_declaration_fits_what_the_callers_have_asked_for(refused: list[Applicant], options: str) -> None:
    assert of_set(*refused, lease=LeaseFacts(spec=None)).command == f"leaderlease declare shop/jobs {options}"


def test_lease_that_works_without_a_declaration_is_not_advised_to_become_a_set() -> None:
    found = of_set(undeclared("shop/jobs/report"), lease=LeaseFacts(spec=None, is_automatic=True, term=3))
    assert (found.reason, "declare" in found.command) == ("NoCandidate", False)


def test_plugin_names_the_fields_of_the_missing_set_of_jobs() -> None:
    found = of_set(undeclared("shop/jobs/a"), lease=LeaseFacts(spec=None), is_kubectl=True, has_resource=False)
    names(found.advice, "LeaderLease jobs", "keys: true", "leaseDuration: 30s")
