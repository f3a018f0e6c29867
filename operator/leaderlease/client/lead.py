"""The async context manager returned by ``client.lead``, which holds a lease while its body runs."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from types import TracebackType
from typing import Any, Final, Never, NoReturn

from leaderlease.base.log_fields import about
from leaderlease.client.cancellations import this_task
from leaderlease.client.lease import Grant, Lease
from leaderlease.client.mixing import OfAsyncClient
from leaderlease.client.owner import elsewhere
from leaderlease.errors import ConfigError, LeaseLost

WORK_NOT_STOPPED: Final = (
    "the task that entered the `async with` block has ended inside it, so nothing can stop the work when the lease "
    "is lost: enter the block in the task that does the work, or use acquire() and check `lost`"
)

logger = logging.getLogger("leaderlease.lease")


class Lead(OfAsyncClient):
    """An async context manager that holds a lease while its body runs. See :meth:`Client.lead`.

    An instance can be reused and shared between tasks. Each ``async with`` statement acquires and monitors its own
    lease.

    Args:
        acquire: A coroutine function that waits until the lease is granted.
    """

    def __init__(self, acquire: Callable[[], Awaitable[Lease]]) -> None:
        self._acquire = acquire
        self._caller = this_task()
        self._blocks: list[_Block] = []

    def __call__(self, function: Never) -> NoReturn:
        """Refuse the use as a decorator, which only the blocking client offers."""
        raise ConfigError(
            "lead() of the async client is not a decorator; use `async with client.lead(...)` inside an `async def`, "
            "or leaderlease.blocking for a plain function"
        )

    async def __aenter__(self) -> Lease:
        task = asyncio.current_task()
        assert task is not None
        cancelling = task.cancelling()
        lease = await self._acquire()
        Grant.of(lease).listen(is_in_loop=True)
        if lease.lost.is_set() or lease.step_down_requested.is_set():
            await lease.release(lease.successor)
            raise LeaseLost(f"{lease.name}: term {lease.term} ended before the work started")
        self._blocks.append(_Block(lease, task, cancelling, self._caller))
        return lease

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        task = asyncio.current_task()
        block = next((block for block in self._blocks if block.worker is task), self._blocks[-1])
        self._blocks.remove(block)
        await block.leave(kind, error)


class _Block:
    """The state of one active :class:`Lead` block, consisting of the lease and the task to cancel if it is lost.

    Normally the task that entered the block is cancelled. If that task finishes without exiting the block, as one of
    ``asyncio.gather`` does, the task that called ``client.lead`` is used instead. If neither task is running, the work
    cannot be cancelled, so the lease is reported as lost. The client still renews the lease until the block exits, so
    that no other holder runs concurrently.
    """

    def __init__(
        self, lease: Lease, worker: asyncio.Task[Any], cancelling: int, caller: asyncio.Task[Any] | None
    ) -> None:
        self.worker = worker
        self._lease = lease
        self._grant = Grant.of(lease)
        self._cancelling = cancelling
        self._caller = caller
        self._is_cancelled = False
        lease.on_change = self._stop
        self._grant.enter(worker)
        worker.add_done_callback(self._worker_ended)

    async def leave(self, kind: type[BaseException] | None, error: BaseException | None) -> None:
        """Release the lease on exit from the ``async with`` block.

        Raise ``LeaseLost`` if the lease was lost, or if the block was cancelled because of a step-down request.
        """
        lease = self._lease
        worker = self.worker
        if elsewhere(self._grant.process):
            return
        lease.on_change = None
        worker.remove_done_callback(self._worker_ended)
        is_cancelled = self._is_cancelled or worker.cancelling() > self._cancelling
        is_ours = False
        if self._is_cancelled:
            # As in asyncio.timeout, only our own cancellation is converted into another exception.
            is_last = worker.uncancel() <= self._cancelling
            is_ours = is_last and kind is asyncio.CancelledError and worker is asyncio.current_task()
        loss = self._grant.loss() if self._grant.is_lost else None
        is_asked = lease.step_down_requested.is_set()
        await self._grant.leave(error, is_cancelled=is_cancelled)
        if is_ours or kind is None:
            if loss is not None:
                raise loss from error
            if is_asked and is_ours:
                favour = f" in favour of {lease.successor}" if lease.successor else ""
                raise LeaseLost(f"{lease.name}: asked to step down{favour}") from error

    def _stop(self) -> None:
        if self.worker is this_task():
            # The body has ended its own lease. If it leaves the block without an `await`, a cancellation from here
            # would reach the code after the block.
            asyncio.get_running_loop().call_soon(self._stop)
        elif self._lease.on_change is not None and not self._is_cancelled and not self.worker.done():
            self._is_cancelled = True
            self.worker.cancel()

    def _worker_ended(self, ended: asyncio.Task[Any]) -> None:
        lease = self._lease
        caller = self._caller
        if caller is None or caller.done():
            logger.error(
                "%s: %s", lease.name, WORK_NOT_STOPPED, extra=about(lease.name, term=lease.term, holder=lease.identity)
            )
            lease.disown(WORK_NOT_STOPPED)
            return
        self.worker = caller
        self._grant.enter(caller)
        self._cancelling = caller.cancelling()
        self._is_cancelled = False
        if lease.lost.is_set() or lease.step_down_requested.is_set():
            self._stop()
