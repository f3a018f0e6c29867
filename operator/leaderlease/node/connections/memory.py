"""Decides how many sessions fit under the memory limit of a node, and keeps that number current.

- New sessions may use the free memory, except for a reserve for the work of those that are open.
- Freed memory often stays with the process, where it looks used. So a node also admits as many sessions as it has had
  before, unless most of what was free then is gone. That shows that something else has taken their memory.
- The first ``SESSIONS_MIN`` sessions are always admitted. Refusing them would save little.
- A thread reads the files, and only while the node has half that many sessions, or TLS handshakes.

The limit comes from the control group. A flag for the number of sessions would ignore what the leases need.
"""

import asyncio
import functools
import math
from collections.abc import Callable
from typing import Final

from leaderlease.base.background.threads import call_on_loop
from leaderlease.base.background.worker import Worker
from leaderlease.node.connections.cgroup import Memory, find_cgroups, read_tightest

SESSION_BYTES: Final = 48 << 10
"""What a session with TLS and a lease needs, with its socket in the kernel. The next reading corrects the estimate."""
RESERVE_SHARE: Final = 8
RESERVE_BYTES_MIN: Final = 16 << 20
RESERVE_BYTES_MAX: Final = 64 << 20
"""The reserve is the limit divided by ``RESERVE_SHARE``, within these bounds. The first scrape alone needs 5 MiB."""
SESSIONS_MIN: Final = 100
READ_PERIOD_S: Final = 1.0
READ_SESSIONS: Final = 32
"""The memory is also read whenever the number of sessions has grown by this much."""


class Capacity:
    """Decides how many sessions fit, without any I/O."""

    def __init__(self) -> None:
        self._had: dict[int, int] = {}
        """The most sessions that the node has had, by the number of binary digits of the bytes that were free then."""

    def after(self, memory: Memory, sessions: int, most: int = 0) -> int:
        """Note a reading, and return how many sessions the node may have.

        Args:
            sessions: The number of sessions when the reading began.
            most: The highest number since the previous reading.
        """
        reserve_bytes = min(max(RESERVE_BYTES_MIN, memory.limit_bytes // RESERVE_SHARE), RESERVE_BYTES_MAX)
        digits = min(memory.free_bytes, reserve_bytes).bit_length()
        self._had[digits] = max(sessions, most, self._had.get(digits, 0))
        had = max(count for digits_then, count in self._had.items() if digits_then <= digits + 1)
        return max(SESSIONS_MIN, had, sessions + (memory.free_bytes - reserve_bytes) // SESSION_BYTES)


_own_cgroups: Final = functools.cache(find_cgroups)


class MemoryWatch:
    """Follows the memory of this process.

    Args:
        read: Called in the thread. Returns None if there is no limit.

    Attributes:
        sessions_max: How many sessions fit, according to the latest reading. Infinite without a limit.
        memory: The latest reading.
    """

    def __init__(self, read: Callable[[], Memory | None] = lambda: read_tightest(_own_cgroups())) -> None:
        self._read = read
        self._capacity = Capacity()
        self._worker = Worker("memory")
        self._timer: asyncio.TimerHandle | None = None
        self._sessions = self._fewest = self._most = 0
        """The number of sessions, and its lowest and highest value since the last reading began."""
        self.sessions_max = math.inf
        self.memory: Memory | None = None

    def count(self, sessions: int) -> None:
        """Note that the number of sessions has changed."""
        self._sessions = sessions
        self._fewest = min(self._fewest, sessions)
        self._most = max(self._most, sessions)
        if self._timer is None or sessions - self._fewest >= READ_SESSIONS:
            self._begin_reading()

    def count_handshakes(self, handshakes: int) -> None:
        """Note the number of unfinished handshakes. Many can begin before the first becomes a session."""
        if self._timer is None and handshakes >= SESSIONS_MIN // 2:
            self._begin_reading(is_wanted=True)

    def close(self) -> None:
        """Stop reading, until the next call of ``count``."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _begin_reading(self, *, is_wanted: bool = False) -> None:
        self.close()
        most = self._most
        sessions = self._fewest = self._most = self._sessions
        if is_wanted or most >= SESSIONS_MIN // 2:
            loop = asyncio.get_running_loop()
            self._timer = loop.call_later(READ_PERIOD_S, self._begin_reading)

            def read() -> None:
                call_on_loop(loop, functools.partial(self._note, self._read(), sessions=sessions, most=most))

            self._worker.submit(read, key="read")

    def _note(self, memory: Memory | None, sessions: int, most: int) -> None:
        self.memory = memory
        self.sessions_max = math.inf if memory is None else self._capacity.after(memory, sessions=sessions, most=most)
