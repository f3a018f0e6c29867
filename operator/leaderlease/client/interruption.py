"""Why work under a lease has not ended normally, and how long the release may then wait for that work (H23)."""

import math
import sys
import traceback
from dataclasses import dataclass
from typing import Final, Self

EXIT_WAIT_MAX_S: Final = 8.0
"""How long one exit waits for releases in total. ``docker stop`` kills a program 10 s after SIGTERM."""


@dataclass(slots=True)
class Exit:
    """One attempt to end the program or a greenlet, which can leave several blocks, one after another.

    Attributes:
        left_s: How long the remaining blocks may wait.
    """

    left_s: float = EXIT_WAIT_MAX_S


_latest = Exit()
"""A handler of ``atexit`` sees no exception, so it continues the latest exit that has left a block."""


class Interruption:
    """The cause of a release that must wait for the time that ``Lease.check`` has allowed.

    Attributes:
        cause: A noun phrase for the log.
        exit: The exit that is under way, if any.
        limit_s: The longest wait. A lease that would need a longer one expires.
    """

    def __init__(self, cause: str, ending: Exit | None = None) -> None:
        self.cause = cause
        self.exit = ending
        self.limit_s = math.inf if ending is None else ending.left_s

    @classmethod
    def by(cls, error: BaseException) -> Self:
        """Return the interruption by an exception."""
        return cls("".join(traceback.format_exception_only(error)).strip(), _find_exit(error))

    @classmethod
    def at_exit(cls) -> Self:
        """Return the interruption by the end of the program."""
        return cls("the program exits", _latest)

    def count_wait(self, waited_s: float) -> None:
        """Shorten the waits that follow in the same exit. Concurrent waits count once."""
        if self.exit is not None:
            self.exit.left_s = min(self.exit.left_s, self.limit_s - waited_s)


def _find_exit(error: BaseException) -> Exit | None:
    """Return the exit that an exception stands for. A group can contain it, and a failed cleanup can replace it."""
    global _latest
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
    if found is None:
        return None
    # The exception carries it, so a program that survives Ctrl-C has the whole time again at the next one.
    ending: Exit = vars(found).setdefault("_leaderlease_exit", Exit())
    _latest = ending
    return ending
