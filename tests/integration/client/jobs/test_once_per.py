"""``once_per`` against a real node: which calls run, what each returns or raises, and what stays open."""

import asyncio
import contextlib
import contextvars
import ctypes
import gc
import importlib
import inspect
import itertools
import logging
import os
import signal
import socket
import subprocess
import sys
import threading
import time
import weakref
from concurrent.futures import Future, ThreadPoolExecutor
from datetime import timedelta
from functools import partial
from multiprocessing.pool import ThreadPool
from types import SimpleNamespace

import anyio
import pytest
from apscheduler.schedulers.background import BackgroundScheduler
from celery import Celery

from leaderlease import (
    ConfigError,
    JobFailed,
    LeaseLost,
    LeaseRefused,
    QuorumUnavailable,
    blocking,
    connect,
    current_run,
    once_per,
    testing,
)
from leaderlease.client.jobs import call_history, job_call
from leaderlease.client.queries import raise_record
from support.durations import LONG_LEASE
from support.processes import Quorum
from support.program import free_ports
from support.refusals import names, raises
from support.waiting import PATIENCE_S, until

NUMBERS = itertools.count()
HOUR_S = 3_600
TICK_S = 1_700_000_000 // HOUR_S * HOUR_S


@pytest.fixture(scope="module")
def admin(tmp_path_factory):
    with (
        Quorum(tmp_path_factory.mktemp("quorum"), 1, auto_declare=False) as quorum,
        blocking.connect(quorum.endpoints) as client,
    ):
        client.declare("shop/jobs", keys=True, duration=LONG_LEASE)
        yield client


@pytest.fixture(autouse=True)
def clock(admin, monkeypatch):
    """The callers' clock stands still, so that no test meets the end of a period by chance."""
    clock = SimpleNamespace(now_s=TICK_S)
    monkeypatch.setattr(job_call, "time", SimpleNamespace(time=lambda: clock.now_s))
    monkeypatch.setenv("LEADERLEASE_ENDPOINTS", admin.endpoint)
    return clock


@pytest.fixture
def name():
    return f"shop/jobs/report-{next(NUMBERS)}"


@pytest.fixture(params=["plain", "async"])
def job(request, name):
    """Return a function that makes a job of either kind. It calls what its caller passes, and is called alike."""

    def make(**options):
        decorate = once_per(options.pop("period", "1h"), options.pop("name", name), ignore=["work"], **options)
        if request.param == "plain":
            return decorate(lambda work: work())

        @decorate
        async def run(work):
            return work()

        return lambda work: asyncio.run(run(work))

    return make


def logged(caplog, level, count=1):
    def lines():
        return [one.getMessage() for one in caplog.records if (one.name, one.levelno) == ("leaderlease.lease", level)]

    until("the lines are logged", lambda: len(lines()) >= count)
    assert len(lines()) == count, lines()
    return lines()


def fail(error):
    def work():
        raise error

    return work


def never():
    pytest.fail("the job has run")


def own_threads():
    return {thread for thread in threading.enumerate() if thread.name == "leaderlease"}


def test_job_runs_once_in_each_period_and_leaves_nothing_open(job, admin, name, clock, caplog):
    before, call = own_threads(), job()
    first = call(current_run)
    clock.now_s += HOUR_S - 10
    assert call(never) is None
    clock.now_s += 7
    second = call(current_run)
    assert (first.period, second.period) == (TICK_S, TICK_S + HOUR_S)
    assert first.term < second.term
    assert admin.try_acquire(name, "next")
    until("the threads end", lambda: own_threads() <= before)
    assert not [one for one in caplog.records if one.levelno >= logging.WARNING]
    with raises(LeaseLost, name):
        first.check()


def test_only_the_first_call_of_a_process_tries_an_endpoint_that_does_not_answer(job, admin, clock):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        call = job(endpoints=[f"127.0.0.1:{silent.getsockname()[1]}", admin.endpoint])
        assert call(lambda: "first") == "first"
        silent.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            while True:
                silent.accept()[0].close()
        clock.now_s += HOUR_S
        with ThreadPoolExecutor(2) as pool:  # All threads share the memory.
            assert set(pool.map(call, [lambda: "second"] * 2)) == {"second", None}
        with pytest.raises(BlockingIOError):
            silent.accept()


def test_failure_reaches_its_caller_and_ends_the_period(job, name, caplog, monkeypatch):
    monkeypatch.setenv("POD_NAME", "web-7")
    call = job()
    with raises(ValueError, "no data"):
        call(fail(ValueError("no data")))
    with raises(JobFailed, name, "inside the job"):
        call(never)
    names(*logged(caplog, logging.WARNING), name, "failed", "web-7")


@pytest.mark.parametrize("error", [None, SystemExit(0)])
def test_waiting_call_lasts_as_long_as_the_job_and_takes_over_after_an_interruption(job, admin, name, error):
    call, began, may_end = job(), threading.Event(), threading.Event()

    def work():
        began.set()
        assert may_end.wait(PATIENCE_S)
        if error:
            raise error

    with ThreadPoolExecutor() as pool:
        first = pool.submit(call, work)
        assert began.wait(PATIENCE_S)
        second = pool.submit(call, current_run)
        until("the second call waits", lambda: admin.get(name).candidates)
        assert not second.done()
        may_end.set()
        assert first.exception() is error
        assert (second.result() is not None) == bool(error)


@pytest.mark.parametrize(("at_most_once", "starts"), [(False, 3), (True, 1)])
def test_interrupted_job_starts_three_times_or_once(job, caplog, at_most_once, starts):
    call = job(at_most_once=at_most_once)
    for _ in range(starts):
        with pytest.raises(SystemExit):
            call(sys.exit)
    assert call(never) is None
    names(logged(caplog, logging.WARNING, 2 * starts)[-1], "skipped")


@pytest.mark.parametrize("is_caught", [False, True])
def test_failed_check_is_logged_and_leaves_the_period_open(job, name, caplog, is_caught):
    def work():
        try:
            current_run().check(need="1h")
        except LeaseLost:
            if not is_caught:
                raise

    call = job()
    assert call(work) is None
    names(*logged(caplog, logging.WARNING), name, "3600")
    assert call(current_run)


def test_exception_keeps_the_lease_for_the_time_that_check_has_allowed(job, admin, name):
    def work():
        checked.append(time.monotonic())
        current_run().check(need=0.5)
        raise ValueError

    checked = []
    with pytest.raises(ValueError):
        job()(work)
    assert time.monotonic() >= checked[0] + 0.5
    assert admin.try_acquire(name, "next")


def test_request_to_step_down_does_not_interrupt_an_async_job(admin, name):
    @once_per("1h", name)
    async def run():
        await asyncio.to_thread(admin.step_down, name)
        await asyncio.to_thread(lambda: current_run().check())
        return "done"

    assert asyncio.run(run()) == "done"


@pytest.mark.parametrize("moment", ["waiting", "running"])
def test_cancelled_call_leaves_the_job_to_the_next_one(admin, name, moment):
    @once_per("1h", name, ignore=["event"])
    async def run(event):
        began.append(current_run().term)
        await event.wait()

    async def main():
        event = asyncio.Event()
        task = asyncio.create_task(run(event))
        await asyncio.to_thread(until, moment, lambda: began or (held and admin.get(name).candidates))
        task.cancel()
        await asyncio.wait({task})
        assert task.cancelled()
        if held:
            await asyncio.to_thread(held.release)
        event.set()
        await asyncio.wait_for(run(event), PATIENCE_S)

    began = []
    held = admin.acquire(name, "other") if moment == "waiting" else None
    asyncio.run(main())
    assert len(began) == (1 if held else 2)


def test_job_whose_event_loop_is_closed_gives_up_its_lease(admin, name):
    @once_per("1h", name)
    async def run():
        asyncio.get_running_loop().stop()
        await asyncio.Event().wait()

    loop = asyncio.new_event_loop()
    loop.set_exception_handler(lambda *_: None)
    loop.create_task(run())  # noqa: RUF006
    loop.run_forever()
    loop.close()
    gc.collect()
    assert admin.acquire(name, "next", timeout=PATIENCE_S)


def test_job_that_calls_itself_is_refused_instead_of_waiting(name):
    @once_per("1h", name)
    def run():
        run()

    with raises(ConfigError, name, "__wrapped__"):
        run()


def test_job_that_returns_unfinished_work_is_refused(name):
    with raises(ConfigError, name):
        once_per("1h", name)(lambda: asyncio.sleep(0))()


def test_job_that_returns_a_future_is_refused_and_has_failed(job):
    call = job()
    with raises(ConfigError, "Future", "finish the work"):
        call(Future)
    with pytest.raises(JobFailed):
        call(never)


def test_other_forms_of_a_future_are_refused_but_not_those_that_the_job_waited_for(name):
    run, done = once_per("1h", name + "-{case}", ignore=["work"])(lambda case, work: work()), Future()
    done.set_result(1)
    with ThreadPool(1) as pool:
        for case, work in enumerate([lambda: pool.apply_async(int), lambda: [done, Future()], lambda: {Future(): 1}]):
            with raises(ConfigError, "finish the work"):
                run(case, work)
    assert run("waited", lambda: [done]) == [done]


def test_job_may_return_a_row_that_can_be_awaited(job):
    class Model:
        def __await__(self):
            yield from ()
            return self

    class SavedQuery(Model): ...

    call = job()
    assert isinstance(call(SavedQuery), Model)
    assert call(never) is None


def test_job_that_returns_a_query_without_awaiting_it_is_refused(job):
    class Query:
        def __await__(self):
            never()

    class Delete(Query): ...

    with raises(ConfigError, "finish the work"):
        job()(Delete)


@pytest.mark.parametrize("steps", [lambda: (yield), lambda: iter(()), fail(RuntimeError("no running event loop"))])
def test_only_an_async_job_may_return_any_other_object_that_can_be_awaited(name, steps):
    class Handle:
        def __await__(self):
            return steps()

    @once_per("1h", name)
    async def run():
        return Handle()

    assert isinstance(asyncio.run(run()), Handle)
    with raises(ConfigError, "finish the work"):
        once_per("1h", f"{name}-plain")(lambda: Handle())()


@pytest.mark.parametrize("reaction", ["caught", "replaced", pytest.param("raised", marks=pytest.mark.slow)])
def test_j3_cancelled_job_is_taken_over_only_after_the_time_that_check_has_allowed(name, reaction):
    @once_per("1h", name, ignore=["on_start"])
    async def run(on_start):
        starts.append(time.monotonic())
        if len(starts) > 1:
            return "done"
        current_run().check(need=0.5)
        on_start()
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            if reaction == "replaced":
                raise OSError("the pool is closed") from None
            if reaction == "raised":
                raise
        return "cut short"

    async def main():
        began = asyncio.Event()
        first = asyncio.create_task(run(began.set))
        await began.wait()
        second = asyncio.create_task(run(never))
        first.cancel()
        return await asyncio.gather(first, second, return_exceptions=True)

    starts = []
    first, second = asyncio.run(main())
    assert (type(first), second) == ({"caught": str, "replaced": OSError}.get(reaction, asyncio.CancelledError), "done")
    assert starts[1] >= starts[0] + 0.5


async def cancel_itself():
    """Survive three cancellations, of which the last stays counted."""

    async def failing():
        await asyncio.sleep(0)
        raise OSError

    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(0):
            await asyncio.Event().wait()
    with contextlib.suppress(ExceptionGroup):
        async with asyncio.TaskGroup() as group:
            group.create_task(failing())
    with contextlib.suppress(asyncio.CancelledError):  # The timeout of an older library.
        asyncio.get_running_loop().call_soon(asyncio.current_task().cancel)
        await asyncio.Event().wait()
    return "done"


def test_job_whose_own_task_group_or_timeout_cancels_it_has_a_result(name):
    inner = once_per("1h", f"{name}-inner")(cancel_itself)

    @once_per("1h", name)
    async def outer():
        return await inner(), await cancel_itself()

    assert [asyncio.run(one()) for one in (outer, outer, inner)] == [("done", "done"), None, None]


@pytest.mark.parametrize("by", ["a method that was bound earlier", "Ctrl-C", "the timeout of an outer job"])
def test_j3_own_cancellations_of_a_job_do_not_hide_that_of_its_call(name, by):
    @once_per("1h", name, ignore=["cancel"])
    async def run(cancel):
        await cancel_itself()
        with contextlib.suppress(asyncio.CancelledError):
            if cancel():
                await asyncio.Event().wait()
        return "ran"

    @once_per("1h", f"{name}-outer")
    async def main():
        loop, outside, cancel = asyncio.get_running_loop(), contextvars.copy_context(), asyncio.current_task().cancel
        async with asyncio.timeout(None) as timeout:
            ways = {
                "a method that was bound earlier": lambda: loop.call_soon(cancel, context=contextvars.Context()),
                "Ctrl-C": lambda: signal.raise_signal(signal.SIGINT) or True,
                "the timeout of an outer job": lambda: outside.run(timeout.reschedule, 0) or True,
            }
            await run(ways[by])

    asyncio.run(main())
    assert asyncio.run(run(bool)) == "ran"


def test_j3_cancelled_job_has_no_result_if_the_cleanup_of_its_task_group_fails(name):
    """The group then repeats the cancellation."""

    async def child(cancel):
        cancel()
        try:
            await asyncio.Event().wait()
        finally:
            raise OSError

    @once_per("1h", name, ignore=["cancel"])
    async def run(cancel):
        async with asyncio.TaskGroup() as group:
            if cancel:
                group.create_task(child(cancel))
        return "ran"

    async def main():
        outside, task = contextvars.copy_context(), asyncio.current_task()
        await run(lambda: outside.run(task.cancel))

    with pytest.raises((ExceptionGroup, asyncio.CancelledError)):
        asyncio.run(main())
    assert asyncio.run(run(None)) == "ran"


def test_async_job_that_returns_before_a_cancellation_reaches_it_has_a_result(name):
    @once_per("1h", name, ignore=["work"])
    async def run(work):
        work()

    with pytest.raises(KeyboardInterrupt):
        asyncio.run(run(lambda: signal.raise_signal(signal.SIGINT)))
    asyncio.run(run(never))


def test_async_job_shares_the_task_and_the_context_of_its_caller(name):
    """A decorator above it may commit the session of the current task."""
    variable = contextvars.ContextVar("variable", default=None)

    @once_per("1h", name)
    async def run():
        variable.set(asyncio.current_task())

    async def main():
        task = asyncio.current_task()
        before = task.uncancel
        await run()
        assert variable.get() is task
        assert task.uncancel == before

    asyncio.run(main())


def test_shield_of_anyio_protects_an_async_job_from_the_scope_of_its_caller(name):
    @once_per("1h", name, ignore=["cancel"])
    async def run(cancel):
        with anyio.CancelScope(shield=True):
            cancel()
            await anyio.to_thread.run_sync(steps.append, "written")
            steps.append("committed")

    async def main():
        with anyio.CancelScope() as scope:
            await run(scope.cancel)

    steps = []
    asyncio.run(main())
    assert steps == ["written", "committed"]
    asyncio.run(run(never))


def test_async_job_outside_asyncio_is_refused(name):
    @once_per("1h", name)
    async def run(): ...

    with raises(ConfigError, name, "asyncio", "trio"):
        run().send(None)


def test_async_job_that_calls_itself_is_refused_instead_of_waiting(name):
    @once_per("1h", name)
    async def run():
        await run()

    with raises(ConfigError, name, "__wrapped__"):
        asyncio.run(run())


def test_job_that_keeps_the_gil_is_told_which_duration_to_declare(admin, caplog):
    admin.declare("shop/short", keys=True, duration="1s")
    once_per("1h", "shop/short/report")(lambda: ctypes.PyDLL(None).usleep(1_200_000))()
    names(caplog.text, "stalled", "leaderlease declare shop/short --keys --duration 30s")
    assert caplog.text.count("stalled") == 1


# --- arguments and retries ---


def test_each_value_of_a_field_has_its_own_run(admin, name, caplog, monkeypatch):
    @once_per("1h", name + "-{tenant}")
    def sync(tenant="a"):
        return current_run().term

    assert [sync(), sync("a"), sync(tenant="c d/é"), sync(7), sync(7)] == [1, None, 1, 1, None]
    assert admin.try_acquire(f"{name}-7", "next").term > 1
    assert not [one for one in caplog.records if one.levelno >= logging.WARNING]
    monkeypatch.setenv("LEASE_NAME", f"{name}-b")
    monkeypatch.setenv("LEASE_TERM", "9")
    assert [sync.__wrapped__(tenant) for tenant in ("a", "b", None)] == [0, 9, 0]


def test_ignored_argument_reaches_the_job_and_is_not_kept(name):
    class Request: ...

    sync, request = once_per("1h", name, ignore=["request"])(lambda request: id(request)), Request()
    assert [sync(request), sync(Request())] == [id(request), None]
    reference = weakref.ref(request)
    del request
    gc.collect()
    assert reference() is None


def test_argument_that_the_name_omits_is_refused_before_the_job_runs(name):
    with raises(ConfigError, name, "{model}", 'ignore=["model"]'):
        once_per("1h", name)(lambda model: None)
    sync = once_per("1h", name)(lambda ctx=None: "ran")
    with raises(ConfigError, name, 'ignore=["ctx"]'):
        sync({"tenant": "a"})
    assert sync() == "ran"


def test_task_of_celery_needs_no_field_only_in_its_own_function(name):
    def report(self): ...

    other = Celery(set_as_current=False).task(report, bind=True, lazy=False, shared=False)
    with raises(ConfigError, "{task}"):
        once_per("1h", name)(lambda task: never())(other)


def test_bound_task_of_celery_needs_no_ignore(name):
    @Celery(set_as_current=False).task(bind=True, autoretry_for=[OSError])
    @once_per("1h", name)
    def report(self):
        return self.request.id

    assert [report.apply(task_id=one).get() for one in ("first", "second")] == ["first", None]


def test_ambiguous_name_is_refused_only_when_other_values_give_it_in_the_period(name, clock, caplog):
    sync = once_per("1h", name + "-{region}-{tenant}")(lambda region, tenant: "ran")
    assert [sync("eu-west", "a"), sync("eu-west", "a"), sync("eu-west", "b")] == ["ran", None, "ran"]
    assert logged(caplog, logging.WARNING, 0) == []
    with raises(ConfigError, "'eu-west'", "'west-a'", "separate the fields"):
        sync("eu", "west-a")
    clock.now_s += HOUR_S
    assert sync("eu", "west-a") == "ran"


class Tenant:
    def __init__(self, name):
        self.name = name

    def sync(self):
        return self.name


def closure(tenant):
    return lambda: tenant


@pytest.mark.parametrize(
    "job_for",
    [
        closure,
        pytest.param(lambda tenant: closure(Tenant(tenant)), id="closure with an object"),
        pytest.param(lambda tenant: partial(str.lower, tenant), id="partial"),
        pytest.param(lambda tenant: Tenant(tenant).sync, id="method"),
    ],
)
def test_second_copy_of_a_job_is_refused_at_its_call(name, job_for):
    first, second = [once_per("1h", name)(job_for(tenant)) for tenant in "ab"]
    assert first() is not None
    with raises(ConfigError, name, "its own name"):
        second()
    assert first() is None


def test_of_concurrent_calls_of_copies_one_runs_and_all_others_raise(name):
    with ThreadPoolExecutor(4) as pool:
        calls = [pool.submit(once_per("1h", name)(closure(tenant))) for tenant in range(4)]
    assert sorted(type(one.exception()).__name__ for one in calls) == ["ConfigError"] * 3 + ["NoneType"]


def test_job_may_be_defined_again_for_each_tick_and_decorated_again_for_each_call(name, clock):
    for tenant in (Tenant("a"), Tenant("b")):
        clock.now_s += HOUR_S
        assert [once_per("1h", name)(tenant.sync)() for _ in range(2)] == [tenant.name, None]


def test_method_runs_for_each_object_or_once_for_all(name):
    class Shop(Tenant):
        @once_per("1h", name + "-{self.name}")
        def each(self):
            return self.name

        @once_per("1h", name, ignore=["self"])
        def one(self):
            return self.name

    assert [(shop.each(), shop.one()) for shop in map(Shop, "aba")] == [("a", "a"), ("b", None), (None, None)]


def test_job_of_a_reloaded_module_is_the_same_job(name, tmp_path, monkeypatch):
    text = f"from leaderlease import once_per\n@once_per('1h', {name!r})\ndef report(): return 'ran'\n"
    (tmp_path / "reloaded_jobs.py").write_text(text)
    monkeypatch.syspath_prepend(tmp_path)
    module = importlib.import_module("reloaded_jobs")
    try:
        assert module.report() == "ran"
        (tmp_path / "reloaded_jobs.py").write_text("# An edit moves the job.\n" + text)
        assert importlib.reload(module).report() is None
    finally:
        del sys.modules[module.__name__]


def test_second_function_with_the_same_fields_or_the_filled_name_is_refused(name):
    once_per("1h", f"{name}-all")(never)
    sync = once_per("1h", name + "-{tenant}")(lambda tenant: None)
    with raises(ConfigError, name, "has this name"):
        once_per("1h", name + "-{customer}")(lambda customer: None)
    with raises(ConfigError, f"{name}-all", "never"):
        sync("all")


def test_failure_concerns_only_its_period_and_the_process_that_has_raised(job, clock):
    call = job()
    with pytest.raises(OSError):
        call(fail(OSError()))
    with pytest.MonkeyPatch.context() as as_child:
        as_child.setattr(call_history, "os", SimpleNamespace(getpid=os.getppid))
        assert call(never) is None
    clock.now_s += HOUR_S
    assert call(current_run)
    assert call(never) is None


def test_quorum_of_a_test_knows_no_earlier_call_and_stages_filled_names(name):
    def new_job():
        return once_per("1h", name + "-{tenant}", ignore=["work"])(lambda tenant, work: work())

    with pytest.raises(OSError):
        new_job()("a", fail(OSError()))
    sync = new_job()
    with testing.Quorum() as quorum:
        with quorum.held_elsewhere(f"{name}-a"):
            assert sync("a", never) is None
        with pytest.raises(OSError):
            sync("a", fail(OSError()))
        with quorum.outage(), pytest.raises(JobFailed):
            sync("a", never)


PROGRAM = """
import os, signal, sys, threading, time
from concurrent.futures import ThreadPoolExecutor
import leaderlease

time.time = lambda: {tick}

@leaderlease.once_per("1h", sys.argv[1])
def job():
    if sys.argv[2] == "fork":
        if child := os.fork():
            os.waitpid(child, 0)
            leaderlease.current_run().check()
            print("the parent still holds it", flush=True)
            sys.exit()
        return
    submitted.wait()  # A signal inside `submit` could hide the pool's thread from Python's exit, which then hangs.
    print("began", flush=True)
    while True:
        time.sleep(0.01)
        if sys.argv[2] == "pool":
            with ThreadPoolExecutor(1) as pool:
                pool.submit(int)

submitted = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
if sys.argv[2] == "pool":
    ThreadPoolExecutor(1).submit(job)
    submitted.set()
    while True:
        time.sleep(0.01)
submitted.set()
job()
"""


@pytest.mark.parametrize("place", ["pool", "main", "fork"])
def test_job_that_an_exit_ends_is_taken_over(name, place):
    command = [sys.executable, "-W", "ignore", "-c", PROGRAM.format(tick=TICK_S), name, place]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as program:
        try:
            assert program.stdout.readline()
            if place != "fork":
                program.send_signal(signal.SIGTERM)
            assert program.wait(PATIENCE_S) == 0
        finally:
            program.kill()
    assert once_per("1h", name)(current_run)().term == 2


# --- without a quorum ---


def test_unreachable_quorum_gets_a_warning_and_then_raises(job, name, caplog):
    (port,) = free_ports(1)
    with raises(QuorumUnavailable, name, str(port)):
        job(period="1s", endpoints=f"127.0.0.1:{port}")(never)
    names(*logged(caplog, logging.WARNING), name, str(port))
    assert logged(caplog, logging.ERROR, 0) == []


@pytest.mark.parametrize("cause", ["Paused", pytest.param("NotDeclared", marks=pytest.mark.slow)])
def test_call_that_a_paused_or_withdrawn_lease_has_kept_from_running_raises(admin, cause):
    lease = f"shop/stopped-{next(NUMBERS)}"
    admin.declare(lease, duration=LONG_LEASE, mode="Paused")
    if cause == "NotDeclared":
        admin.withdraw(lease)
    with raises(LeaseRefused, lease) as caught:
        once_per("1s", lease)(never)()
    assert caught.value.cause == cause


def test_call_that_has_waited_in_vain_returns_none_only_if_its_own_period_runs(name, clock, caplog):
    @once_per("1s", name, ignore=["work"])
    def report(work):
        work()

    def call_meanwhile():
        with ThreadPoolExecutor(1) as pool:
            assert pool.submit(report, never).result() is None
            names(*logged(caplog, logging.WARNING), name, "gives up")
            clock.now_s += 1
            with raises(TimeoutError, name):
                pool.submit(report, never).result()
        ended.append(True)

    ended = []
    report(call_meanwhile)
    assert ended


@pytest.mark.slow
def test_call_that_loses_the_quorum_during_the_run_of_another_raises(name, tmp_path):
    """That run loses its lease too, and this call would have had to take over."""
    with Quorum(tmp_path, 1) as quorum, blocking.connect(quorum.endpoints) as client, ThreadPoolExecutor() as pool:
        client.declare("shop/jobs", keys=True, duration=LONG_LEASE)
        client.acquire(name, "other")
        asyncio.run(record_start(quorum.endpoints, name, TICK_S))
        waiting = pool.submit(once_per("8s", name, endpoints=quorum.endpoints)(never))
        until("the call waits", lambda: client.get(name).candidates)
        quorum.nodes[0].kill()
        assert isinstance(waiting.exception(), QuorumUnavailable)


async def record_start(endpoints, name, start_s):
    async with connect(endpoints) as client:
        await raise_record(client, name, start_s=start_s, step=1, timeout_s=PATIENCE_S)


def test_wrapped_runs_the_job_without_a_quorum(name, monkeypatch):
    monkeypatch.setenv("LEADERLEASE_ENDPOINTS", "not an endpoint")

    @once_per("1h", name, ignore=["day", "is_dry"])
    def plain(day: int, *, is_dry: bool = False):
        """Send it."""
        current_run().check(need="1h")
        return current_run()

    @once_per("1h", f"{name}-async")
    async def other():
        return current_run()

    assert list(inspect.signature(plain).parameters) == ["day", "is_dry"]
    assert (plain.__name__, plain.__doc__, inspect.iscoroutinefunction(other)) == ("plain", "Send it.", True)
    assert plain.__wrapped__(1).period % HOUR_S == plain.__wrapped__(1).term == 0
    monkeypatch.setenv("LEASE_NAME", name)
    monkeypatch.setenv("LEASE_TERM", "7")
    assert (plain.__wrapped__(1).term, asyncio.run(other.__wrapped__()).term) == (7, 0)


def test_wrapped_inside_a_job_has_the_run_of_that_job(job, name):
    inner = once_per("1h", f"{name}-inner")(current_run)
    assert job()(lambda: inner.__wrapped__() is current_run())


# --- bad input ---


@pytest.mark.parametrize("period", ["999ms", "29d", 0, -1, timedelta(days=29), "1w", None, float("nan")])
def test_period_out_of_range_is_refused_at_once(period):
    with raises(ConfigError, "period", "28d"):
        once_per(period, "shop/jobs/report")


@pytest.mark.parametrize(
    ("field", "options"),
    [
        ("lease", {"name": "report"}),
        ("at_most_once", {"at_most_once": "no"}),
        ("endpoint", {"endpoints": "a:b"}),
        ("ignore", {"ignore": "ctx"}),
    ],
)
def test_other_bad_arguments_are_refused_at_once(field, options):
    with raises(ConfigError, field):
        once_per(**{"period": "1h", "name": "shop/jobs/report", **options})


def test_second_function_with_the_name_is_refused(name):
    once_per("1h", name)(never)
    with raises(ConfigError, name, "never", "own_threads"):
        once_per("1h", name)(own_threads)


def test_function_that_the_scheduler_already_has_is_refused(name):
    scheduler = BackgroundScheduler()
    with raises(ConfigError, name, "below"):

        @once_per("1h", name)
        @scheduler.scheduled_job("cron", hour=4)
        def swapped(): ...


def test_task_of_celery_and_periodic_task_of_huey_are_refused(name):
    from huey import MemoryHuey, crontab

    huey = MemoryHuey()
    for task in (Celery().task(never), Celery().task(never, lazy=False), huey.periodic_task(crontab())(never)):
        with raises(ConfigError, name, "below"):
            once_per("1h", name)(task)
    once_per("1h", name)(huey.task()(own_threads))  # It is sent once in each period.


def test_first_import_works_during_the_exit():
    program = "import atexit; atexit.register(lambda: print(__import__('leaderlease.blocking').once_per.__name__))"
    assert subprocess.run([sys.executable, "-c", program], capture_output=True, text=True).stdout == "once_per\n"


def test_current_run_outside_a_job_is_refused():
    with raises(ConfigError, "once_per"):
        contextvars.Context().run(current_run)


@pytest.mark.parametrize(
    ("wrong", "cause"),
    [("shop/job/report", "NotDeclared"), ("shop/report", "NotDeclared"), ("shop/jobs", "SetMismatch")],
)
def test_name_that_no_declaration_provides_is_refused(wrong, cause):
    with raises(LeaseRefused, wrong) as caught:
        once_per("1h", wrong)(never)()
    assert caught.value.cause == cause


def test_error_about_an_undeclared_set_advises_a_duration_for_jobs():
    with raises(LeaseRefused, "leaderlease declare shop/nightly --keys --duration 30s"):
        once_per("1h", "shop/nightly/report")(never)()


def test_why_names_a_refused_caller(admin, monkeypatch):
    monkeypatch.setenv("POD_NAME", "web-7")
    admin.declare("shop/others", keys=True, duration=LONG_LEASE)
    with pytest.raises(LeaseRefused):
        once_per("1h", "shop/others")(never)()
    command = [sys.executable, "-m", "leaderlease", "why", "shop/others"]
    names(subprocess.run(command, capture_output=True, text=True).stdout, "web-7")


def test_permanent_lock_is_refused_before_it_is_taken(job, admin):
    name = f"shop/lock-{next(NUMBERS)}"
    admin.declare(name, duration="never")
    with raises(ConfigError, name, "permanent lock"):
        job(name=name)(never)
    assert admin.get(name) is None


def test_clock_far_ahead_is_refused_and_does_not_stop_the_job(job, name, clock):
    call = job()
    clock.now_s = time.time() + 2 * HOUR_S
    with raises(ConfigError, name, "clock"):
        call(never)
    clock.now_s = TICK_S
    assert call(current_run)
