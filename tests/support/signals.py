"""Restores default signal handling for the processes that a test starts.

A shell makes background jobs ignore SIGINT and SIGQUIT, and ``nohup`` makes them ignore SIGHUP. ``perf`` does so with
SIGUSR2. Child processes inherit this, so a test that sends one of these signals would hang.
"""

import contextlib
import signal
from collections.abc import Iterator

BACKGROUND = (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2)


@contextlib.contextmanager
def heard() -> Iterator[None]:
    """Restore default signal handling for child processes started in this block.

    Signals that the current process ignores stay ignored in this process.
    """
    ignored = [number for number in BACKGROUND if signal.getsignal(number) is signal.SIG_IGN]
    for number in ignored:
        # Unlike SIG_IGN, a handler is not inherited, so the child starts with the default action.
        signal.signal(number, lambda *_: None)
    try:
        yield
    finally:
        for number in ignored:
            signal.signal(number, signal.SIG_IGN)
