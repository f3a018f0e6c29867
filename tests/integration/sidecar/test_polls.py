"""The checks that can hang repeat in their own threads (``liveness.py``): of the port, the lock file and the hook."""

import asyncio
import contextlib
import fcntl
import os
import socket
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from leaderlease.base.background import worker
from leaderlease.base.background.worker import Worker
from leaderlease.conventions.sidecar import FILE_TERMINATING
from leaderlease.sidecar import beat, liveness, sock_diag
from support.program import free_ports
from support.waiting import PATIENCE_S, until_async

CHECKS = ("port", "lock", "hook")
POLLS = 20


class Spy:
    """Stands in for a function. It counts the calls, and can make them fail, or hang before they return."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self.function = function
        self.calls = 0
        self.threads: set[threading.Thread] = set()
        self.error: Exception | None = None
        self.is_hanging = False
        self.may_return = threading.Event()
        self.may_return.set()

    def __call__(self, *arguments: Any, **options: Any) -> Any:
        self.threads.add(threading.current_thread())
        self.calls += 1
        if self.error is not None:
            raise self.error
        result = self.function(*arguments, **options)
        if not self.may_return.is_set():
            self.is_hanging = True
            self.may_return.wait()
        return result

    async def hang(self) -> None:
        self.may_return.clear()
        await until_async(lambda: self.is_hanging)

    async def repeat(self) -> None:
        wanted = self.calls + POLLS
        await until_async(lambda: self.calls > wanted)


class Pod:
    """An application that listens and does not hold the lock file, and the three checks that watch it."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.folder = folder
        self.server = socket.create_server(("127.0.0.1", free_ports(1)[0]))
        self.beat = beat.Beat()
        self.lock = liveness.LockFile(folder / "app.lock", self.beat)
        self.handle = os.open(folder / "app.lock", os.O_RDONLY)
        self.hook = liveness.StopHook(folder, self.beat)
        self.spies = {"port": Spy(liveness._search), "lock": Spy(self.lock._try_lock), "hook": Spy(os.access)}
        self.reports: dict[str, list[bool]] = {check: [] for check in CHECKS}
        self.calls_at_report: dict[str, int] = {}
        self.free_without_lock = 0
        """How often the lock was reported as free while the application could have taken it."""
        self.tasks: dict[str, asyncio.Task[None]] = {}
        self.lookup = Spy(lambda _: False)
        """Finds nothing, as under gVisor, so that each check of the port searches the tables."""
        monkeypatch.setattr(liveness, "finds_listener", self.lookup)
        monkeypatch.setattr(liveness, "_search", self.spies["port"])
        monkeypatch.setattr(self.lock, "_try_lock", self.spies["lock"])
        monkeypatch.setattr(liveness, "os", SimpleNamespace(**vars(os) | {"access": self.spies["hook"]}))

    async def start(self) -> None:
        watches: dict[str, Coroutine[Any, Any, None]] = {
            "port": liveness.watch_port(self.server.getsockname()[1], partial(self._report, "port"), self.beat),
            "lock": self.lock.watch(self._report_lock),
            "hook": self._watch_hook(),
        }
        self.tasks = {check: asyncio.create_task(watch) for check, watch in watches.items()}
        for spy in self.spies.values():
            await spy.repeat()
        assert self.reports == {"port": [True], "lock": [False], "hook": []}
        for reports in self.reports.values():
            reports.clear()

    def _report(self, check: str, result: bool) -> None:
        self.calls_at_report[check] = self.spies[check].calls
        self.reports[check].append(result)

    async def _report_lock(self, is_held: bool) -> None:
        if not is_held:
            with (self.folder / "app.lock").open() as restarted, contextlib.suppress(BlockingIOError):
                fcntl.flock(restarted, fcntl.LOCK_SH | fcntl.LOCK_NB)
                self.free_without_lock += 1
        self._report("lock", is_held)

    async def _watch_hook(self) -> None:
        await self.hook.wait()
        self._report("hook", True)

    def change(self, check: str) -> bool:
        """Change what a check looks at, and return what the check must report."""
        if check == "port":
            self.server.close()
        elif check == "lock":
            fcntl.flock(self.handle, fcntl.LOCK_SH)
        else:
            (self.folder / FILE_TERMINATING).touch()
        return check != "port"

    async def reported(self, check: str) -> list[bool]:
        return await until_async(lambda: self.reports[check])

    async def stop(self) -> None:
        for task in self.tasks.values():
            task.cancel()
        async with asyncio.timeout(PATIENCE_S):
            await asyncio.gather(*self.tasks.values(), return_exceptions=True)

    async def until_threads_end(self) -> None:
        await until_async(lambda: not any(one.is_alive() for spy in self.spies.values() for one in spy.threads))


@pytest.fixture
async def pod(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Pod]:
    monkeypatch.setattr(liveness, "POLL_S", 0.001)
    monkeypatch.setattr(beat, "POLL_S", 0.001)
    monkeypatch.setattr(liveness, "is_in_memory", lambda _: False)  # The temporary folder may be on a tmpfs.
    monkeypatch.setattr(liveness, "Worker", lambda name, **_: Worker(name, linger_s=0.0))
    made = Pod(tmp_path, monkeypatch)
    try:
        await made.start()
        yield made
    finally:
        await made.stop()
        for spy in made.spies.values():
            spy.may_return.set()
        made.server.close()
        os.close(made.handle)
        await made.until_threads_end()
        os.close(made.lock._handle)


@pytest.fixture
def hung_unlink(monkeypatch: pytest.MonkeyPatch) -> Iterator[threading.Event]:
    """Makes each removal of a file wait for the event."""
    may_begin, unlink = threading.Event(), Path.unlink
    monkeypatch.setattr(Path, "unlink", lambda path: may_begin.wait() and unlink(path))
    yield may_begin
    may_begin.set()


async def test_checks_without_news_do_not_wake_the_event_loop(pod: Pod, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(worker, "call_on_loop", wakes := Spy(worker.call_on_loop))
    for spy in pod.spies.values():
        await spy.repeat()
    assert not wakes.threads & {thread for spy in pod.spies.values() for thread in spy.threads}
    assert not any(pod.reports.values())


@pytest.mark.parametrize("hung", CHECKS)
async def test_hung_check_stops_neither_the_event_loop_nor_the_other_checks(pod: Pod, hung: str) -> None:
    await pod.spies[hung].hang()
    for check in CHECKS:
        if check != hung:
            expected = pod.change(check)
            assert await pod.reported(check) == [expected]


@pytest.mark.parametrize("check", CHECKS)
async def test_change_is_reported_by_the_first_check_after_it(pod: Pod, check: str) -> None:
    spy = pod.spies[check]
    await spy.hang()
    calls = spy.calls
    expected = pod.change(check)
    spy.may_return.set()
    assert await pod.reported(check) == [expected]
    # It takes two searches to show that a port is closed.
    assert pod.calls_at_report[check] - calls <= (2 if check == "port" else 1)


async def test_application_that_crashes_just_after_its_lock_was_seen_is_reported(pod: Pod) -> None:
    spy = pod.spies["lock"]
    try_lock = spy.function

    def crash_after_check(*, keeps: bool) -> bool:
        spy.function = try_lock
        pod.change("lock")
        is_free: bool = try_lock(keeps=keeps)
        fcntl.flock(pod.handle, fcntl.LOCK_UN)
        return is_free

    spy.function = crash_after_check
    await spy.repeat()
    assert (pod.reports["lock"], pod.free_without_lock) == ([True, False], 0)


async def test_h23_lock_that_was_free_before_a_report_became_due_is_not_reported_as_free(pod: Pod) -> None:
    await pod.spies["lock"].hang()
    pod.change("lock")
    pod.lock.report_again()
    pod.spies["lock"].may_return.set()
    assert await pod.reported("lock") == [True]


async def test_h23_free_lock_is_reported_again_on_request_while_the_sidecar_holds_it(pod: Pod) -> None:
    pod.lock.report_again()
    await pod.spies["lock"].repeat()
    assert (pod.reports["lock"], pod.free_without_lock) == ([False], 0)


async def test_hook_can_be_read_at_sigterm_while_it_is_polled(pod: Pod) -> None:
    async with asyncio.timeout(PATIENCE_S):
        assert (await pod.hook.has_run(), await pod.hook.has_init_containers()) == (False, False)


async def test_h23_hook_of_the_previous_process_does_not_count_while_its_removal_hangs(
    tmp_path: Path, hung_unlink: threading.Event
) -> None:
    (tmp_path / FILE_TERMINATING).touch()
    hook = liveness.StopHook(tmp_path, beat.Beat())
    both = asyncio.gather(hook.reset(), hook.has_run())
    await until_async(lambda: hook._worker.backlog == 2)
    hung_unlink.set()
    assert await both == [None, False]


async def test_cancelled_checks_do_not_wait_for_a_hung_call_and_their_threads_end(pod: Pod) -> None:
    spy = pod.spies["lock"]
    await spy.hang()
    calls = spy.calls
    await pod.stop()
    spy.may_return.set()
    await pod.until_threads_end()
    assert spy.calls == calls


@pytest.mark.parametrize("check", CHECKS)
async def test_exception_in_the_thread_of_a_check_ends_its_task(pod: Pod, check: str) -> None:
    error = pod.spies[check].error = RuntimeError()
    await until_async(pod.tasks[check].done)
    assert pod.tasks[check].exception() is error


async def test_unreadable_socket_table_is_logged_once_for_each_outage(
    pod: Pod, caplog: pytest.LogCaptureFixture
) -> None:
    spy = pod.spies["port"]
    for outages in (1, 2):
        for error in (PermissionError(), None):
            spy.error = error
            await spy.repeat()
        assert [record.levelname for record in caplog.records].count("WARNING") == outages
    pod.change("port")
    assert await pod.reported("port") == [False]


async def test_lookup_that_misses_an_open_port_is_not_repeated(pod: Pod) -> None:
    assert (pod.lookup.calls, pod.reports["port"]) == (1, [])


async def test_lookup_replaces_the_tables_whenever_the_port_is_open(pod: Pod) -> None:
    pod.lookup.function = sock_diag.finds_listener
    for _ in range(2):
        pod.server.shutdown(socket.SHUT_RDWR)
        assert await pod.reported("port") == [False]
        pod.server.listen()
        await pod.lookup.repeat()
        searches = pod.spies["port"].calls
        await pod.lookup.repeat()
        assert (pod.spies["port"].calls, pod.reports["port"]) == (searches, [False, True])
        pod.reports["port"].clear()
