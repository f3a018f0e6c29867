"""The thread that runs jobs which can hang (``base/background/worker.py``)."""

import asyncio
import math
import sys
import threading
from collections.abc import Iterator
from functools import partial

import pytest

from leaderlease.base.background import worker as module
from leaderlease.base.background.worker import Worker, allowance_s
from support.threads import no_new_threads
from support.waiting import PATIENCE_S


@pytest.fixture
def hung() -> Iterator[tuple[Worker, threading.Event]]:
    """A worker whose running job blocks until the event is set."""
    worker, begun, go = Worker("test", 0), threading.Event(), threading.Event()
    worker.submit(lambda: (begun.set(), go.wait()))
    assert begun.wait(PATIENCE_S)
    yield worker, go
    go.set()
    assert worker.join(PATIENCE_S)


def test_new_job_replaces_a_queued_job_that_has_the_same_key(hung: tuple[Worker, threading.Event]) -> None:
    (worker, go), done = hung, []
    for text, key in (("a1", "a"), ("x", None), ("y", None), ("a2", "a")):
        worker.submit(partial(done.append, text), key)
    assert (worker.backlog, worker.join(0)) == (4, False)
    go.set()
    assert worker.join(PATIENCE_S)
    assert done == ["a2", "x", "y"]


@pytest.mark.parametrize(("repaid_at_s", "allowed_s"), [(-math.inf, 0.1), (10, 0.1), (11, 0.05), (12, 0), (99, 0)])
def test_wait_time_budget_is_replenished_within_two_seconds(repaid_at_s: float, allowed_s: float) -> None:
    assert allowance_s(repaid_at_s, 10) == pytest.approx(allowed_s)


def test_caller_stops_waiting_for_a_hung_worker_after_the_first_timeout(
    hung: tuple[Worker, threading.Event], monkeypatch: pytest.MonkeyPatch
) -> None:
    (worker, _), waits = hung, []
    join = worker.join
    with monkeypatch.context() as patch:
        patch.setattr(module, "BRIEF_S", 0.01)
        patch.setattr(module, "BRIEF_SHARE", 1e-9)
        patch.setattr(Worker, "_repaid_at_s", -math.inf)
        patch.setattr(worker, "join", lambda timeout_s: waits.append(timeout_s) or join(timeout_s))
        for _ in range(3):
            worker.wait_briefly()
        assert waits == [0.01]
        assert allowance_s(Worker._repaid_at_s, module.time.monotonic()) == pytest.approx(0, abs=1e-4)


async def test_waiting_for_the_worker_returns_whether_its_jobs_finished_in_time(
    hung: tuple[Worker, threading.Event],
) -> None:
    worker, go = hung
    assert not await worker.catch_up(0.01)
    asyncio.get_running_loop().call_soon(go.set)
    assert await worker.catch_up()


async def test_worker_passes_the_result_or_exception_of_a_job_to_the_caller(
    hung: tuple[Worker, threading.Event],
) -> None:
    worker, go = hung
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(worker.call(int), 0.01)
    assert worker.backlog == 1
    go.set()
    assert await worker.call(lambda: 7) == 7
    with pytest.raises(ZeroDivisionError):
        await worker.call(lambda: 1 / 0)


def test_failing_job_does_not_stop_later_jobs(capsys: pytest.CaptureFixture[str]) -> None:
    worker, done = Worker("test", 0), threading.Event()
    worker.submit(sys.exit)
    worker.submit(done.set)
    assert done.wait(PATIENCE_S)
    assert "SystemExit" in capsys.readouterr().err


def test_join_runs_a_job_that_got_no_thread() -> None:
    worker, ran = Worker("test", 0), threading.Event()
    with no_new_threads():
        worker.submit(ran.set)
    assert worker.join(PATIENCE_S)
    assert ran.is_set()
