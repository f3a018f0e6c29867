"""``Jobs`` against a real node: its threads, its signals, ``run_now``, and bad input."""

import asyncio
import contextvars
import itertools
import logging
import os
import queue
import signal
import sys
import threading
import time
from datetime import UTC, datetime
from functools import partial
from zoneinfo import ZoneInfo

import pytest

from leaderlease import ConfigError, Jobs, LeaseLost, blocking, current_run
from leaderlease.client.jobs import execution
from leaderlease.client.queries import read_record
from leaderlease.client.sdk import connect
from leaderlease.wire.session.job_records import FAILED, SUCCEEDED
from support.durations import LONG_LEASE
from support.processes import Quorum
from support.program import Program
from support.refusals import names, raises
from support.tables import first_in_ci
from support.waiting import PATIENCE_S, until

NUMBERS = itertools.count()
BERLIN = ZoneInfo("Europe/Berlin")


@pytest.fixture(scope="module")
def admin(tmp_path_factory):
    with (
        Quorum(tmp_path_factory.mktemp("quorum"), 1, auto_declare=False) as quorum,
        blocking.connect(quorum.endpoints) as client,
    ):
        client.declare("shop/jobs", keys=True, duration=LONG_LEASE)
        yield client


@pytest.fixture(autouse=True)
def endpoints(admin, monkeypatch):
    monkeypatch.setenv("LEADERLEASE_ENDPOINTS", admin.endpoint)


@pytest.fixture
def name():
    return f"shop/jobs/report-{next(NUMBERS)}"


def step_of(name):
    async def read():
        async with connect() as client:
            return (await read_record(client, name)).step

    return asyncio.run(read())


def own_threads():
    return {one for one in threading.enumerate() if one.name == "leaderlease" or "shop/" in one.name}


def nothing(run): ...


def test_plain_and_async_jobs_run_outside_the_clients_thread_and_leave_nothing_open(name):
    before, jobs, seen = own_threads(), Jobs(), {}

    @jobs.every("1s", name)
    def plain(run):
        seen["plain"] = (run, current_run(), time.time(), threading.current_thread())

    async def awaited(run):
        seen["async"] = (run, current_run(), time.time(), threading.current_thread())

    with jobs:
        (own,) = own_threads() - before
        jobs.add("1s", f"{name}-async", awaited)
        until("both jobs run", lambda: len(seen) == 2)
    for run, current, began_s, thread in seen.values():
        assert (run.tick, current) == (datetime.fromtimestamp(run.period, UTC), run)
        assert run.period <= began_s
        assert thread not in (own, threading.current_thread())
    assert step_of(name) == SUCCEEDED
    until("the threads end", lambda: own_threads() <= before)


def test_async_with_runs_async_jobs_in_its_loop_and_waits_for_them(name):
    async def main():
        jobs, began, loops = Jobs(), asyncio.Event(), []

        @jobs.every("1s", name)
        async def report(run):
            began.set()
            await may_end.wait()
            loops.append(asyncio.get_running_loop())

        async with jobs:
            await began.wait()
            asyncio.get_running_loop().call_later(0.2, may_end.set)
        assert loops == [asyncio.get_running_loop()]

    may_end = asyncio.Event()
    asyncio.run(main())
    assert step_of(name) == SUCCEEDED


def test_stop_from_a_callback_of_the_loop_does_not_block_the_job(name):
    async def main():
        jobs, stopped = Jobs(grace="1h"), asyncio.Event()

        @jobs.every("1s", name)
        async def report(run):
            asyncio.get_running_loop().call_soon(lambda: (jobs.stop(), stopped.set()), context=contextvars.Context())
            await stopped.wait()

        async with jobs:
            await stopped.wait()

    asyncio.run(main())
    assert step_of(name) == SUCCEEDED


async def exit_in_a_child_task():
    async def child():
        sys.exit()

    await asyncio.gather(child())


async def stop_the_loop():
    asyncio.get_running_loop().stop()


@pytest.mark.parametrize("work", first_in_ci([exit_in_a_child_task, stop_the_loop]))
def test_async_job_cannot_end_the_loop_of_the_others(name, work):
    jobs, ran = Jobs(), queue.Queue()

    async def first(run):
        jobs.remove(name)
        ran.put("first")
        await work()

    async def second(run):
        ran.put("second")

    jobs.add("1s", name, first)
    with jobs:
        assert ran.get(timeout=PATIENCE_S) == "first"
        jobs.add("1s", f"{name}-second", second)
        assert ran.get(timeout=PATIENCE_S) == "second"


def test_async_job_takes_no_lease_after_its_loop_is_closed(admin, name, caplog):
    async def report(run): ...

    jobs = Jobs()
    asyncio.run(jobs.__aenter__())
    jobs.add("1s", name, report)
    until("the error is logged", lambda: "is closed" in caplog.text)
    jobs.stop()
    assert admin.get(name) is None


def test_no_job_starts_after_the_main_thread_has_ended(admin, name, tmp_path):
    source = (
        "import leaderlease, sys, threading\n"
        "jobs = leaderlease.Jobs()\n"
        "jobs.start()\n"
        "def serve(): threading.main_thread().join(); jobs.add('1s', sys.argv[1], print); threading.Event().wait()\n"
        "threading.Thread(target=serve).start()"
    )
    program = Program("application", tmp_path / "log")
    program.launch([sys.executable, "-c", source, name], dict(os.environ))
    try:
        until("the error is logged", lambda: "run()" in program.output)
    finally:
        program.kill()
    assert admin.get(name) is None


def test_job_can_stop_its_jobs_which_can_then_start_again(name):
    jobs, periods = Jobs(), []
    jobs.add("1s", name, lambda run: (periods.append(run.period), jobs.stop()))
    for _ in range(2):
        jobs.run()
        assert step_of(name) == SUCCEEDED
    assert len(set(periods)) == len(periods) == 2


def test_j3_check_of_a_plain_job_raises_after_the_grace_and_the_lease_is_released(admin, name):
    jobs, began = Jobs(grace=0), threading.Event()

    @jobs.every("1s", name)
    def report(run):
        began.set()
        with pytest.raises(LeaseLost):
            until("the check raises", run.check)

    with jobs:
        assert began.wait(PATIENCE_S)
    assert step_of(name) == 1
    assert admin.try_acquire(name, "next")


def test_j3_plain_job_that_ignores_a_stop_keeps_its_lease_until_the_expiry(admin, name, monkeypatch):
    monkeypatch.setattr(execution, "OBEY_S", 0.1)
    jobs, began, may_end = Jobs(grace=0), threading.Event(), threading.Event()
    jobs.add("1s", name, lambda run: (began.set(), may_end.wait(PATIENCE_S)))
    with jobs:
        assert began.wait(PATIENCE_S)
    assert not admin.try_acquire(name, "next")
    may_end.set()


def test_j3_success_of_a_plain_job_that_has_outlasted_its_lease_is_recorded(admin, monkeypatch, caplog):
    monkeypatch.setattr(execution, "OBEY_S", 0.1)
    admin.declare(name := "shop/outlasting", duration="1s")
    jobs, runs, may_end = Jobs(), queue.Queue(), threading.Event()
    jobs.add("1s", name, lambda run: (runs.put(run), may_end.wait(PATIENCE_S)))
    with jobs:
        runs.get(timeout=PATIENCE_S)
        jobs.remove(name)
        admin.release(name, nonce=admin.get(name).holder.nonce)
        until("the function is reported", lambda: "has not returned" in caplog.text)
        may_end.set()
        until("its success is recorded", lambda: step_of(name) == SUCCEEDED)


def test_job_that_returns_unfinished_work_has_failed(name, caplog):
    jobs = Jobs()
    jobs.add("1s", name, lambda run: asyncio.sleep(0))
    with jobs:
        until("the failure is logged", lambda: [one for one in caplog.records if one.levelno == logging.ERROR])
    assert step_of(name) == FAILED


PROGRAM = """
import multiprocessing, sys, time
import leaderlease

jobs = leaderlease.Jobs(grace="1h")

@jobs.every("1s", sys.argv[1])
def report(run):
    child = multiprocessing.get_context("fork").Process(target=lambda: (ready.set(), time.sleep(600)))
    child.start()
    ready.wait()
    child.terminate()
    child.join()
    print("began", flush=True)
    while True:
        run.check()
        time.sleep(0.01)

ready = multiprocessing.get_context("fork").Event()
jobs.run()
"""


def test_second_signal_ends_the_grace_and_a_forked_child_obeys_the_first(admin, name, tmp_path):
    program = Program("application", tmp_path / "log")
    program.launch([sys.executable, "-W", "ignore", "-c", PROGRAM, name], dict(os.environ))
    try:
        until("the job runs", lambda: "began" in program.output)
        program.signal(signal.SIGTERM)
        until("the grace begins", lambda: "3600 s" in program.output)
        program.signal(signal.SIGINT)
        assert program.exit_code() == 0
    finally:
        program.kill()
    assert step_of(name) == 1
    assert admin.try_acquire(name, "next")


# --- run_now ---


@pytest.fixture(params=["plain", "async", "awaited"])
def run_now(request, name):
    """Return a function that runs a nightly job of either kind, which returns what ``work`` does."""

    def call(work, **options):
        async def awaited(run):
            return work(run)

        jobs = Jobs()
        jobs.add("30 2 * * *", name, work if request.param == "plain" else awaited, timezone="Europe/Berlin")

        async def main():
            return await jobs.run_now(name, **options)

        return asyncio.run(main()) if request.param == "awaited" else jobs.run_now(name, **options)

    return call


def test_run_now_calls_the_function_under_its_lease_and_records_nothing(run_now, admin, name):
    run, holder = run_now(lambda run: (current_run(), admin.get(name).holder))
    assert holder is not None
    assert (run.tick.tzinfo, run.tick.hour in (2, 3), 0 <= time.time() - run.period < 90_000) == (BERLIN, True, True)
    assert run_now(lambda run: run.tick, tick=datetime.fromisoformat("2031-07-01 02:30")) == datetime(
        2031, 7, 1, 0, 30, tzinfo=UTC
    )
    with raises(ZeroDivisionError):
        run_now(lambda run: 1 / 0)
    assert step_of(name) == 0


def test_run_now_names_another_holder_instead_of_running_beside_it(run_now, admin, name):
    with admin.acquire(name, "web-7"), raises(TimeoutError, "web-7"):
        run_now(lambda run: pytest.fail("the job has run"))


def test_run_now_refuses_a_tick_that_is_no_datetime(run_now):
    with raises(ConfigError, "tick", "datetime"):
        run_now(nothing, tick="2031-07-01")


# --- bad input ---


def generator(run):
    yield


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"schedule": "61 * * * *"}, ["schedule", "61"]),
        ({"schedule": "29d"}, ["schedule", "28d"]),
        ({"timezone": None}, ["timezone"]),
        ({"timezone": "Europe/Berlim"}, ["timezone", "Berlim"]),
        ({"name": "report"}, ["name", "report"]),
        ({"name": "./jobs/sync-{tenant}"}, ["name", "{tenant}", "field"]),
        ({"function": lambda: None}, ["function", "run"]),
        ({"function": lambda run, tenant: None}, ["function", "run"]),
        ({"function": partial(nothing, "tenant")}, ["function", "run"]),
        ({"function": generator}, ["function", "yield"]),
        ({"function": None}, ["function"]),
        ({"timeout": 0}, ["timeout", "above 0"]),
        ({"timeout": "soon"}, ["timeout", "soon"]),
        ({"max_delay": "500ms"}, ["max_delay", "1s"]),
        ({"at_most_once": "no"}, ["at_most_once"]),
    ],
)
def test_bad_job_is_refused_when_it_is_added(changes, words):
    job = {"schedule": "30 2 * * *", "name": "./jobs/report", "function": nothing, "timezone": "UTC"}
    jobs = Jobs()
    with raises(ConfigError, *words):
        jobs.add(**job | changes)
    jobs.add(**job)


@pytest.mark.parametrize("options", [{"concurrency": 0}, {"grace": -1}, {"grace": "long"}, {"endpoints": "a:b"}])
def test_bad_option_is_refused_at_once(options):
    with raises(ConfigError, next(iter(options)).removesuffix("s")):
        Jobs(**options)


def test_name_is_used_once_in_a_process(name, monkeypatch):
    monkeypatch.setenv("LEADERLEASE_NAMESPACE", "shop")
    first, second = Jobs(), Jobs()
    for jobs in (first, second):
        jobs.add("28d", name, nothing)
    with raises(ConfigError, name, "already"):
        first.add("1h", name, nothing)
    with first:
        with raises(ConfigError, name, "already"):
            first.add("1h", name.replace("shop", "."), nothing)
        with raises(ConfigError, name, "already"):
            second.start()
        first.remove(name)
        with second, raises(ConfigError, name, "no job"):
            first.remove(name)


def test_second_start_and_run_outside_the_main_thread_are_refused():
    jobs, errors = Jobs(), []
    with jobs, raises(ConfigError, "already"):
        jobs.start()

    def run():
        with pytest.raises(ConfigError) as caught:
            jobs.run()
        errors.append(str(caught.value))

    (thread := threading.Thread(target=run)).start()
    thread.join()
    names(*errors, "main thread", "start()")
