"""Why work under a lease has not ended normally, and how long the release may then wait for that work (H23)."""

import asyncio
import math
import sys
import threading
import time
import traceback
from dataclasses import dataclass, field
from typing import Final, Self

EXIT_WAIT_MAX_S: Final = 8.0
"""How long one exit waits for releases in total. ``docker stop`` kills a program 10 s after SIGTERM."""


@dataclass(slots=True)
class Exit:
    """One attempt to end the program or a greenlet, which can leave several blocks, one after another.

    Attributes:
        left_s: How long the remaining blocks may wait.
        seen_s: When the exit began or last ended a wait, by ``time.monotonic``.
    """

    left_s: float = EXIT_WAIT_MAX_S
    seen_s: float = field(default_factory=time.monotonic)


_latest = Exit()
"""A handler of ``atexit`` sees no exception, so it continues the latest exit that has left a block."""


class Interruption:
    """The cause of a release that must wait for the time that ``Lease.check`` has allowed.

    Attributes:
        cause: A noun phrase for the log.
        exit: The exit that is under way, if any.
        is_planned: Whether nothing has gone wrong, so that the wait deserves no warning.
        limit_s: The longest wait. A lease that would need a longer one expires.
        logged: The kinds of warning that were given. All shards of a call share one interruption.
    """

    def __init__(self, cause: str, ending: Exit | None = None, *, is_planned: bool = False) -> None:
        self.cause = cause
        self.is_planned = is_planned
        self.exit = ending
        self.limit_s = math.inf if ending is None else ending.left_s
        self.logged: set[str] = set()

    @classmethod
    def by(cls, error: BaseException, *, of_shards: bool = False) -> Self:
        """Return the interruption by an exception."""
        global _latest
        cause = "".join(traceback.format_exception_only(error)).strip()
        ending = None
        if (found := find_exit(error)) is not None:
            # The exception carries it, so a program that survives Ctrl-C has the whole time again at the next one.
            ending = _latest = vars(found).setdefault("_leaderlease_exit", Exit())
            if found is not error:
                cause += f", during {type(found).__name__}"
        return cls(cause + (", which ends all shards of the call" if of_shards else ""), ending)

    @classmethod
    def at_exit(cls) -> Self:
        """Return the interruption by the end of the program."""
        global _latest
        if time.monotonic() - _latest.seen_s > EXIT_WAIT_MAX_S:  # The program has survived that one.
            _latest = Exit()
        return cls("the program exits", _latest)

    @classmethod
    def of_caller(cls) -> Self | None:
        """Return the interruption that the caller handles, as in a ``finally`` or a handler of ``atexit``, if any."""
        if not threading.main_thread().is_alive():
            return cls.at_exit()
        return None if (error := sys.exception()) is None else cls.by(error)

    @classmethod
    def at_once(cls, cause: str) -> Self:
        """Return an interruption after which nobody can wait."""
        return cls(cause, Exit(left_s=0.0))

    def count_wait(self, waited_s: float) -> None:
        """Shorten the waits that follow in the same exit. Concurrent waits count once."""
        if self.exit is not None:
            self.exit.left_s = min(self.exit.left_s, self.limit_s - waited_s)
            self.exit.seen_s = time.monotonic()

    def is_news(self, kind: str) -> bool:
        """Return True the first time that a kind of warning is due."""
        is_first = kind not in self.logged
        self.logged.add(kind)
        return is_first


def cancellations() -> int:
    """Return how many cancellations of the current task are under way or were caught."""
    task = asyncio.current_task()
    return 0 if task is None else task.cancelling()


async def sleep_until_cancelled_again(time_s: float) -> None:
    """Sleep, and leave a cancellation that was requested earlier to the next ``await``.

    A ``TaskGroup`` whose child fails during a cancellation raises that failure, and requests the cancellation again.
    """
    task, earlier = asyncio.current_task(), cancellations()
    try:
        await asyncio.sleep(time_s)
    except asyncio.CancelledError:
        if task is None or not earlier or task.cancelling() > earlier:
            raise
        await asyncio.sleep(time_s)
        task.uncancel()
        task.cancel()


def find_exit(error: BaseException) -> BaseException | None:
    """Return the exit that an exception stands for. A group can contain it, and a failed cleanup can replace it."""
    kinds = (SystemExit, KeyboardInterrupt, getattr(sys.modules.get("greenlet"), "GreenletExit", SystemExit))
    found = None
    errors, seen = [error], set()
    while errors:
        if id(error := errors.pop()) in seen:
            continue
        seen.add(id(error))
        if isinstance(error, kinds):
            found = error  # The oldest counts, because a handler may turn Ctrl-C into ``sys.exit``.
        if error.__context__ is not None:
            errors.append(error.__context__)
        if isinstance(error, BaseExceptionGroup):
            errors += error.exceptions
    return found
