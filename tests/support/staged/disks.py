"""The product's SQLite storage in virtual time: a task does the work of the writer's thread."""

import asyncio
import contextlib
import sqlite3
import time
from typing import Any

from leaderlease.node.storage.ownership import HEARTBEAT_S
from leaderlease.node.storage.stalls import Stalls
from leaderlease.node.storage.writer import Writer

WRITE_S = 0.002


class LoopWriter(Writer):
    """A writer without a thread.

    Attributes:
        write_s: How long a write takes.
    """

    def __init__(self, connection: sqlite3.Connection, *arguments: Any, **options: Any) -> None:
        super().__init__(connection, *arguments, **options)
        connection.execute("PRAGMA synchronous=OFF")
        self.stalls = Stalls(time.monotonic)
        self.write_s = WRITE_S
        self._has_work = asyncio.Event()
        self._task = asyncio.create_task(self._work())
        self._task.add_done_callback(lambda _: self.close())  # The end of a test cancels the shutdown of the node, too.

    def _run(self) -> None:
        """End the thread at once."""

    def _wake_up(self) -> None:
        self._has_work.set()

    async def _work(self) -> None:
        while True:
            if not (self._queue or self._reads):
                self._has_work.clear()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(HEARTBEAT_S):
                        await self._has_work.wait()
            batch = self._next_batch() if self._queue else []
            with self.stalls.step():
                await asyncio.sleep(self.write_s)
                self._write(batch)
            self._fsyncs[-1] = self.write_s
            self._writing_since_ns = 0
            self._deliver(batch)
            self._read()

    def close(self) -> None:
        if self._is_closing:
            return
        self._is_closing = True
        self._task.cancel()
        while self._queue and self._proof.holds():
            self._write(self._next_batch())
        self._end()
