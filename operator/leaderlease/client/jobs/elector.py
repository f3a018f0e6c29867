"""``Elector``, which runs the scheduled jobs of an application on one of its replicas."""

import math
import os
from collections.abc import Callable, Coroutine, Sequence
from functools import partial, wraps
from typing import Any, Unpack, overload

from leaderlease.base.parsing.values import refuse
from leaderlease.client import arguments, callbacks
from leaderlease.client.blocking.client import Client, ConnectOptions
from leaderlease.client.blocking.lease import Lease
from leaderlease.client.identity import default_identity
from leaderlease.client.jobs import task_queues
from leaderlease.client.jobs.bare_functions import hide_from_job_stores, is_queued_task, is_scheduled
from leaderlease.client.jobs.elector_campaign import ElectorCampaign
from leaderlease.client.queries import Duration
from leaderlease.errors import ConfigError, LeaseLost


class Elector:
    """Competes for a lease in the background, and runs the decorated functions only while this process holds it.

    Every process that calls :meth:`start` must schedule every job. Around a handover, a scheduled run can be skipped
    or happen twice. A job is never interrupted: after a loss it must stop itself, with ``lease.check()``.

    Args:
        name: The lease name, as ``namespace/name``.
        identity: This candidate's name. Defaults to ``POD_NAME``, or else to the host name and process ID.
        duration: The duration of a lease that is not declared. It does not limit how long a job may take.
        endpoints: The node addresses. See :func:`leaderlease.connect` for this and the other options. ``wait`` has no
            effect, because the candidate never stops trying.

    Raises:
        ConfigError: An argument is invalid. Nothing is opened or sent before :meth:`start`.
    """

    def __init__(
        self,
        name: str,
        identity: str | None = None,
        *,
        duration: Duration = None,
        endpoints: str | Sequence[str] | None = None,
        **options: Unpack[ConnectOptions],
    ) -> None:
        self._name = arguments.written_name(name)
        self._identity = None if identity is None else arguments.identity(identity)
        if duration is not None and arguments.duration(duration) is None:
            refuse("duration", duration, "a time such as 3s, because a permanent lock would stay held after a crash")
        self._duration = duration
        # A client opens nothing before it connects, and its constructor is the one place that checks these options.
        # Leave the credentials to ``start``: the build of an image imports the application without their files.
        unsecured: ConnectOptions = {**options, "tls": None, "token": None}
        Client(endpoints, **unsecured)
        options["wait"] = math.inf
        self._new_client = partial(Client, endpoints, **options)
        self._has_endpoints = endpoints is not None
        self._candidate: ElectorCampaign | None = None
        self._decorated: set[tuple[str, str]] = set()

    def start(self) -> None:
        """Compete in this process, and return at once. Call it where the scheduler starts, which is after any fork.

        A second call has no effect, unless :meth:`close` has ended the first. If uWSGI has yet to fork its workers, the
        process competes once it has, or when the Elector is first used.

        Raises:
            ConfigError: ``tls`` or ``token`` is invalid, the pod does not know the namespace for ``./``, or
                :meth:`close` is still waiting for a job.
        """
        earlier = self._candidate
        if earlier is not None and earlier.process == os.getpid() and not earlier.has_ended:
            if earlier.is_closing:
                raise ConfigError(
                    f"{self._name}: the Elector is still closing; call start() after close() has returned"
                )
            return
        identity = self._identity or default_identity()
        candidate = ElectorCampaign(
            self._new_client(),
            name=arguments.lease_name(self._name),
            identity=arguments.identity(identity),
            duration=self._duration,
            restart=None if self._has_endpoints else self.start,
        )
        if self._candidate is earlier:
            self._candidate = candidate
        else:  # Another thread was faster. A second candidate could win, and would then run nothing.
            candidate.close()

    def close(self) -> None:
        """Start no new job, wait for the running ones, and release the lease. This also happens at a normal exit.

        The release also waits for the time that ``Lease.check`` has allowed.

        If you call it from a job, or from an event loop in which a job is running, it cannot wait, so it returns before
        the release. In async code, use ``await asyncio.to_thread(elector.close)``.
        """
        if self._candidate is not None:
            self._candidate.restart = None
            self._candidate.close()

    @property
    def is_leader(self) -> bool:
        """Whether a job would run now. Use it only for display, because it does not delay a handover."""
        if (candidate := self._candidate) is None:
            return False
        candidate.catch_up()
        return candidate.is_leader

    @property
    def lease(self) -> Lease:
        """The lease of the latest term, for ``check``, ``term``, ``lost`` and ``ending``.

        It is a ``blocking.Lease``, and stays the same while a job runs.

        Raises:
            LeaseLost: This process has not led since :meth:`start`.
            ConfigError: :meth:`start` was not called in this process.
        """
        candidate = self._started()
        candidate.catch_up()
        if (lease := candidate.lease) is None:
            raise LeaseLost(
                f"{self._name}: this process has not led; use `lease` only in a job, and put `only` below the "
                "scheduler's decorator, or the job runs on every replica"
            )
        return lease

    @overload
    def only[**P, R](
        self, function: Callable[P, Coroutine[Any, Any, R]]
    ) -> Callable[P, Coroutine[Any, Any, R | None]]: ...

    @overload
    def only[**P, R](self, function: Callable[P, R]) -> Callable[P, R | None]: ...

    def only[**P](self, function: Callable[P, Any]) -> Callable[P, Any]:
        """Decorate a plain or async function, so that it runs on the leader, and returns None on a standby.

        Put it below a scheduler's decorator, which would otherwise register the bare function. Use it as a decorator
        if a job store keeps jobs by name, because that name must lead to the result. APScheduler's store raises
        ``ConfigError`` otherwise.

        A handover waits for the running calls. A call waits for the quorum's first answer, until 10 s after
        :meth:`start`. Besides the function's own exceptions, it raises:

        - ``ConfigError`` without :meth:`start` in this process, for a permanent lock, or if the function returns a
          generator, a coroutine or a future.
        - ``ConfigError`` on a standby, if a task queue has delivered the call. The task would otherwise be lost.
        - ``LeaseRefused`` while the lease is not declared, or excludes this candidate.
        - ``LeaseLost`` if a running job makes the call after a loss.

        Raises:
            ConfigError: The function is a generator, or a scheduler already has it.
        """
        callbacks.check_job(function)
        name = getattr(function, "__qualname__", type(function).__qualname__)
        self._refuse_if_scheduled(function, name)

        def refuse_if_delivered(args: tuple[object, ...]) -> None:
            if task_queues.is_delivered(wrapper, args):
                raise ConfigError(
                    f"{self._name}: the queue has given {name} to a standby, so the task has not run; remove `only`, "
                    "and for a periodic task, use once_per"
                )

        def call(*args: P.args, **kwargs: P.kwargs) -> object:
            candidate = self._started()
            candidate.wait_for_answer()
            with candidate.admit(name, None) as is_admitted:
                if is_admitted:
                    return callbacks.finished_job(name, function(*args, **kwargs))
            refuse_if_delivered(args)
            return None

        async def call_async(*args: P.args, **kwargs: P.kwargs) -> object:
            candidate = self._started()
            loop = callbacks.calling_loop(name)
            await candidate.await_answer()
            with candidate.admit(name, loop) as is_admitted:
                if is_admitted:
                    return callbacks.finished_job(name, await function(*args, **kwargs), is_awaited=True)
            refuse_if_delivered(args)
            return None

        wrapper = wraps(function)(call_async if callbacks.is_async(function) else call)
        hide_from_job_stores(wrapper, function, decorator="only")
        return wrapper

    def _refuse_if_scheduled(self, function: object, name: str) -> None:
        # Read the heap once for each name, because an application may decorate a function again at each tick.
        key = (getattr(function, "__module__", ""), name)
        if is_queued_task(function) or (key not in self._decorated and is_scheduled(function)):
            raise ConfigError(
                f"{self._name}: put `only` below the scheduler's decorator, or {name} runs on every replica"
            )
        self._decorated.add(key)

    def _started(self) -> ElectorCampaign:
        candidate = self._candidate
        if candidate is None:
            raise ConfigError(f"{self._name}: the Elector was not started; call start() where the scheduler starts")
        if candidate.process != os.getpid():
            raise ConfigError(
                f"{self._name}: the Elector was started in process {candidate.process}, and this is its child "
                f"{os.getpid()}; call start() only after the fork, in each process that runs the scheduler"
            )
        return candidate
