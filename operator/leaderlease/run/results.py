"""Decides whether the end of CMD is the result of a scheduled job, or an interruption (J3)."""

import signal
from collections.abc import Set
from typing import Final

from leaderlease.run.signals import ENDING, name_of

SIGNAL_CODES: Final = frozenset(range(128 + 1, 128 + 32)) - {128 + signal.SIGPIPE}
"""The exit codes after an ordinary signal. A shell also reports them for a child that was killed.

A broken pipe is a failure of the command itself, which the next start would only repeat.
"""


def interruption(code: int, *, lost: str, signals: Set[int], has_started: bool, stop_signal: int = 0) -> str:
    """Return why the exit code is no result, or an empty string if it is one.

    Args:
        lost: Why the wrapper has stopped CMD, if it has.
        signals: Those that the wrapper got until just after the exit. A command may obey one, and still exit with 0.
        stop_signal: A further signal that has asked for the end, if any.
    """
    if not has_started:
        return "the command could not be started"
    if lost:
        return "the command was stopped, because its term has ended"
    # The others ask for a reload or a report, and a command that handles them continues.
    if names := sorted(map(name_of, (ENDING & signals) | ({stop_signal} & signals))):
        return f"the command has exited with {code} after {', '.join(names)}"
    return f"the command has exited with {code}, which stands for signal {code - 128}" if code in SIGNAL_CODES else ""
