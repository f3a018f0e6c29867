"""The part of an ``Elector`` that competes: the campaigns of one process, and the calls that delay its releases.

The campaigns run in the client's thread, and the calls in any other. They share no lock, because a signal handler or a
fork could leave it held. Instead, a call first registers and then looks at the lease, and a handover first ends the
lease for new calls and then looks for registered ones. So at least one of them sees the other (H23).
"""

import asyncio
import atexit
import contextlib
import copy
import logging
import os
import threading
import time
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from leaderlease.base.background.prefork import ForkWait
from leaderlease.base.background.threads import call_on_loop
from leaderlease.base.log_fields import about
from leaderlease.client.backoff import LOST_PAUSE_S
from leaderlease.client.blocking.bridge import Bridge
from leaderlease.client.blocking.call import Call
from leaderlease.client.blocking.client import Client
from leaderlease.client.blocking.lease import Lease, Mirror
from leaderlease.client.election import Retries, campaign, is_temporary
from leaderlease.client.interruption import Interruption
from leaderlease.client.lease import Grant
from leaderlease.client.lease import Lease as AsyncLease
from leaderlease.client.queries import Duration
from leaderlease.errors import ConfigError, LeaderLeaseError, LeaseRefused
from leaderlease.wire.spec import PERMANENT

FIRST_ANSWER_S: Final = 10.0
"""How long after ``start`` a call waits to learn whether this process leads."""
LOOP_CHECK_S: Final = 1.0
"""How soon a handover notices that the event loop of a running call has stopped for good."""
OWN_RELEASE_S: Final = 0.5
"""How long a handler of ``atexit`` waits for its own release. The next handler may end the process at once."""
POLL_S: Final = 0.005
"""How often a short wait in the application's thread looks at its condition."""

logger = logging.getLogger("leaderlease.lease")


@dataclass(frozen=True, eq=False, slots=True)
class _Job:
    """A running call, with the event loop that it needs if it is async."""

    name: str
    thread: int
    loop: asyncio.AbstractEventLoop | None


@dataclass(slots=True)
class _Exit:
    """What the candidates share at the exit, so that their waits overlap. A forked child inherits it.

    Attributes:
        pending: The candidates whose handlers of ``atexit`` have yet to end, in the order of their starts.
        releasing: The candidates whose jobs have ended during the exit.
    """

    has_begun: bool = False
    pending: dict[ElectorCampaign, None] = field(default_factory=dict)
    releasing: list[ElectorCampaign] = field(default_factory=list)


_exit: Final = _Exit()


def _own_candidates() -> list[ElectorCampaign]:
    return [one for one in _exit.pending.copy() if one.process == os.getpid()]


def running_candidates() -> list[ElectorCampaign]:
    """Return the candidates of this process that still compete."""
    return [one for one in _own_candidates() if not one.is_closing]


def _poll(is_over: Callable[[], bool], limit_s: float) -> None:
    until_s = time.monotonic() + limit_s
    while not is_over() and time.monotonic() < until_s:
        time.sleep(POLL_S)


class ElectorCampaign:
    """Competes from its creation until ``close``.

    Attributes:
        restart: Starts the same ``Elector`` again. None if it has its own endpoints, or the application has closed it.
        has_ended: Whether the last release is over, and the client has disconnected.
    """

    def __init__(
        self,
        client: Client,
        *,
        name: str,
        identity: str,
        duration: Duration,
        restart: Callable[[], None] | None,
    ) -> None:
        self._bridge = bridge = Bridge.of(client)
        self.name = name
        self.identity = identity
        self._duration = duration
        self.restart = restart
        self.endpoints = ",".join(map(str, bridge.campaigner.requester.endpoints))
        self.process = os.getpid()
        self._mirror: Mirror | None = None
        self.is_closing = self.has_ended = self._is_exiting = self._is_leading = False
        self._refusal: LeaseRefused | ConfigError | None = None
        self._jobs: set[_Job] = set()
        self._caller: ContextVar[_Job | None] = ContextVar(name, default=None)
        self._changed, self._closed, self._answered = asyncio.Event(), asyncio.Event(), asyncio.Event()
        self._answer_waiters: set[Callable[[], None]] = set()
        bridge.on_released = self._wake
        self._loop = bridge.start_loop()
        self._fork_wait = ForkWait(self._loop)
        self._first_answer = Call(self._loop, self._await_answer())
        self._running = Call(self._loop, self._run())
        _exit.pending[self] = None
        atexit.register(self._close_at_exit)

    # --- in the application's threads ------------------------------------------------------------------------

    @property
    def lease(self) -> Lease | None:
        """The lease of the latest term. It never changes while a call runs."""
        return None if (mirror := self._mirror) is None else mirror.lease

    @property
    def is_leader(self) -> bool:
        """Whether a new call would run."""
        mirror = self._mirror
        if mirror is None or not self._is_leading or self.is_closing:
            return False
        return mirror.lease.remaining() > 0 and not mirror.grant.lease.ending.is_set()

    @property
    def can_win(self) -> bool:
        """Whether a free lease would go to this candidate: it is admitted, and no call of a former term still runs."""
        return self._refusal is None and not self._jobs and not self.is_closing

    def catch_up(self) -> None:
        """End a wait for uWSGI's fork, and give the first answer the time that this wait has taken from it."""
        _poll(self._answered.is_set, min(self._fork_wait.end(), FIRST_ANSWER_S))

    def wait_for_answer(self) -> None:
        """Wait until it is known whether this process leads, or ``FIRST_ANSWER_S`` has passed since the start."""
        if not self._answered.is_set():
            self._fork_wait.end()
            self._first_answer.wait()

    async def await_answer(self) -> None:
        """Like ``wait_for_answer``, in any event loop."""
        answered = asyncio.Event()
        wake = partial(call_on_loop, asyncio.get_running_loop(), answered.set)
        self._answer_waiters.add(wake)
        try:
            if not self._answered.is_set():
                self._fork_wait.end()
                await answered.wait()
        finally:
            self._answer_waiters.remove(wake)

    @contextlib.contextmanager
    def admit(self, name: str, loop: asyncio.AbstractEventLoop | None) -> Iterator[bool]:
        """Yield whether a call may run. If so, the lease is not released before the block ends."""
        if (refusal := self._refusal) is not None:
            raise copy.copy(refusal)  # Calls must not share a traceback.
        job, outer = _Job(name, threading.get_ident(), loop), self._caller.get()
        if outer not in self._jobs and not self.is_leader:
            yield False
            return
        token = self._caller.set(job)
        try:
            self._jobs.add(job)
            is_nested = outer in self._jobs
            if is_nested and self.lease is not None:
                self.lease.check()  # A part of a running job runs or raises. Skipping it would go unnoticed.
            yield is_nested or self.is_leader
        finally:
            self._jobs.discard(job)
            self._wake()
            with contextlib.suppress(ValueError):  # An abandoned coroutine is collected in another context.
                self._caller.reset(token)

    def close(self) -> None:
        """Admit no new call, and wait for the release, unless that would wait for this thread."""
        if os.getpid() == self.process and self._begin_to_close():
            self.wait_for_end()
            if not _exit.has_begun:  # Otherwise, later candidates rely on this handler to wait for their releases.
                atexit.unregister(self._close_at_exit)
                _exit.pending.pop(self, None)

    def dismiss(self, why: str) -> None:
        """Close without the application's request, and make later calls raise. Skipping them would go unnoticed."""
        self.close()
        self._refusal = ConfigError(f"{self.name}: {why}")

    def _close_at_exit(self) -> None:
        """Wait for this candidate's jobs, and leave the wait for a slow release to the handler that runs last.

        One handler for all candidates was rejected. A handler of the application that was registered between two starts
        must run after the jobs of the later candidate, and can still call a job of the earlier one.
        """
        if os.getpid() != self.process:
            return
        _exit.has_begun = self._is_exiting = True
        pending = _own_candidates()
        try:
            if self._begin_to_close():
                Call(self._loop, self._await_jobs()).wait()
                if all(one.has_ended for one in _exit.releasing):  # Otherwise this release would be slow too.
                    _poll(lambda: self.has_ended, OWN_RELEASE_S)
                _exit.releasing.append(self)
        finally:
            _exit.pending.pop(self, None)
        if self not in pending[1:]:  # Handlers run in the reverse order of the starts.
            for candidate in _exit.releasing:
                if candidate.process == self.process:
                    candidate.wait_for_end()

    def _begin_to_close(self) -> bool:
        """Admit no new call, and begin the handover. Return whether this thread can wait for it."""
        self.is_closing = True
        interruption = Interruption.at_exit() if self._is_exiting else Interruption.of_caller()
        if (mirror := self._mirror) is not None and interruption is not None:
            mirror.grant.allowance.interrupt(interruption)
        call_on_loop(self._loop, self._closed.set)
        self._fork_wait.end()
        self._wake()
        here = threading.get_ident()
        return not any(job.thread == here or job is self._caller.get() for job in self._running_jobs())

    def wait_for_end(self) -> None:
        """Wait for the last release, and end the client's thread."""
        self._running.wait()
        self._bridge.stop()

    def _wake(self) -> None:
        if os.getpid() == self.process:  # A child shares the socket that wakes the parent's loop.
            call_on_loop(self._loop, self._changed.set)

    def _running_jobs(self) -> set[_Job]:
        """Forget the coroutines whose loop is closed, or has stopped at exit, and return the other calls."""
        for job in self._jobs.copy():
            if job.loop is not None and not job.loop.is_running() and (self._is_exiting or job.loop.is_closed()):
                self._jobs.discard(job)
        return self._jobs.copy()

    # --- in the client's thread ------------------------------------------------------------------------------

    async def _run(self) -> None:
        competing = asyncio.create_task(self._compete(), name=f"candidate for {self.name}")
        try:
            await self._closed.wait()
            competing.cancel()
            await asyncio.wait({competing})
            self._answered.set()
            await self._hand_over()
        finally:
            await self._bridge.inner.close()
            self.has_ended = True

    async def _await_answer(self) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(FIRST_ANSWER_S):
                await self._answered.wait()
        self._answered.set()
        for wake in self._answer_waiters.copy():
            wake()

    async def _compete(self) -> None:
        retries = Retries(self.name, action="no job runs here, and the candidate keeps trying")
        while True:
            retries.begin()
            try:
                await self._lead(await self._win())
            except Exception as error:  # noqa: BLE001  (nothing else would report it, or compete again)
                if isinstance(error, LeaseRefused | ConfigError):
                    self._refusal = error
                    self._answered.set()
                known = error if isinstance(error, LeaderLeaseError) else LeaderLeaseError(repr(error))
                await asyncio.sleep(retries.failed(known))
            else:
                retries.reset()
                await asyncio.sleep(LOST_PAUSE_S)

    async def _win(self) -> AsyncLease:
        client = self._bridge.inner
        if self._bridge.campaigner.requester.owner is None:
            await client.__aenter__()
        lease = await self._try_once() if self._refusal or not self._answered.is_set() else None
        self._refusal = None
        lease = lease or await campaign(client, self.name, self.identity, self._duration)
        if lease.duration is None:
            Grant.of(lease).abandon()
            raise ConfigError(f"{self.name} {PERMANENT}")
        return lease

    async def _try_once(self) -> AsyncLease | None:
        """Ask without waiting, because a candidate in the queue is never told that it is an admitted standby."""
        client = self._bridge.inner
        try:
            if isinstance(self._refusal, ConfigError):  # Do not take a permanent lock again to find out.
                spec = (await client.declaration(self.name)).spec
                if spec is not None and spec.duration_ms is None:
                    raise self._refusal.with_traceback(None)
            if lease := await client.try_acquire(self.name, self.identity, duration=self._duration):
                return lease
        except LeaseRefused as error:
            if not await is_temporary(client, self.name, error):
                raise
        except ConfigError:
            raise
        except LeaderLeaseError:
            return None  # This is no answer. The client logs why it waits.
        self._answered.set()
        return None

    async def _lead(self, inner: AsyncLease) -> None:
        mirror = Mirror(inner, self._bridge)
        mirror.follow(self._changed.set)
        self._mirror, lease = mirror, mirror.lease
        self._is_leading = True
        self._answered.set()
        fields = about(self.name, term=lease.term, holder=lease.identity)
        logger.info("%s: leading under term %d", self.name, lease.term, extra=fields)
        while self.is_leader:
            self._changed.clear()
            await self._changed.wait()
        if mirror.grant.is_lost:
            # Unlike ``CampaignBackoff``, warn of every loss at once: the handover can wait long for a running job.
            logger.warning("%s (jobs are skipped until this process leads again)", mirror.grant.loss(), extra=fields)
        await self._hand_over()

    async def _hand_over(self) -> None:
        """Wait for all work, also after a loss, so that no new term begins under it. Then release the lease."""
        if self._mirror is None:
            return
        grant, was_leading, self._is_leading = self._mirror.grant, self._is_leading, False
        if was_leading and (names := sorted({job.name for job in self._running_jobs()})):
            logger.warning(
                "%s: no new job starts until these have ended: %s",
                self.name,
                ", ".join(names),
                extra=about(self.name),
            )
        await self._await_jobs()
        # Any earlier call may have raised an exception, and left a thread or a request behind.
        grant.allowance.interrupt(Interruption("the Elector hands over", is_planned=True))
        if await grant.wait_for_work():
            await grant.lease.release(grant.lease.successor)

    async def _await_jobs(self) -> None:
        while self._running_jobs():
            self._changed.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(LOOP_CHECK_S):
                    await self._changed.wait()
