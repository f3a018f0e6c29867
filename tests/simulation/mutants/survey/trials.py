"""A pytest plugin that collects the tests once and then runs them against many mutants.

An initial run records the lines that each test covers. For each mutant, a forked process then runs the tests that cover
the mutated statement until one fails. Infinite loops are detected by CPU time, so a busy machine cannot cause a mutant
to be counted as killed.
"""

import gc
import mmap
import os
import pickle
import resource
import signal
import sys
import threading
import time
import traceback
from collections import defaultdict
from collections.abc import Callable
from functools import partial
from types import FrameType
from typing import Any

import pytest

from simulation.mutants.survey.changes import SOURCE, Variant

FAILED, ENDLESS, SURVIVED, UNDECIDED = "failed", "endless", "survived", "undecided"
EXIT_FAILED = 10
VERDICTS = {0: SURVIVED, EXIT_FAILED: FAILED, -signal.SIGPROF: ENDLESS}
CPU_MIN_S = 1.0
CPU_FACTOR = 10
"""A test is endless after ``CPU_MIN_S`` plus this multiple of its usual CPU time."""
WALL_MAX_S = 300
"""A test that waits for so long leaves its change undecided."""
MEMORY_MAX_BYTES = 2 << 30


def _fork(work: Callable[[], None]) -> int:
    sys.stdout.flush()
    if pid := os.fork():
        return pid
    try:
        work()
        os._exit(0)
    except BaseException:
        traceback.print_exc()
    os._exit(1)


def _runs_in_real_time(item: pytest.Item) -> bool:
    return item.get_closest_marker("asyncio") is not None and "virtual_time" not in getattr(item, "fixturenames", ())


class Trials:
    """A pytest plugin that tests each mutant and passes the result to ``on_verdict``.

    No mutant is started after the deadline ``until``, which is a ``time.monotonic`` value.
    """

    def __init__(
        self, variants: list[Variant], workers: int, until: float, on_verdict: Callable[[Variant, str], None]
    ) -> None:
        self._variants = variants
        self._workers = workers
        self._until = until
        self._on_verdict = on_verdict
        self._is_changed = False
        self._items: list[pytest.Item] = []
        self._cpu_s: list[float] = []
        self._reached: dict[tuple[str, int], list[int]] = defaultdict(list)
        self._running: dict[int, tuple[Variant, mmap.mmap]] = {}
        self._failed_at: dict[int, float] = {}
        self._caches: set[Any] = set()

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_makereport(self, item: pytest.Item, call: pytest.CallInfo[None]) -> None:
        """Exit at the first test failure, because building a failure report would take longer than the tests."""
        if call.excinfo is not None:
            if not self._is_changed:
                print(f"{item.nodeid}: {call.excinfo.exconly()}", flush=True)
            os._exit(EXIT_FAILED)

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed:
            raise session.Failed("some tests could not be collected")
        self._items = [item for item in session.items if not _runs_in_real_time(item)]
        self._caches = {target for variant in self._variants if hasattr(target := variant.target(), "cache_clear")}
        gc.freeze()
        reader, writer = os.pipe()
        pid = _fork(partial(self._trace, writer))
        os.close(writer)
        with os.fdopen(reader, "rb") as pipe:
            traced = pipe.read()
        if os.waitpid(pid, 0)[1]:
            raise session.Failed("the tests fail without any change")
        self._cpu_s, self._reached = pickle.loads(traced)
        for variant in self._variants:
            if time.monotonic() >= self._until:
                break
            last_test = mmap.mmap(-1, 4)
            self._running[_fork(partial(self._try, variant, last_test))] = (variant, last_test)
            if len(self._running) >= self._workers:
                self._collect()
        while self._running:
            self._collect()
        return True

    def _collect(self) -> None:
        pid, status = os.wait()
        variant, last_test = self._running.pop(pid)
        verdict = VERDICTS.get(os.waitstatus_to_exitcode(status), UNDECIDED)
        if verdict == FAILED:
            self._failed_at[int.from_bytes(last_test[:])] = time.monotonic()
        self._on_verdict(variant, verdict)

    def _trace(self, writer: int) -> None:
        modules = {str(SOURCE / f"{module}.py"): module for module in {variant.module for variant in self._variants}}
        lines: set[tuple[str, int]] = set()

        def on_line(frame: FrameType, event: str, argument: object) -> Any:
            if (module := modules.get(frame.f_code.co_filename)) is None:
                return None
            lines.add((module, frame.f_lineno))
            return on_line

        threading.settrace(on_line)
        for test in range(len(self._items)):
            began = time.process_time()
            sys.settrace(on_line)
            self._run(test)
            sys.settrace(None)
            self._cpu_s.append(time.process_time() - began)
            while lines:
                self._reached[lines.pop()].append(test)
        with os.fdopen(writer, "wb") as pipe:
            pickle.dump((self._cpu_s, self._reached), pipe)

    def _try(self, variant: Variant, last_test: mmap.mmap) -> None:
        resource.setrlimit(resource.RLIMIT_AS, (MEMORY_MAX_BYTES, MEMORY_MAX_BYTES))
        variant.apply()
        self._is_changed = True
        # Mutated code in a worker thread prints tracebacks, which would bury the report.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stderr.fileno())
        tests = {test for line in variant.lines for test in self._reached[variant.module, line]}
        # A test that noticed one change often notices the next.
        for test in sorted(tests, key=lambda test: (-self._failed_at.get(test, 0), self._cpu_s[test])):
            last_test[:] = test.to_bytes(4)
            signal.setitimer(signal.ITIMER_PROF, CPU_MIN_S + CPU_FACTOR * self._cpu_s[test])
            self._run(test)

    def _run(self, test: int) -> None:
        item = self._items[test]
        # A result from an earlier test would hide that this one depends on the function.
        for cached in self._caches:
            cached.cache_clear()
        signal.alarm(WALL_MAX_S)
        pytest_runner = item.config.pluginmanager.getplugin("runner")
        pytest_runner.runtestprotocol(item, log=False)
