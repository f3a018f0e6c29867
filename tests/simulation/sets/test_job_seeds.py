"""Scheduled jobs under cuts, restarts, compactions, changes of members, new eras, pauses and wrong clocks (J1, J2).

``SIM_FIRST`` sets the first new seed (default: random). To replay one seed with its log, add it to ``SEEDS``.
"""

import logging
from typing import Any

import pytest

from leaderlease import Lease
from leaderlease.client.core.job_decisions import Period
from leaderlease.client.jobs.job_call import JobCall
from leaderlease.node.engine.grants.declarations import Declarations
from leaderlease.node.engine.requests import job_records
from leaderlease.node.engine.requests.job_limits import PERIOD
from leaderlease.wire.session.job_records import JobRecord
from simulation.sets import jobs
from simulation.sets.jobs import run_seed
from simulation.sets.new_seeds import events_of_new_seeds
from support.checkers.history import Violation

SEEDS = (0, 1)
NEW_SEEDS = 100
FEW = 25
EVENTS = {
    *("run 1", "run 2", "run 3", "success", "failure", "interruption", "crash", "race answered"),
    *("skipped", "skipped for a later period", "call given up", "clock refused"),
    *("first read stored", "first read not stored"),
    *("pause before", "pause after", "late request", "start answered with another record"),
    *("node killed", "node cut off", "node frozen", "all nodes apart", "node upgraded"),
    *("compacted", "member added", "member replaced", "new era", "run in both eras"),
}


@pytest.mark.parametrize("seed", SEEDS)
def test_records_never_fall_and_jobs_start_only_as_they_allow(seed: int, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "simulation")
    run_seed(seed)


@pytest.mark.slow
@pytest.mark.timeout(3_600)
def test_new_seeds_of_jobs_violate_no_rule_and_reach_every_event(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.CRITICAL, "leaderlease")
    assert not EVENTS - events_of_new_seeds(run_seed, NEW_SEEDS)


@pytest.mark.slow
def test_seed_of_jobs_repeats_its_run() -> None:
    assert run_seed(0).seen == run_seed(0).seen


def write_any_generation(
    declarations: Declarations, *given: Any, write: Any = Declarations.write, **named: Any
) -> None:
    is_record = given[0].startswith(PERIOD)
    write(declarations, *(given[:3] if is_record else given), **named)


class EndlessPeriod(Period):
    def is_over(self, record: JobRecord) -> bool:
        return False

    def next_start(self, record: JobRecord) -> int | None:
        return 1 if super().is_over(record) else super().next_start(record)

    def is_own_start(self, answer: JobRecord, step: int) -> bool:
        return True


def ignore_at_most_once(period: Period, record: JobRecord, next_start: Any = Period.next_start) -> int | None:
    return next_start(Period(period.start_s, 3), record)


def repeat_first_start(period: Period, record: JobRecord, next_start: Any = Period.next_start) -> int | None:
    return next_start(period, record) and 1


async def record_nothing(*given: Any, **named: Any) -> None:
    pass


BROKEN: dict[str, tuple[Any, str, Any]] = {
    "chosen": (Declarations, "write", write_any_generation),
    "answer": (job_records, "is_final", lambda driver, reading: True),
    "final": (jobs, "Period", EndlessPeriod),
    "limit": (Period, "next_start", ignore_at_most_once),
    "lease": (Lease, "check", lambda lease: None),
    "unrecorded": (Period, "next_start", repeat_first_start),
    "progress": (JobCall, "finish", record_nothing),
}
"""For each check, a change of the product that it must notice."""


@pytest.mark.slow
@pytest.mark.timeout(3_600)
@pytest.mark.parametrize("check", BROKEN)
def test_check_of_jobs_fails_for_a_broken_product(check: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(*BROKEN[check])
    with pytest.raises(Violation, match=f"^{check}:"):
        list(map(run_seed, range(FEW)))
