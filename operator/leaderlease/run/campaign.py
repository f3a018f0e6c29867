"""Connects ``leaderlease run`` to a node, and waits for its lease. It never touches CMD."""

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Callable, Mapping
from typing import Final

from leaderlease.base.backoff import grown
from leaderlease.base.log_fields import about, attach
from leaderlease.client.campaigner import Campaigner
from leaderlease.client.election import campaign
from leaderlease.client.jobs.job_call import JobCall
from leaderlease.client.lease import Lease
from leaderlease.client.sdk import Client
from leaderlease.client.transport import pod_directory
from leaderlease.client.transport.endpoints import parse_endpoints
from leaderlease.client.waiting import NotGranted
from leaderlease.errors import ConfigError, ConnectionFailed, LeaderLeaseError, OutcomeUnknown
from leaderlease.paxos.lease import Holder
from leaderlease.run import sidecar
from leaderlease.run.config import RunConfig
from leaderlease.run.output import print_error

ASK_TIMEOUT_S: Final = 5.0
"""Timeout for connecting and receiving a response when the wrapper tries only once to acquire the lease."""
ASK_MIN_S: Final = 0.001
"""The time that a request gets if connecting has used up the wait time."""
CONNECT_PAUSE_S: Final = 0.5
"""Delay before retrying when none of the endpoints could be reached."""
HOLDER_PAUSE_S: Final = 1.0
HOLDER_PAUSE_MAX_S: Final = 30.0
"""Bounds of the delay between lookups of the lease holder, while they fail or find nobody."""


class NotElected(LeaderLeaseError):
    """The lease could not be acquired within the wait time."""

    exit_code = 75
    code = "not_elected"


class Campaign:
    """The wrapper's client, and its wait for each term.

    Args:
        connect: A factory that returns an unconnected client. It is called again after each failed connection attempt.
        advise: Returns a suffix for the message that no endpoint answers, given the reason at each one.
        wake: Is set when ``refusal`` is.

    Attributes:
        call: The call of a scheduled job, with ``--once-per``.
        refusal: Why the wait must end, although :meth:`run` continues.
    """

    def __init__(
        self,
        connect: Callable[[], Client],
        config: RunConfig,
        *,
        advise: Callable[[Mapping[str, str]], str],
        wake: asyncio.Event,
        on_connected: Callable[[], None],
        print_about_job: Callable[[int, str], None],
    ) -> None:
        self._connect = connect
        self._config = config
        self._advise = advise
        self._wake = wake
        self._on_connected = on_connected
        self._unreachable: ConnectionFailed | None = None
        self.client: Client | None = None
        self.call: JobCall | None = None
        self.refusal: ConfigError | None = None
        if config.job is not None:
            self.client = connect()
            Campaigner.of(self.client).leave_durations_to_caller()
            self.call = JobCall(config.job, self.client, print_about_job)

    async def run(self) -> Lease | None:
        """Return the lease, or None if a job is skipped. The errors are those of ``Wrapper.run``."""
        config = self._config
        if self.call is not None:
            return await self._begin_job(self.call)
        if config.wait_s is not None:
            return await self._campaign_within(config.wait_s or ASK_TIMEOUT_S)
        client = self.client or await self._connect_with_retries()
        async with self._checking_holder(client):
            if config.is_once:
                return await client.acquire(config.name, config.identity, duration=config.duration)
            return await campaign(client, config.name, config.identity, config.duration)

    async def _begin_job(self, call: JobCall) -> Lease | None:
        assert self.client is not None
        try:
            async with self._checking_holder(self.client):
                return await call.begin()
        except TimeoutError as error:
            raise NotElected(str(error)) from None

    async def _campaign_within(self, limit_s: float) -> Lease:
        """Connect and acquire the lease within a time, or raise an error that says what has used up the time."""
        config = self._config
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        late = f"{config.name}: not elected within {limit_s:g} s"
        endpoints = ", ".join(map(str, parse_endpoints(config.endpoints)))
        try:
            async with asyncio.timeout(limit_s):
                client = self.client or await self._connect_with_retries()
        except TimeoutError:
            raise self._unreachable or NotElected(f"{late}: still connecting to {endpoints}") from None
        spent_s = loop.time() - began_s
        left_s = max(limit_s - spent_s, ASK_MIN_S)
        try:
            if config.wait_s == 0:
                return await self._try_once(client, left_s)
            async with self._checking_holder(client):
                return await client.acquire(config.name, config.identity, duration=config.duration, timeout=left_s)
        except NotGranted as error:
            cause = error.why
        except (ConnectionFailed, OutcomeUnknown) as error:
            cause = f": {str(error).removeprefix(f'{config.name}: ')}"
        if spent_s > left_s:
            cause += f"; connecting to {endpoints} took {spent_s:.1f} s"
        raise NotElected(late + cause)

    async def _try_once(self, client: Client, limit_s: float) -> Lease:
        config = self._config
        answer = await client.try_acquire(config.name, config.identity, duration=config.duration, timeout=limit_s)
        if isinstance(answer, Lease):
            return answer
        self._check_nesting(answer.holder, answer.term)
        who = answer.holder.name if answer.holder is not None else "another candidate"
        extra = about(config.name, term=answer.term, holder=who if answer.holder else "")
        raise attach(NotElected(f"{config.name}: {who} holds it"), extra)

    @contextlib.asynccontextmanager
    async def _checking_holder(self, client: Client) -> AsyncIterator[None]:
        """Say whom this wrapper waits for, and end the wait if that is an enclosing ``leaderlease run``.

        Both checks run in the background, and do not delay acquiring the lease.
        """
        tasks = []
        if self._config.outer_runs:
            tasks.append(asyncio.create_task(self._check_holder(client)))
        if (not self._config.is_quiet and self.call is None) or sidecar.competes_for(self._config.name):
            tasks.append(asyncio.create_task(self._name_holder(client)))
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()

    async def _name_holder(self, client: Client) -> None:
        """Print the holder once. The pause comes first, so a wrapper that is elected at once reads nothing."""
        name = self._config.name
        pause_s = 0.0
        while True:
            pause_s = grown(pause_s, first=HOLDER_PAUSE_S, longest=HOLDER_PAUSE_MAX_S)
            await asyncio.sleep(pause_s)
            # Persistent errors are reported by the campaign.
            with contextlib.suppress(LeaderLeaseError):
                info = await client.get(name)
                if info is not None and info.holder is not None and info.state == "held":
                    who = info.holder.name
                    why = f"the lock delay after {who} has not passed" if info.is_in_lock_delay else f"{who} holds it"
                    extra = about(name, term=info.term, holder=who)
                    text = f"{name}: waiting for the lease: {why} (term {info.term})"
                    if sidecar.competes_for(name):
                        text += f"; {pod_directory.ADVICE}"
                    print_error(text, level=logging.INFO, extra=extra)
                    return

    async def _check_holder(self, client: Client) -> None:
        while True:
            # Persistent errors are reported by the campaign.
            with contextlib.suppress(LeaderLeaseError):
                info = await client.get(self._config.name)
                if info is None or info.state == "vacant":
                    return
                if info.state == "held":
                    break
            await asyncio.sleep(HOLDER_PAUSE_S)
        try:
            self._check_nesting(info.holder, info.term)
        except ConfigError as error:
            self.refusal = error
            self._wake.set()

    def _check_nesting(self, holder: Holder | None, term: int) -> None:
        """Raise ``ConfigError`` if the holder encloses this process. Warn if it has only passed its variables on."""
        outer = self._config.outer_runs
        if not outer.include(holder):
            return
        name = self._config.name
        text = f"{name}: this process was started under the `leaderlease run` that holds this lease (term {term})"
        advice = "remove the inner `leaderlease run`, or use another lease"
        extra = about(name, term=term, holder=holder.name if holder else "")
        if outer.is_descendant:
            raise attach(ConfigError(f"{text}, so it can never get the lease: {advice}"), extra)
        print_error(f"warning: {text}. If that command waits for this process, {advice}", extra=extra)

    async def _connect_with_retries(self) -> Client:
        """Connect to a node, retrying until successful. If there is no wait limit, print the first connection error."""
        while True:
            client = self._connect()
            Campaigner.of(client).leave_durations_to_caller()
            try:
                self.client = await client.__aenter__()
            except ConnectionFailed as error:
                if self._unreachable is None and self._config.wait_s is None:
                    text = str(error).removesuffix(".") + self._advise(error.reasons)
                    print_error(f"{text}. The command keeps trying; --wait TIME sets a limit.")
                self._unreachable = error
                await asyncio.sleep(CONNECT_PAUSE_S)
            else:
                self._unreachable = None
                self._on_connected()
                return self.client
