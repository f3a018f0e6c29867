"""What each signal means to ``leaderlease run`` while CMD is not running. While it runs, CMD gets them all."""

import contextlib
import os
import signal
import sys
from collections.abc import Iterable, Set
from typing import Final

from leaderlease.base.parsing.values import refuse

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
"""Signals that make the wrapper exit: at once while it is waiting for the lease, and otherwise with CMD."""
RARE: Final = (signal.SIGPWR, *range(signal.SIGRTMIN, signal.SIGRTMAX + 1)) if sys.platform == "linux" else ()
"""Signals that a singleton also handles, because its image can name them as ``STOPSIGNAL``."""


def parse_signal(text: str, field: str) -> int:
    """Return the number of a signal that is written as in ``lifecycle.stopSignal`` or ``STOPSIGNAL``.

    Raises:
        ConfigError: There is no such signal.
    """
    numbers = {name_of(number): int(number) for number in signal.valid_signals()}
    numbers |= {str(number): number for number in numbers.values()}
    numbers |= {name: int(number) for name, number in signal.Signals.__members__.items()}
    if sys.platform == "linux":
        numbers |= {f"SIGRTMAX-{signal.SIGRTMAX - number}": number for number in RARE if number >= signal.SIGRTMIN}
    number = numbers.get(text.upper()) or numbers.get(f"SIG{text.upper()}")
    return number or refuse(field, text, "a signal, such as SIGQUIT")


def name_of(number: int) -> str:
    """Return the name of a signal. Python has none for most real-time signals."""
    return signal.Signals(number).name if number in signal.Signals else f"SIGRTMIN+{number - signal.SIGRTMIN}"


def ending_signals() -> frozenset[int]:
    """Return ``ENDING``, with SIGHUP if this process has a terminal. Without one, SIGHUP asks a service to reload.

    Call this at the start, because a terminal that has hung up can no longer be found.
    """
    has_terminal = any(map(os.isatty, range(3)))
    with contextlib.suppress(OSError):
        os.close(os.open("/dev/tty", os.O_RDONLY | os.O_NONBLOCK))
        has_terminal = True
    return ENDING | {signal.SIGHUP} if has_terminal else ENDING


def handled_signals(stop_signal: int, *, is_singleton: bool) -> list[int]:
    """Return the signals to handle. Those that were ignored at the start, as with nohup, stay ignored, also in CMD."""
    numbers = {*FORWARDED, *(RARE if is_singleton else ()), stop_signal} - {signal.SIGKILL, signal.SIGSTOP}
    return [number for number in numbers if signal.getsignal(number) is not signal.SIG_IGN]


def survive_all_but(ending: Set[int], handled: Iterable[int]) -> None:
    """Keep the other signals from killing this process before its event loop handles them."""
    for number in set(handled) - ending:
        # CMD would inherit SIG_IGN, but not a handler.
        signal.signal(number, lambda _number, _frame: None)
