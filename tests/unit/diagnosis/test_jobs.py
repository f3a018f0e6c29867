"""What ``explain`` makes of the record of a scheduled job."""

from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.diagnosis.explanation import Explanation, Job
from leaderlease.diagnosis.facts import LeaseFacts, PodFacts
from leaderlease.diagnosis.jobs import job_from
from leaderlease.wire.session import Spec
from leaderlease.wire.session.job_records import FAILED, SUCCEEDED, JobRecord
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
    found = explained(lease=HELD, record=JobRecord(start_s=90_000, step=1, caller="web-1"), now_ms=NOW_MS)
    assert (found.reason, found.command) == ("Held", "")
    names(found.message, "5m0s ago")
    names(found.advice, "kill", "web-1")
    assert explained(lease=HELD, record=DONE, now_ms=NOW_MS).advice == ""


@pytest.mark.parametrize("ask", [explained, of_key])
@pytest.mark.parametrize("step", [SUCCEEDED, FAILED, 1])
def test_period_in_the_future_is_a_fault_but_an_early_call_is_not(ask: Any, step: int) -> None:
    found = ask(record=replace(DONE, step=step, start_s=366 * 86_400), now_ms=NOW_MS)
    assert found.reason == "JobInFuture"
    names(found.message, "in the future", "1971-01-02")
    assert ask(record=replace(DONE, step=step, start_s=90_360), now_ms=NOW_MS).reason != "JobInFuture"


def test_set_names_a_few_jobs_of_each_trouble_and_stays_healthy() -> None:
    records = {
        "done": DONE,
        "early": replace(DONE, start_s=10**6),
        "lost": replace(DONE, step=1),
        **{f"sync-{number}": replace(DONE, step=FAILED) for number in range(5)},
    }
    jobs = {f"shop/billing/{key}": job_from(record, is_held=False, now_ms=NOW_MS) for key, record in records.items()}
    found = explained(lease=LeaseFacts(spec=Spec(3_000, keys=True)), jobs=jobs, now_ms=NOW_MS)
    assert (found.reason, found.jobs) == ("Healthy", jobs)
    troubles = ("5 failed (sync-0, sync-1, sync-2 and 2 more)", "1 unfinished (lost)", "in the future (early)")
    names(found.message, "8 jobs", *troubles)
    assert found.command.endswith("why shop/billing/early")
