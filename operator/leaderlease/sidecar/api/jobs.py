"""The routes below ``/v1/jobs``. A run is a lock by key, with the record of the job around it (J2, J3).

Jobs and locks share no limit, so neither can starve the other. A result needs nothing that the sidecar remembers, so it
survives a restart. The price is that any process of the pod can report a success for the tick that has started.
"""

import asyncio
import logging
import math
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import lru_cache
from typing import Final

from leaderlease.base.http.messages import HttpError, Response, json_response
from leaderlease.base.http.overload import Overloads
from leaderlease.base.log_fields import about
from leaderlease.base.open_files import raise_limit
from leaderlease.base.parsing.names import split_part
from leaderlease.client.core.due_ticks import Plan
from leaderlease.client.jobs.recorder import loop_s
from leaderlease.client.jobs.turns import Due, Started, Turns, Wait
from leaderlease.client.queries import raise_record
from leaderlease.client.sdk import Client
from leaderlease.errors import ConfigError, LeaderLeaseError, LeaseRefused
from leaderlease.sidecar.api.job_requests import parse_finish, parse_next
from leaderlease.sidecar.api.locks import FILES_MAX, LocksApi
from leaderlease.sidecar.api.waits import waited_ms
from leaderlease.sidecar.config import IDLE, QUORUM_TIMEOUT_S, SidecarConfig
from leaderlease.sidecar.locks.table import Ended
from leaderlease.wire.session.job_records import FAILED, NO_STEP, JobRecord

RUNS_MAX: Final = 1_000
"""Maximum number of runs that have their lock, or ask for it."""
REQUESTS_MAX: Final = 1_000
"""Maximum number of unanswered requests to each route. Each has a connection, outside the limit of the server."""
ASKING_MAX: Final = 16
"""How many of those ask the quorum at a time. A request for a lock waits behind no more than these."""
ANSWER_MAX_S: Final = 20.0
"""How long a request may take, not counting a start. Both together fit into the 60 s that a caller allows."""
TURNS_PER_SET_MAX: Final = 2_000
"""How many ``Turns`` are remembered for each set: its 1,000 jobs, each with two plans."""
SLEEP_MAX_MS: Final = 86_400_000
"""A JavaScript timer fires at once if it is set to more than 24 days."""
SLEEP_MARGIN_MS: Final = 2
"""Timers that count whole milliseconds can fire a little early."""

log = logging.getLogger(__name__)


class _Queue:
    """Lets the requests to one route ask the quorum in their order.

    Args:
        status: The answer to a request beyond ``limit``.
    """

    def __init__(self, route: str, *, limit: int, status: int) -> None:
        self._route = route
        self._limit = limit
        self._status = status
        self._requests = 0
        self._places = asyncio.Semaphore(ASKING_MAX)
        self._overloads = Overloads()

    @asynccontextmanager
    async def place(self) -> AsyncIterator[asyncio.Timeout]:
        """Wait for a place, and yield the request's timeout. Every failure becomes an ``HttpError``."""
        if self._requests >= self._limit:
            text = f"too many requests to {self._route} are in progress (limit {self._limit})"
            raise self._overloads.refusal(self._status, text)
        self._requests += 1
        try:
            async with asyncio.timeout(ANSWER_MAX_S) as timeout, self._places:
                yield timeout
        except LeaderLeaseError as error:
            raise HttpError(403 if isinstance(error, LeaseRefused | ConfigError) else 503, str(error)) from None
        except TimeoutError:
            text = f"the quorum has not answered this request and the earlier ones within {ANSWER_MAX_S:g} s"
            raise HttpError(503, text) from None
        finally:
            self._requests -= 1


class JobsApi:
    """Answers the requests about scheduled jobs, or raises ``HttpError``. The caller has checked their sender.

    Args:
        why_no_start: Returns why this pod must start no job, or an empty string.
        wall_s: Returns the Unix time.

    Attributes:
        starting: The number of requests that take a lease or record a start.
    """

    def __init__(
        self,
        locks: LocksApi,
        client: Client,
        config: SidecarConfig,
        *,
        why_no_start: Callable[[], Awaitable[str]],
        wall_s: Callable[[], float] = time.time,
    ) -> None:
        self._locks = locks
        self._client = client
        self._config = config
        self._why_no_start = why_no_start
        self._wall_s = wall_s
        # Under a low limit of open files, jobs get only the descriptors that locks leave.
        limit = max(ASKING_MAX, (raise_limit(FILES_MAX + 2 * REQUESTS_MAX) - FILES_MAX) // 2)
        self._turn_queue = _Queue("/v1/jobs/next", limit=limit, status=429)
        self._result_queue = _Queue("/v1/jobs/finish", limit=limit, status=503)  # Callers repeat only after a 503.
        self._turns = lru_cache(maxsize=TURNS_PER_SET_MAX * len(config.locks))(self._new_turns)
        self._overloads = Overloads()
        self.starting = 0

    async def next(self, body: bytes) -> Response:
        """Answer 200 if the caller must run the job now, or 202. Cancelling this releases the lease."""
        arrived_s = loop_s()
        name, plan, age_s = parse_next(body, self._locks.full_name)
        self._refuse_if_idle()
        added_s = loop_s() - age_s  # The wait for a place must not make the job younger than its tick.
        async with self._turn_queue.place() as timeout:
            await self._locks.check_kind(split_part(name)[0])
            turns = self._turns(name, plan)
            turn: Wait | Due | Started = await turns.look(loop_s() - added_s)
            if isinstance(turn, Due):
                await self._check_start()
                timeout.reschedule(None)  # A start has its own limit, and a cancellation would use it up.
                turn = await self._start(turns, turn)
        return self._sleep(turn) if isinstance(turn, Wait) else self._grant(turn, arrived_s)

    async def finish(self, body: bytes) -> Response:
        """Record the result of a run. Its lock stays, because the work can outlast a failure, as after a timeout."""
        name, tick_s, lock_id, step = parse_finish(body, self._locks.full_name)
        self._refuse_if_idle()
        is_running = self._locks.table.is_running(lock_id, name)  # The lock may end during the wait for a place.
        async with self._result_queue.place():
            record = await self._raise(name, start_s=0, step=NO_STEP)  # Unlike a caller's read, this stores nothing.
            if record.step == NO_STEP or record.start_s != tick_s:
                raise HttpError(409, f"{name}: tick {tick_s} is not the latest one that has started")
            if step == FAILED and not record.has_result and not is_running:
                # The end of the lock may have caused the failure, and a result would prevent the takeover.
                raise HttpError(410, f"{name}: the lock has ended, so the run counts as interrupted, and not as failed")
            if record.step < step:
                await self._raise(name, start_s=tick_s, step=step)
        return json_response(200, {"recorded": True})

    def _new_turns(self, name: str, plan: Plan) -> Turns:
        def tell(level: int, text: str) -> None:
            log.log(level, "%s: %s", name, text, extra=about(name))

        return Turns(plan, name, self._config.identity, self._client, tell, self._wall_s)

    def _refuse_if_idle(self) -> None:
        if self._config.is_idle:
            raise HttpError(403, IDLE)

    async def _check_start(self) -> None:
        if why := await self._why_no_start():
            raise self._overloads.refusal(503, f"this pod starts no job, because {why}")
        if self._locks.table.runs + self.starting >= RUNS_MAX:
            raise self._overloads.refusal(429, f"too many jobs are running (limit {RUNS_MAX})")

    async def _start(self, turns: Turns, due: Due) -> Wait | Started:
        self.starting += 1
        try:
            return await turns.start(due)
        finally:
            self.starting -= 1

    def _sleep(self, wait: Wait) -> Response:
        sleep_ms = max(0, math.ceil((wait.until_s - self._wall_s()) * 1_000)) + SLEEP_MARGIN_MS
        return json_response(202, {"sleep_ms": min(sleep_ms, SLEEP_MAX_MS)})

    def _grant(self, started: Started, arrived_s: float) -> Response:
        recorder, lease = started
        waited = waited_ms(arrived_s)
        outcome = self._locks.table.add(lease, is_run=True)
        if isinstance(outcome, Ended):
            raise HttpError(503, outcome.reason)
        lock_id, remaining_ms = outcome
        tick_s, attempt = recorder.record.rank
        times = {"waited_ms": waited, "remaining_ms": remaining_ms}
        return json_response(200, {"id": lock_id, "tick": tick_s, "attempt": attempt, "term": lease.term, **times})

    async def _raise(self, name: str, *, start_s: int, step: int) -> JobRecord:
        return await raise_record(self._client, name, start_s=start_s, step=step, timeout_s=QUORUM_TIMEOUT_S)
