"""The simulator's event loop: virtual time, an event heap, a random generator and a trace.

- Everything is an event, and simultaneous events run in the order in which they were scheduled. The seed therefore
  determines the run, on any machine and with any hash seed.
- An event belongs to a process or to the world. A dead process runs no events. A paused process runs its backlog in
  order when it resumes.
- A process can be set to crash after a given number of its own events, and so between any two of them.
"""

import hashlib
import random
from collections.abc import Callable
from heapq import heappop as _pop
from heapq import heappush as _push
from typing import Any

Call = Callable[[], None]


class Clock:
    """The three clocks of one machine, in milliseconds, each with its own rate.

    Args:
        raw: The rate of CLOCK_MONOTONIC_RAW relative to true time.
        boot: The rate of CLOCK_BOOTTIME, which keeps running while the machine is suspended.
        mono: The rate of CLOCK_MONOTONIC, which the event loop uses only to schedule callbacks.
        since_ms: When the machine was started.
    """

    def __init__(self, raw: float, boot: float, mono: float, since_ms: float) -> None:
        self.rates = (raw, boot, mono)
        self.since_ms = since_ms
        self.suspended_ms = 0.0
        self.suspended_since: float | None = None

    def wake(self, now: float) -> None:
        """End a suspend, if there is one."""
        if self.suspended_since is not None:
            self.suspended_ms += now - self.suspended_since
            self.suspended_since = None

    def _awake_ms(self, now: float) -> float:
        if self.suspended_since is None:
            return now - self.since_ms - self.suspended_ms
        return self.suspended_since - self.since_ms - self.suspended_ms

    def raw_ms(self, now: float) -> float:
        """Return CLOCK_MONOTONIC_RAW."""
        return 1_000.0 + self._awake_ms(now) * self.rates[0]

    def boot_ms(self, now: float) -> float:
        """Return CLOCK_BOOTTIME."""
        return 1_000.0 + (now - self.since_ms) * self.rates[1]

    def mono_ms(self, now: float) -> float:
        """Return CLOCK_MONOTONIC."""
        return 1_000.0 + self._awake_ms(now) * self.rates[2]


class Timer:
    """A scheduled call, which is also the handle that ``call_later`` returns to production code."""

    __slots__ = ("call", "process")

    def __init__(self, call: Call | None, process: Process | None) -> None:
        self.call = call
        self.process = process

    def cancel(self) -> None:
        """Cancel the call."""
        self.call = None


class Process:
    """A simulated node or client process."""

    __slots__ = ("_engine", "backlog", "clock", "host", "is_dead", "is_stopped", "left", "name", "on_countdown")

    def __init__(self, engine: Engine, name: str, host: str, clock: Clock) -> None:
        self._engine = engine
        self.name = name
        self.host = host
        self.clock = clock
        self.is_dead = False
        self.is_stopped = False
        self.backlog: list[Timer] = []
        self.left = 0
        self.on_countdown: Call | None = None

    def stop(self) -> None:
        """Pause the process, as SIGSTOP or a suspend does."""
        self.is_stopped = True

    def go_on(self) -> None:
        """Resume the process and run its backlog in order."""
        self.is_stopped = False
        backlog, self.backlog = self.backlog, []
        for timer in backlog:
            self._engine.plan(0.0, timer)

    def later(self, delay_ms: float, call: Call) -> Timer:
        """Schedule ``call`` to run in this process after ``delay_ms``, measured by its simulated CLOCK_MONOTONIC."""
        return self._engine.later(delay_ms / self.clock.rates[2] if delay_ms > 0 else 0.0, call, self)

    def soon(self, call: Call) -> None:
        """Schedule a call after all events that are already due."""
        self._engine.later(0.0, call, self)


class Loop:
    """The subset of the event loop interface that ``node/connections/connection.py`` uses."""

    def __init__(self, engine: Engine, process: Process) -> None:
        self._engine = engine
        self._process = process

    def time(self) -> float:
        """Return the simulated machine's CLOCK_MONOTONIC in seconds, like asyncio's ``loop.time()``."""
        return self._process.clock.mono_ms(self._engine.now) / 1000

    def call_soon(self, call: Callable[..., Any], *args: Any) -> None:
        """Schedule a call for the next loop iteration."""
        self._process.soon(lambda: call(*args))

    def call_later(self, delay_s: float, call: Callable[..., Any], *args: Any) -> Timer:
        """Schedule a call after ``delay_s`` seconds."""
        return self._process.later(delay_s * 1000, lambda: call(*args))


class Engine:
    """The event scheduler.

    Args:
        seed: The seed that determines the whole run.
        trace: An optional callback that receives readable trace lines.
    """

    def __init__(self, seed: str, trace: Callable[[str], None] | None = None) -> None:
        self.random = random.Random(seed)
        self.now = 0.0
        self.events = 0
        self.trace = trace
        self.after_step: Call = lambda: None
        """Called after every event, also after one at which a process has crashed instead."""
        self._heap: list[tuple[float, int, Timer]] = []
        self._count = 0
        self._hash = hashlib.blake2b(digest_size=16)

    def plan(self, delay_ms: float, timer: Timer) -> None:
        """Schedule an existing timer to fire after ``delay_ms``."""
        self._count += 1
        _push(self._heap, (self.now + delay_ms, self._count, timer))

    def later(self, delay_ms: float, call: Call, process: Process | None = None) -> Timer:
        """Schedule a call after ``delay_ms`` of simulated time, unaffected by clock drift."""
        return self.at(self.now + delay_ms, call, process)

    def at(self, at_ms: float, call: Call, process: Process | None = None) -> Timer:
        """Schedule a call at an absolute time, which avoids rounding errors that could reorder simultaneous events."""
        timer = Timer(call, process)
        self._count = count = self._count + 1
        _push(self._heap, (at_ms, count, timer))
        return timer

    def say(self, who: str, text: str) -> None:
        """Add a log line to the run's hash and, if tracing is enabled, to the trace."""
        self._hash.update(f"{self.now:.6f} {who} {text}\n".encode())
        if self.trace is not None:
            self.trace(f"{self.now:13.3f} {who:5} {text}")

    def note(self, data: bytes) -> None:
        """Add ``data`` to the hash that identifies the run."""
        self._hash.update(data)

    def digest(self) -> str:
        """Return a hash of the run so far. Identical runs have the same hash."""
        return self._hash.hexdigest()

    def run(self, until_ms: float) -> None:
        """Run all events up to ``until_ms``."""
        heap = self._heap
        while heap and heap[0][0] <= until_ms:
            self.now, _, timer = _pop(heap)
            call, process = timer.call, timer.process
            if call is None:
                continue
            if process is not None:
                if process.is_dead:
                    continue
                if process.is_stopped:
                    process.backlog.append(timer)
                    continue
                if process.on_countdown is not None:
                    process.left -= 1
                    if process.left <= 0:
                        die, process.on_countdown = process.on_countdown, None
                        die()
                        self.after_step()
                        continue
            self.events += 1
            call()
            self.after_step()
        self.now = max(self.now, until_ms)
