"""What each signal means to ``leaderlease run`` while CMD is not running. While it runs, CMD gets them all."""

import contextlib
import os
import signal
from typing import Final

FORWARDED: Final = (
    signal.SIGTERM,
    signal.SIGINT,
    signal.SIGHUP,
    signal.SIGQUIT,
    signal.SIGUSR1,
    signal.SIGUSR2,
    signal.SIGWINCH,
)
ENDING: Final = frozenset({signal.SIGTERM, signal.SIGINT, signal.SIGQUIT})
"""Signals that make the wrapper exit while it is waiting for the lease.

While CMD is running, only SIGTERM prevents the wrapper from campaigning again.
"""


def ending_signals() -> frozenset[signal.Signals]:
    """Return ``ENDING``, with SIGHUP if this process has a terminal. Without one, SIGHUP asks a service to reload.

    Call this at the start, because a terminal that has hung up can no longer be found.
    """
    has_terminal = any(map(os.isatty, range(3)))
    with contextlib.suppress(OSError):
        os.close(os.open("/dev/tty", os.O_RDONLY | os.O_NONBLOCK))
        has_terminal = True
    return ENDING | {signal.SIGHUP} if has_terminal else ENDING


def handled_signals() -> list[signal.Signals]:
    """Return the signals to handle. Those that were ignored at the start, as with nohup, stay ignored, also in CMD."""
    return [number for number in FORWARDED if signal.getsignal(number) is not signal.SIG_IGN]


def survive_all_but(ending: frozenset[signal.Signals]) -> None:
    """Keep the other signals from killing this process before its event loop handles them."""
    for number in set(handled_signals()) - ending:
        # CMD would inherit SIG_IGN, but not a handler.
        signal.signal(number, lambda _number, _frame: None)
