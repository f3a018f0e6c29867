"""One call of a scheduled job, from its connection to its result. ``once_per`` and ``run --once-per`` share it."""

import asyncio
import logging
import math
import random
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from leaderlease.base.backoff import grown, jittered
from leaderlease.base.parsing.times import format_rounded
from leaderlease.client.core.job_decisions import Period
from leaderlease.client.core.ticks import CRON_EARLY_MAX_S, Schedule
from leaderlease.client.election import is_temporary
from leaderlease.client.jobs import test_hook
from leaderlease.client.lease import Lease
from leaderlease.client.queries import Duration, raise_record
from leaderlease.client.requester import Requester
from leaderlease.client.sdk import TIMEOUT_S, Client
from leaderlease.errors import (
    ConfigError,
    ConnectionFailed,
    LeaderLeaseError,
    LeaseLost,
    LeaseRefused,
    OutcomeUnknown,
    QuorumUnavailable,
)
from leaderlease.wire.session.job_records import FAILED, NO_STEP, SUCCEEDED, JobRecord, describe, shown_period
from leaderlease.wire.spec import PERMANENT

OBSTACLE_MAX_S: Final = 300.0
"""How long a call tries an unreachable quorum or a paused lease, unless its next tick or its wait ends that."""
PAUSE_FIRST_S: Final = 0.25
PAUSE_MAX_S: Final = 5.0
"""Bounds of the pause between those attempts. It is random, because all replicas call in the same second."""
HANDSHAKE_MAX_S: Final = 3.0
HANDSHAKE_SHARE: Final = 10
"""How long a handshake may take, and the divisor of the wait that also limits it.

All replicas connect in the same second. If CPU time is short, the usual limit makes each repeat its handshake at every
node. With a higher one than this, a frozen node would delay a call by more than the 2 s that docs/failures.md allows.
"""
ANSWER_MIN_S: Final = 1.0
ONLY_ANSWER_S: Final = 5.0
"""The time that the nodes get for an answer at the end of the wait, and if the call does not wait at all."""
LOOK_S: Final = 2.0
"""How often a waiting call reads the record. Without that, each caller would have to get the lease to learn the end."""
UNSTARTED_LOOKS: Final = 2
"""After this many looks without a start, the holder is not merely about to record one."""
LATE_S: Final = 300
"""A call that is skipped longer than this after its tick may be one of a tick that the expression lacks."""
WRITE_MAX_S: Final = 30.0
WRITE_PAUSE_S: Final = 0.2
"""How long a start or a result is sent again without an answer, and the pause between the attempts."""
GIVE_WAY_S: Final = 0.5
"""How long a call in a process that exits leaves the lease to the other callers."""
NO_ANSWER: Final = (ConnectionFailed, OutcomeUnknown, QuorumUnavailable)

Tell = Callable[[int, str], None]
"""Takes a level of ``logging`` and a sentence about the job."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Job:
    """The settings of a scheduled job.

    Attributes:
        name: Its lease or key.
        wait_s: How long a call waits for the lease. If 0, it tries once. If None, the schedule decides.
        duration: The duration of a lease that is not declared.
        needs_result: Whether a call waits for the result of another one, even if it could not take over.
    """

    name: str
    identity: str
    schedule: Schedule
    at_most_once: bool
    wait_s: float | None = None
    duration: Duration = None
    needs_result: bool = False


class JobCall:
    """Finds out whether the job must run here, and records its start and its result.

    Args:
        client: A client that is not connected yet. The caller closes it.
        is_exiting: Returns whether the process exits. Its job may then fail, so the call lets others go first, once.

    Attributes:
        period: The period in which this object was created, however long the wait takes.
        record: The latest record that a node has reported.
        is_wrong_setup: Whether ``begin`` has raised a ``LeaseRefused`` that waiting would not have ended.
    """

    def __init__(self, job: Job, client: Client, tell: Tell, *, is_exiting: Callable[[], bool] = lambda: False) -> None:
        self._tick = tick = job.schedule.tick_at(time.time())
        self._wait_s = test_hook.shortened(tick.wait_s if job.wait_s is None else job.wait_s, job.name)
        Requester.of(client).allow_handshakes_of(min(HANDSHAKE_MAX_S, self._wait_s / HANDSHAKE_SHARE))
        self._job = job
        self._client = client
        self._tell = tell
        self._is_exiting = is_exiting
        self.period = Period.of(tick, at_most_once=job.at_most_once)
        self.record = JobRecord()
        self.is_wrong_setup = self._is_connected = self._is_last_start_running = False
        self._began_s = self._wait_end_s = self._obstacle_end_s = math.inf
        self._pause_s = 0.0
        self._told: set[str] = set()

    async def begin(self) -> Lease | None:
        """Return the lease once the start is recorded. Or say why the job is skipped, and return None.

        Raises:
            ConfigError: The lease is a permanent lock, or the clock is far ahead.
            LeaseRefused: The setup is wrong, or a pause or withdrawal has lasted too long.
            TimeoutError: The lease was not granted in time.
            LeaderLeaseError: The quorum has not answered in time.
        """
        self._began_s = _now_s()
        self._wait_end_s = self._began_s + (self._wait_s or ONLY_ANSWER_S)
        self._forget_obstacles()
        has_given_way = False
        while True:
            try:
                lease = await self._wait_for_lease()
                if lease is not None and not has_given_way and self._is_exiting():
                    # Otherwise the workers of one terminating replica can use up all starts.
                    has_given_way = True
                    await lease.release()
                    await asyncio.sleep(GIVE_WAY_S)
                    continue
                if lease is not None and await self._start_or_release(lease):
                    return lease
            except (LeaseLost, LeaseRefused, *NO_ANSWER) as error:
                await self._pause_after(error)
            else:
                self._tell_of_skip()
                return None

    async def finish(self, lease: Lease, *, is_success: bool) -> LeaderLeaseError | None:
        """Record that the job has ended by itself. That stays true after a loss, so it is recorded even then.

        Returns: The error, which it has already told, if the result may not be recorded.
        """
        limit_s = min(WRITE_MAX_S, max(self._tick.length_s, lease.duration or 0.0))
        end_s = _now_s() + test_hook.shortened(limit_s, self._job.name)
        try:
            await self._insist(SUCCEEDED if is_success else FAILED, left_s=lambda: end_s - _now_s())
        except LeaderLeaseError as error:
            why = reason(self._job, error)
            self._tell(logging.ERROR, f"the job may run again, because its result was not recorded: {why}")
            return error
        return None

    def unfinished(self, why: str) -> str:
        """Return the message about a run that has no result."""
        has_starts = self.period.next_start(self.record) is not None
        then = "another call can take over" if has_starts else "it may not start again in this period"
        return f"the job is unfinished, and {then}: {why}"

    # --- waiting ---------------------------------------------------------------------------------------------

    async def _wait_for_lease(self) -> Lease | None:
        """Return the lease, or None as soon as this call has nothing left to wait for."""
        job, client = self._job, self._client
        await self._connect()
        if await self._has_nothing_left():
            return None
        left_s = round(max(self._wait_end_s - _now_s(), ANSWER_MIN_S), 1) if self._wait_s else 0.0
        asking = asyncio.create_task(client.acquire(job.name, job.identity, duration=job.duration, timeout=left_s))
        try:
            await self._watch_record(asking)
            if self.period.is_over(self.record) or self._is_last_start_running:
                await _withdraw(asking)
                return None
        except BaseException:
            await _withdraw(asking)
            raise
        return asking.result()

    async def _connect(self) -> None:
        if self._is_connected:
            return
        limit_s = _answer_s(self._left_s())
        try:
            async with asyncio.timeout(limit_s):
                await self._client.__aenter__()
        except TimeoutError:
            raise ConnectionFailed(f"no node has accepted a connection within {limit_s:g} s") from None
        except ConnectionFailed as error:
            if Requester.of(self._client).finds_only_older_nodes():
                raise LeaseRefused(f"{self._job.name}: {next(iter(error.reasons.values()))}") from None
            raise
        self._is_connected = True

    async def _watch_record(self, asking: asyncio.Task[Lease]) -> None:
        """Read the record now and then, until the request for the lease has ended or is of no more use."""
        looks = 0
        while True:
            await asyncio.wait({asking}, timeout=jittered(LOOK_S, chance=random.random(), least_share=0.75))
            if asking.done() or await self._has_nothing_left():
                return
            self._forget_obstacles()
            looks += 1
            if self.record.start_s == self.period.start_s:
                self._tell_once("running", logging.INFO, f"this call waits for the run at {self.record.caller}")
            elif looks >= UNSTARTED_LOOKS and not asking.done():
                await self._tell_of_holder()

    async def _tell_of_holder(self) -> None:
        if "holder" in self._told or (holder := await self._holder()) is None:
            return
        hint = "no Elector or other program may use the name of a job"
        if NO_STEP < self.record.step < FAILED:
            hint = f"{describe(self.record)}; if that run hangs, kill its process, or delete its pod"
        text = f"this call waits for {holder}, which has the lease but has recorded no start in this period"
        self._tell_once("holder", logging.WARNING, f"{text}; {hint}")

    async def _holder(self) -> str | None:
        info = await self._client.get(self._job.name)
        return None if info is None or info.holder is None or info.state != "held" else info.holder.name

    async def _has_nothing_left(self) -> bool:
        """Return whether the period is over, or its last start runs and this call would only block a worker.

        If no start is left and the lease is free, the call takes it, and so learns whether the job is unfinished.
        """
        record = await self._send(NO_STEP, _answer_s(self._left_s()))
        if self.period.is_over(record):
            return True
        if self.period.next_start(record) is None and not self._job.needs_result:
            self._is_last_start_running = await self._holder() is not None
        return self._is_last_start_running

    def _left_s(self) -> float:
        return min(self._wait_end_s, self._obstacle_end_s) - _now_s()

    def _forget_obstacles(self) -> None:
        # A wait that the user has chosen may last beyond the next tick.
        since_s = self._began_s if self._job.wait_s is None else _now_s()
        self._obstacle_end_s = min(_now_s() + OBSTACLE_MAX_S, since_s + self._tick.trying_s)
        self._pause_s = 0.0

    async def _pause_after(self, error: LeaderLeaseError) -> None:
        """Pause before the next attempt, or raise the error if that attempt would be useless or too late."""
        job = self._job
        if isinstance(error, LeaseRefused) and not await is_temporary(self._client, job.name, error):
            self.is_wrong_setup = True
            raise error
        left_s = self._left_s()
        if left_s <= 0 or not self._wait_s:
            raise error
        kind = error.cause if isinstance(error, LeaseRefused) else "obstacle"
        text = f"this call keeps trying for up to {math.ceil(left_s)} s: {reason(job, error)}"
        self._tell_once(kind, logging.WARNING, text)
        self._pause_s = grown(self._pause_s, first=PAUSE_FIRST_S, longest=PAUSE_MAX_S)
        await asyncio.sleep(min(left_s, jittered(self._pause_s, chance=random.random())))

    # --- under the lease -------------------------------------------------------------------------------------

    async def _start_or_release(self, lease: Lease) -> bool:
        is_started = False
        try:
            is_started = await self._start(lease)
        finally:
            if not is_started:
                await lease.release()
        return is_started

    async def _start(self, lease: Lease) -> bool:
        """Return whether the job must run now. If so, its start is recorded (J2).

        Raises:
            LeaseLost: The next holder may have read the record before this start, and may count it as its own.
        """
        if lease.duration is None:
            raise ConfigError(f"{self._job.name} {PERMANENT}")
        end_s = _now_s() + WRITE_MAX_S

        def left_s() -> float:
            return min(lease.remaining(), end_s - _now_s())

        before = await self._insist(NO_STEP, left_s=left_s)
        step = self.period.next_start(before)
        if step is None:
            return False
        lease.check()  # A start that cannot be used would still count.
        try:
            answer = await self._insist(step, left_s=left_s)
        except asyncio.CancelledError:
            self._tell(
                logging.WARNING, "this call ends without running the job, and may have used up one of its starts"
            )
            raise
        lease.check()  # Before the comparison: after a loss, another holder's start does not end this call.
        if not self.period.is_own_start(answer, step):
            return False
        if step > 1:
            self._tell(logging.WARNING, f"this call takes over, because {describe(before)}")
        return True

    async def _insist(self, step: int, *, left_s: Callable[[], float]) -> JobRecord:
        """Send the same step until it is answered. Beginning again instead would use up a start."""
        while True:
            try:
                return await self._send(step, _answer_s(left_s()))
            except NO_ANSWER as error:
                if left_s() <= 0:
                    raise
                text = f"this call keeps trying to record the job: {reason(self._job, error)}"
                self._tell_once("record", logging.WARNING, text)
            await asyncio.sleep(WRITE_PAUSE_S)

    async def _send(self, step: int, timeout_s: float) -> JobRecord:
        self.record = await raise_record(
            self._client, self._job.name, start_s=self.period.start_s, step=step, timeout_s=timeout_s
        )
        return self.record

    # --- messages --------------------------------------------------------------------------------------------

    def _tell_of_skip(self) -> None:
        record, level, why = self.record, logging.WARNING, ""
        if record.start_s > time.time() + CRON_EARLY_MAX_S:
            why = (
                ", which is in the future; the clock is wrong there or here, and all calls of earlier periods are "
                "skipped"
            )
        elif record.start_s > self.period.start_s:
            why = (
                f", which is later than this call's period of {shown_period(self.period.start_s)}; the wait was long, "
                "a clock is wrong, or the period has changed"
            )
        elif record.step == SUCCEEDED:
            level = logging.INFO
        elif record.step != FAILED:
            why = ", and may start at most once" if self._job.at_most_once else ", and may not start more often"
            if self._is_last_start_running:
                level, why = logging.INFO, f"{why}; its lease is still held"
        if self._tick.late_s > LATE_S:
            level = logging.WARNING
            why += (
                f"; the call came {format_rounded(round(self._tick.late_s * 1_000))} after its tick, so the cron "
                "expression or the time zone may differ from the scheduler's"
            )
        self._tell(level, f"this call is skipped, because {describe(record)}{why}")

    def _tell_once(self, kind: str, level: int, text: str) -> None:
        if kind not in self._told:
            self._told.add(kind)
            self._tell(level, text)


def reason(job: Job, error: BaseException) -> str:
    """Return the text of an error, for a message that already begins with the name of the job."""
    return str(error).removeprefix(f"{job.name}: ")


async def _withdraw(asking: asyncio.Task[Lease]) -> None:
    """End a request for the lease, and release what it has won."""
    asking.cancel()
    await asyncio.wait({asking})
    if not asking.cancelled() and asking.exception() is None:
        await asking.result().release()


def _answer_s(left_s: float) -> float:
    """Return how long the nodes may take for one answer, so that silent ones hardly prolong the call."""
    return round(min(TIMEOUT_S, max(left_s, ANSWER_MIN_S)), 1)


def _now_s() -> float:
    return asyncio.get_running_loop().time()
