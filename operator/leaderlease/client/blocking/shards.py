"""Implements the blocking client's ``shards``: the async call, with a thread for the work on each shard."""

import asyncio
import contextlib
import logging
import threading
from collections.abc import Callable

from leaderlease.base.background.greenlets import start_thread
from leaderlease.base.log_fields import about
from leaderlease.client import callbacks
from leaderlease.client.blocking.bridge import Bridge
from leaderlease.client.blocking.call import SIGNAL_CHECK_S, Call
from leaderlease.client.blocking.lease import Lease, Mirror
from leaderlease.client.interruption import Interruption
from leaderlease.client.lease import Grant
from leaderlease.client.lease import Lease as AsyncLease

logger = logging.getLogger("leaderlease.lease")


class ShardThreads:
    """One call of the blocking client's ``shards``."""

    def __init__(self, bridge: Bridge, work: Callable[[int, Lease], object]) -> None:
        self._bridge = bridge
        self._inner = bridge.inner
        self._work = work
        self._grants: dict[int, Grant] = {}
        self._interruption: Interruption | None = None
        self._threads: dict[int, threading.Thread] = {}
        self._error: BaseException | None = None

    def run(self, loop: asyncio.AbstractEventLoop, name: str, identity: str) -> None:
        """Block until the call and all its threads have ended. Only a second interruption returns sooner."""
        call = Call(loop, self._share(name, identity))
        try:
            call.wait()
        except BaseException as error:
            try:
                self._interruption = Interruption.by(error, of_shards=True)
                for grant in self._grants.copy().values():
                    grant.allowance.interrupt(self._interruption)
                call.cancel()
                call.wait()
            finally:
                call.cancel()
            if self._error is None:
                raise
            if self._interruption.exit and isinstance(self._error, Exception):
                # A caller that catches the failure and tries again must still exit.
                logger.error("%s: the call has failed during an exit", name, exc_info=self._error, extra=about(name))
                raise
        # Threads are left only if ``close`` has stopped waiting for them.
        for thread in self._threads.values():
            while thread.is_alive():
                thread.join(SIGNAL_CHECK_S)
        if self._error is not None:
            raise self._error

    async def _share(self, name: str, identity: str) -> None:
        try:
            with contextlib.suppress(asyncio.CancelledError):
                await self._inner.shards(name, identity, self._work_in_thread)
        except BaseException as error:  # noqa: BLE001  (SystemExit would end the thread that renews all leases)
            self._error = error

    async def _work_in_thread(self, shard: int, inner: AsyncLease) -> None:
        loop = asyncio.get_running_loop()
        outcome: asyncio.Future[BaseException | None] = loop.create_future()
        mirror = Mirror(inner, self._bridge)
        # Set the events instead of cancelling this task, which must last as long as the thread.
        inner.on_change = mirror.copy_events
        self._grants[shard] = mirror.grant
        if self._interruption:  # The caller's thread may not have seen this shard.
            mirror.grant.allowance.interrupt(self._interruption)

        def work() -> None:
            failure = None
            try:
                callbacks.finished("work", self._work(shard, mirror.lease))
            except BaseException as error:  # noqa: BLE001  (it is raised in the caller's thread)
                failure = error
            with contextlib.suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(outcome.set_result, failure)

        self._threads[shard] = threading.Thread(target=work, name=f"leaderlease {inner.name}", daemon=True)
        start_thread(self._threads[shard])
        try:
            failure = await asyncio.shield(outcome)
        except asyncio.CancelledError:
            # The thread may still work, so a release would let two owners overlap (H23).
            self._inner.let_expire(inner)
            raise
        if failure is not None:
            raise failure
