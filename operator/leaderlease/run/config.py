"""The settings of ``leaderlease run``, and the errors for a command that cannot be started."""

import math
import os
import shutil
import signal
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from leaderlease.base.parsing.names import parse_identity
from leaderlease.client.jobs.job_call import Job
from leaderlease.client.queries import Duration
from leaderlease.errors import ConfigError, LeaderLeaseError
from leaderlease.run import nesting, signals
from leaderlease.run.singleton.state import State

INTERPRETER_BYTES_MAX: Final = 256
"""Maximum length of a script's shebang line, matching the kernel's limit."""


class CommandNotFound(LeaderLeaseError):
    """The command was not found. The exit code, 127, follows the shell convention."""

    exit_code = 127
    code = "command"


class CommandNotExecutable(LeaderLeaseError):
    """The command exists but cannot be executed. The exit code, 126, follows the shell convention."""

    exit_code = 126
    code = "command"


@dataclass(frozen=True, slots=True)
class RunConfig:
    """The settings for ``leaderlease run``.

    Attributes:
        argv: CMD and its arguments.
        endpoints: The value of ``--endpoints``, for messages.
        wait_s: How long to wait for the lease, including the time to connect. If None, wait indefinitely. If 0, try
            once.
        hold_s: Minimum time to hold the lease after acquiring it, even if CMD exits sooner.
        is_once: Whether to exit instead of campaigning again if the lease is lost.
        job: The settings of ``--once-per``, which implies ``is_once``.
        releases_on_death: Whether the watchdog releases the lease if this process is killed.
        status_file: The file to write the current lease deadline to. If None, no file is written.
        state: Where to tell the probes of a singleton whether CMD runs.
        is_quiet: Whether to print only errors.
        outer_runs: The ``leaderlease run`` processes that enclose this process.
        ending_signals: The signals that make the wrapper exit while CMD is not running.
        stop_signal: What CMD gets when its term ends. For the wrapper, it means the same as SIGTERM.
        step_down_grace_s: How long CMD has to end after a request to step down.
    """

    argv: tuple[str, ...]
    name: str
    identity: str
    duration: Duration = None
    endpoints: str | None = None
    wait_s: float | None = None
    hold_s: float = 0.0
    is_once: bool = False
    job: Job | None = None
    releases_on_death: bool = False
    status_file: Path | None = None
    state: State | None = None
    is_quiet: bool = False
    outer_runs: nesting.OuterRuns = field(default_factory=nesting.OuterRuns)
    ending_signals: frozenset[int] = signals.ENDING
    stop_signal: int = signal.SIGTERM
    step_down_grace_s: float = math.inf


def check_run_config(config: RunConfig) -> None:
    """Validate the settings and CMD before campaigning, so that mistakes are reported without waiting for the lease.

    Raises:
        ConfigError: A setting is invalid. The error message identifies the setting.
        CommandNotFound: CMD does not exist at the given path or in PATH.
        CommandNotExecutable: The current user cannot execute CMD.
    """
    parse_identity(config.identity, "--identity")
    if config.status_file is not None:
        parent = config.status_file.absolute().parent
        if config.status_file.is_dir() or not parent.is_dir() or not os.access(parent, os.W_OK):
            raise ConfigError(f"--status-file {config.status_file}: must be a file in a writable directory")
    name = config.argv[0]
    places = [Path(name)] if "/" in name else [Path(part or ".") / name for part in os.get_exec_path()]
    found = [place for place in places if _is_file(place)]
    if not found:
        where = "at this path" if "/" in name else "in PATH"
        hint = "; to name a lease, use `leaderlease run --lease NS/NAME -- CMD`" if "--" in config.argv else ""
        raise CommandNotFound(f"{name!r}: command not found {where}{hint}")
    if not any(os.access(place, os.X_OK) for place in found):
        raise CommandNotExecutable(f"{str(found[0])!r}: this user cannot execute it")


def _is_file(place: Path) -> bool:
    """Return whether ``place`` is a file. As in a shell, a path in an inaccessible directory is treated as missing."""
    try:
        return place.is_file()
    except OSError:
        return False


def start_error(name: str, errno: int) -> LeaderLeaseError:
    """Return the error for a command that could not be executed."""
    text = f"{name}: cannot be started: {os.strerror(errno)}{_interpreter(name)}"
    is_missing = FileNotFoundError is type(OSError(errno, ""))
    return CommandNotFound(text) if is_missing else CommandNotExecutable(text)


def _interpreter(name: str) -> str:
    """Return an error message suffix that names a script's interpreter, or an empty string if there is no shebang.

    When the interpreter is missing, the operating system's error mentions only the script.
    """
    try:
        with Path(shutil.which(name) or name).open("rb") as file:
            line = file.readline(INTERPRETER_BYTES_MAX)
    except OSError:
        return ""
    if not line.startswith(b"#!"):
        return ""
    hint = ": save it with Unix line endings" if line.endswith(b"\r\n") else ""
    program = line[2:].decode(errors="replace").strip(" \n")
    return f"; its first line names {program!r}{hint}"
