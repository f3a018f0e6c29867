"""``Jobs``, which runs functions on a schedule, each tick in one of the processes that have the job."""

import asyncio
import math
import os
import re
import signal
import threading
import time
from collections.abc import Callable, Sequence
from datetime import datetime, tzinfo
from functools import partial
from typing import Any, Final, Self

from leaderlease.base.parsing.values import refuse
from leaderlease.client import arguments, callbacks, sdk
from leaderlease.client.arguments import Seconds
from leaderlease.client.blocking.client import Client as BlockingClient
from leaderlease.client.cancellations import this_task
from leaderlease.client.identity import default_identity
from leaderlease.client.jobs.execution import Work
from leaderlease.client.jobs.run import Run, as_current
from leaderlease.client.jobs.scheduler_thread import SchedulerThread, name_taken
from leaderlease.client.jobs.turns import parse_plan
from leaderlease.client.transport.endpoints import parse_endpoints
from leaderlease.errors import ConfigError

CONCURRENCY_MAX: Final = 1_000
STOP_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)

_FIELD: Final = re.compile(r"\{[^\W\d]\w*[.\[}]")
"""What is left of a name of ``once_per``, or of an f-string without its f."""


class Jobs:
    """Scheduled jobs. Every replica adds the same jobs, and one of them runs each tick.

    Start them with :meth:`run`, ``with``, ``async with`` or :meth:`start`. A plain function gets a thread while it
    runs. An async one runs in the event loop of ``async with``, or else in one extra thread. Errors of the quorum or
    the setup are logged, and the jobs keep trying.

    Args:
        concurrency: How many of these jobs run in this process at the same time.
        grace: How long a stop lets running jobs go on. Then their ``check`` raises, and async ones are cancelled.
        endpoints: The node addresses. See :func:`leaderlease.connect` for this, ``tls`` and ``token``.

    Raises:
        ConfigError: An argument is invalid. Nothing is opened or sent before the start.
    """

    def __init__(
        self,
        *,
        concurrency: int = 10,
        grace: Seconds = 20.0,
        endpoints: str | Sequence[str] | None = None,
        tls: sdk.Tls = None,
        token: sdk.Token = "",
    ) -> None:
        self._concurrency = arguments.integer(concurrency, "concurrency", least=1, most=CONCURRENCY_MAX)
        self._grace_s = arguments.seconds(grace, "grace")
        if self._grace_s < 0:
            refuse("grace", grace, "a time of 0 or more, such as 20s")
        if endpoints is not None:
            parse_endpoints(endpoints)
        self._new_client = partial(sdk.Client, endpoints, tls=tls, token=token)
        self._new_blocking_client = partial(BlockingClient, endpoints, tls=tls, token=token)
        self._works: dict[str, Work] = {}
        self._thread: SchedulerThread | None = None

    def every[F: Callable[[Run], object]](
        self,
        schedule: Seconds,
        name: str,
        *,
        timezone: str | tzinfo | None = None,
        timeout: Seconds | None = None,
        max_delay: Seconds | None = None,
        at_most_once: bool = False,
    ) -> Callable[[F], F]:
        """Like :meth:`add`, as a decorator. It returns the function unchanged."""

        def decorate(function: F) -> F:
            self.add(
                schedule,
                name,
                function,
                timezone=timezone,
                timeout=timeout,
                max_delay=max_delay,
                at_most_once=at_most_once,
            )
            return function

        return decorate

    def add(
        self,
        schedule: Seconds,
        name: str,
        function: Callable[[Run], object],
        *,
        timezone: str | tzinfo | None = None,
        timeout: Seconds | None = None,
        max_delay: Seconds | None = None,
        at_most_once: bool = False,
    ) -> None:
        """Add a job, also while the others run. A new job waits for its next tick.

        Args:
            schedule: A cron expression, such as ``"30 2 * * mon-fri"``. Or a length from ``"1s"`` to ``"28d"``, which
                counts from the Unix epoch.
            name: A key, such as ``./jobs/report``, or a lease. Each job needs its own.
            function: A plain or async function that takes the :class:`Run`. An exception is logged, and is the result
                of the tick.
            timezone: The zone of a cron expression, such as ``"Europe/Berlin"``. It is required, unless the expression
                restricts only the minute.
            timeout: After this time the run has failed, its ``check`` raises, and an async function is cancelled.
            max_delay: How long after its tick a run may still start. By default, until the next tick.
            at_most_once: If true, nobody takes over a run that has started. Otherwise it starts at most three times.

        Raises:
            ConfigError: An argument is invalid, or a job has this name already.
        """
        plan = parse_plan(schedule, timezone=timezone, max_delay=max_delay, at_most_once=at_most_once)
        written = arguments.written_name(name)
        if _FIELD.search(arguments.text(name, "lease name")):
            refuse("lease name", name, "a name without a field; add one job for each value, with the value in its name")
        callbacks.check_job(function)
        callbacks.check_takes_run(function)
        work = Work(plan, function, arguments.limit(timeout))
        if work.timeout_s <= 0:
            refuse("timeout", timeout, "a time above 0, such as 10m")
        if self._works.setdefault(written, work) is not work:
            raise name_taken(written)
        if thread := self._own_thread():
            try:
                thread.add(written, work)
            except ConfigError:
                del self._works[written]
                raise

    def remove(self, name: str) -> None:
        """Start a job no more in this process. A run that has begun goes on.

        Raises:
            ConfigError: No job has this name.
        """
        written, _ = self._find(name)
        del self._works[written]
        if thread := self._own_thread():
            thread.remove(written)

    def run(self) -> None:
        """Run the jobs until SIGTERM, SIGINT or :meth:`stop`. A second signal ends the grace.

        Raises:
            ConfigError: This is not the main thread, or as for :meth:`start`.
        """
        if threading.current_thread() is not threading.main_thread():
            raise ConfigError("run() handles signals, so it needs the main thread; elsewhere, call start() and stop()")
        thread = self._start(None)
        before = {kind: signal.signal(kind, lambda *_: thread.on_signal()) for kind in STOP_SIGNALS}

        def restore() -> None:
            while before:
                signal.signal(*before.popitem())

        os.register_at_fork(after_in_child=restore)  # Otherwise a job could not terminate its child processes.
        try:
            thread.wait()
        finally:
            restore()
            thread.stop()

    def start(self) -> None:
        """Run the jobs in the background, until :meth:`stop` or a normal exit. Call it after any fork.

        It does not wait for the quorum, and handles no signal. Jobs start only while the main thread lives.

        Raises:
            ConfigError: The jobs run already, another ``Jobs`` runs one of their names, ``tls`` or ``token`` is
                invalid, or the pod does not know the namespace for ``./``.
        """
        self._start(None)

    def stop(self) -> None:
        """Start no more jobs, and wait for the running ones for up to ``grace``. Other processes take over the rest.

        Called from a job, or from the event loop of ``async with``, it does not wait.
        """
        if thread := self._own_thread():
            thread.stop()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    async def __aenter__(self) -> Self:
        self._start(asyncio.get_running_loop())
        return self

    async def __aexit__(self, *_: object) -> None:
        self.stop()  # It begins at once, even if the wait is cancelled.
        await asyncio.to_thread(self.stop)

    def run_now(self, name: str, *, tick: datetime | None = None) -> Any:
        """Call the function of a job under its lease, in a test or by hand. Its record stays as it is.

        The jobs need not be started. The call returns or raises what the function does. Inside an event loop, await
        it if the function is async.

        Args:
            tick: The time for ``run.tick``. Without a zone, it is in that of the job. Defaults to the latest tick.

        Raises:
            TimeoutError: Another process holds the lease.
            LeaderLeaseError: No job has this name, the quorum does not grant the lease, or a check has failed.
        """
        written, work = self._find(name)
        schedule = work.plan.schedule
        if tick is None:
            period, _ = schedule.around(time.time())
        elif isinstance(given := tick, datetime):
            period = math.floor(given.replace(tzinfo=given.tzinfo or schedule.zone).timestamp())
        else:
            refuse("tick", tick, "a datetime")
        name = arguments.lease_name(written)
        if not callbacks.is_async(work.function):
            return self._call(name, work, period)
        call = self._call_async(name, work, period)
        return asyncio.run(call) if this_task() is None else call

    def _call(self, name: str, work: Work, period: int) -> object:
        with self._new_blocking_client() as client, client.acquire(name, default_identity(), timeout=0) as lease:
            run = Run(period, lease.term, lease, work.plan.schedule.zone)
            with as_current(run):
                return callbacks.finished_job(name, work.function(run))

    async def _call_async(self, name: str, work: Work, period: int) -> object:
        async with self._new_client() as client, await client.acquire(name, default_identity(), timeout=0) as lease:
            run = Run(period, lease.term, lease, work.plan.schedule.zone)
            with as_current(run):
                return callbacks.finished_job(name, await work.function(run), is_awaited=True)

    def _find(self, name: str) -> tuple[str, Work]:
        if (work := self._works.get(written := arguments.written_name(name))) is None:
            raise ConfigError(f"{written}: no job has this name; write it as for add()")
        return written, work

    def _own_thread(self) -> SchedulerThread | None:
        thread = self._thread
        return thread if thread is not None and thread.process == os.getpid() and not thread.has_ended else None

    def _start(self, loop: asyncio.AbstractEventLoop | None) -> SchedulerThread:
        if self._own_thread():
            raise ConfigError("these jobs run already in this process; start them once, or call stop() first")
        identity = default_identity()
        client = self._new_client(name=identity)
        self._thread = thread = SchedulerThread(
            client, identity, concurrency=self._concurrency, grace_s=self._grace_s, app_loop=loop
        )
        try:
            for name, work in self._works.copy().items():
                thread.add(name, work)
        except BaseException:
            thread.stop()
            raise
        return thread
