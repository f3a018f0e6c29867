"""Implements ``client.shards``: one task for each owned shard, which ends like the body of ``lead`` (P16, P17)."""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable
from typing import Final

from leaderlease.base.log_fields import about
from leaderlease.client import callbacks
from leaderlease.client.backoff import CampaignBackoff, log_stray_cancellation
from leaderlease.client.interruption import Interruption
from leaderlease.client.lead import Lead
from leaderlease.client.lease import Grant, Lease
from leaderlease.client.shards.balancer import Balancer, BalancerClient
from leaderlease.client.shards.slow_drains import SlowDrains
from leaderlease.errors import ConfigError, LeaseLost

STUCK_S: Final = 3.0
"""How long work may outlast its term. The candidate then leaves its seat, or nobody would take that shard (P17)."""
DRAIN_CHECK_S: Final = 1.0
"""How often a call that is ending looks for slow drains."""

logger = logging.getLogger("leaderlease.lease")


class Shards:
    """One call of :meth:`Client.shards`, and the ``Owner`` of its balancer.

    Attributes:
        ended: Set when all work has ended, and its shards are released.
    """

    def __init__(
        self, client: BalancerClient, name: str, identity: str, work: Callable[[int, Lease], Awaitable[object]]
    ) -> None:
        callbacks.check_async(work=work)
        self._name = name
        self._work = work
        self._balancer = Balancer(client, name, identity, self)
        self._leases: dict[int, Lease] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._over_since_s: dict[Lease, float] = {}
        """When each term was first seen to have ended before its task."""
        self._is_stuck = False
        self._backoff = CampaignBackoff()
        self._slow_drains = SlowDrains(name, "the work ends, which it must do when `lease.ending` is set")
        self._rests_until_s: dict[int, float] = {}
        self._stopping = asyncio.Event()
        self._error: BaseException | None = None
        self.ended = asyncio.Event()

    async def run(self) -> None:
        """Work until ``stop`` or a cancellation, wait for all tasks, and raise the first error."""
        balancing = asyncio.create_task(self._balancer.run(), name=f"balancer of {self._name}")
        balancing.add_done_callback(lambda task: self.stop(None if task.cancelled() else task.exception()))
        cancellation = None
        try:
            await self._stopping.wait()
        except asyncio.CancelledError as error:
            cancellation = error
            self.stop()
        balancing.cancel()
        while self._tasks or not balancing.done():
            self._find_slow_drains()
            try:
                await asyncio.wait({balancing, *self._tasks}, timeout=DRAIN_CHECK_S)
            except asyncio.CancelledError as error:
                # Only a second cancellation interrupts the cleanup of the work.
                if cancellation is not None:
                    for task in self._tasks:
                        task.cancel()
                cancellation = error
        self.ended.set()
        if self._error is not None:
            raise self._error
        if cancellation is not None:
            raise cancellation

    def stop(self, error: BaseException | None = None) -> None:
        """Release the seat, then drain all shards (P17). ``run`` raises the first error; later ones are logged."""
        if self._error is None:
            self._error = error
        elif isinstance(error, Exception):
            logger.error("%s: another shard's work has failed", self._name, exc_info=error, extra=about(self._name))
        if error is not None:
            interruption = Interruption.by(error, of_shards=True)
            for lease in self._leases.values():
                Grant.of(lease).allowance.interrupt(interruption)
        self._stopping.set()
        self._balancer.wake()
        for shard in self._leases:
            self.drain(shard)

    # --- for the balancer ------------------------------------------------------------------------------------

    def can_work(self) -> bool:
        """Return whether the call goes on, and no work is stuck."""
        return not (self._stopping.is_set() or self._is_stuck)

    def owned(self) -> list[int]:
        """Return the shards whose work goes on, longest held first."""
        return [shard for shard, lease in self._leases.items() if not _is_ending(lease)]

    def draining(self) -> list[int]:
        """Return the other shards that still have a task, and those in the pause after a term."""
        now_s = asyncio.get_running_loop().time()
        resting = [shard for shard, until_s in self._rests_until_s.items() if now_s < until_s]
        return [*resting, *(shard for shard, lease in self._leases.items() if _is_ending(lease))]

    def take(self, shard: int, lease: Lease) -> None:
        """Start the work on a shard."""

        def forget(task: asyncio.Task[None]) -> None:
            self._tasks.remove(task)
            del self._leases[shard]
            if task.cancelled():  # It never began.
                Grant.of(lease).abandon()

        self._leases[shard] = lease
        task = asyncio.create_task(self._hold(shard, lease), name=f"work on {lease.name}")
        self._tasks.add(task)
        task.add_done_callback(forget)

    def drain(self, shard: int) -> None:
        """Ask the work on a shard to end, as a node's request to step down does."""
        lease = self._leases[shard]
        if not lease.ending.is_set():
            lease.announce(lease.step_down_requested)

    def refreshed(self) -> None:
        """Stop if the name has another kind or count (P12). End any work that has released its own lease."""
        if isinstance(self._balancer.trouble, ConfigError) and not self._stopping.is_set():
            self.stop(self._balancer.trouble)
        for shard, lease in self._leases.items():
            if lease.is_released and lease.on_change is not None:
                self.drain(shard)
        self._find_stuck_work()
        self._find_slow_drains()

    def _find_slow_drains(self) -> None:
        self._slow_drains.check(lease for lease in self._leases.values() if _is_ending(lease) and lease.remaining() > 0)

    def _find_stuck_work(self) -> None:
        now_s = asyncio.get_running_loop().time()
        over = (lease for lease in self._leases.values() if lease.remaining() <= 0)
        self._over_since_s = {lease: self._over_since_s.get(lease, now_s) for lease in over}
        stuck = [lease.name for lease, since_s in self._over_since_s.items() if now_s - since_s >= STUCK_S]
        if stuck and not self._is_stuck:
            logger.warning(
                "%s: the term has ended, but not its work; taking no shards until it ends",
                stuck[0],
                extra=about(stuck[0]),
            )
        self._is_stuck = bool(stuck)

    # --- one shard -------------------------------------------------------------------------------------------

    async def _hold(self, shard: int, lease: Lease) -> None:
        async def granted() -> Lease:
            return lease

        self._backoff.begin(lease)
        loss = None
        # Errors reach the caller through ``stop``. A task would raise SystemExit past the caller.
        with contextlib.suppress(BaseException):
            async with Lead(granted):
                # Stop inside the block, so that the seat is released before this shard.
                try:
                    await callbacks.finish("work", self._work(shard, lease), needs_awaitable=True)
                except BaseException as error:
                    if _is_failure(error, lease):
                        self._fail(error)
                    elif not isinstance(error, asyncio.CancelledError):
                        loss = error
                    raise
                if not _is_ending(lease):
                    self.stop()
        if not self._stopping.is_set():
            self._rests_until_s[shard] = asyncio.get_running_loop().time() + self._backoff.end(lease, loss)

    def _fail(self, error: BaseException) -> None:
        task = asyncio.current_task()
        assert task is not None
        if isinstance(error, asyncio.CancelledError) and not task.cancelling():
            log_stray_cancellation(self._name, "work", error)
        self.stop(error)


def _is_ending(lease: Lease) -> bool:
    return lease.ending.is_set() or lease.remaining() <= 0


def _is_failure(error: BaseException, lease: Lease) -> bool:
    """Return whether an exception of the work means more than the end of its term."""
    if isinstance(error, BaseExceptionGroup):
        return any(_is_failure(one, lease) for one in error.exceptions)
    if isinstance(error, asyncio.CancelledError):
        return not _is_ending(lease)
    return not isinstance(error, LeaseLost)
