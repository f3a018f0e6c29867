"""Running other programs, waiting, and saying what went wrong."""

import os
import shlex
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

COMMAND_TIMEOUT_S: Final = 120.0
INSTALL_TIMEOUT_S: Final = 1200.0
"""For a command that downloads or builds."""
POLL_S: Final = 0.1
ERROR_LINES_MAX: Final = 20


class ClusterError(Exception):
    """The driver cannot continue. The text is for the user."""


def say(text: str) -> None:
    """Report progress. Standard output is kept for results."""
    print(f"cluster: {text}", file=sys.stderr, flush=True)


def system_path() -> str:
    """Return PATH with the folders of ip and iptables, which not every user has on it."""
    return f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin"


def tail(text: str) -> str:
    """Return the last lines of a text."""
    return "\n".join(text.splitlines()[-ERROR_LINES_MAX:])


def run(*command: str | Path, stdin: str = "", cwd: Path | None = None, timeout_s: float = COMMAND_TIMEOUT_S) -> str:
    """Run a command and return its standard output.

    Raises:
        ClusterError: It is missing, failed or took too long.
    """
    words = [str(word) for word in command]
    environ = {**os.environ, "PATH": system_path()}
    try:
        done = subprocess.run(
            words, input=stdin, capture_output=True, text=True, cwd=cwd, env=environ, timeout=timeout_s
        )
    except FileNotFoundError:
        raise ClusterError(f"{words[0]} is not installed") from None
    except subprocess.TimeoutExpired:
        raise ClusterError(f"`{shlex.join(words)}` did not end within {timeout_s:g} s") from None
    if done.returncode:
        raise ClusterError(f"`{shlex.join(words)}` failed:\n{tail(done.stdout + done.stderr)}")
    return done.stdout


def succeeds(*command: str | Path) -> bool:
    """Run a command and tell whether it succeeded."""
    try:
        run(*command)
    except ClusterError:
        return False
    return True


def until(what: str, look: Callable[[], object], timeout_s: float, log: Path | None = None) -> None:
    """Wait until ``look`` returns something true.

    Raises:
        ClusterError: It did not in time. The text has ``what`` and the end of the log.
    """
    deadline = time.monotonic() + timeout_s
    while not look():
        if time.monotonic() > deadline:
            shown = f"; {log} ends with:\n{tail(log.read_text(errors='replace'))}" if log and log.exists() else ""
            raise ClusterError(f"not within {timeout_s:g} s: {what}{shown}")
        time.sleep(POLL_S)
