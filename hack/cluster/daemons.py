"""Processes that outlive the driver. Each starts in a cgroup, by which the driver finds it again."""

import os
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from cluster import cgroups
from cluster.shell import system_path

STARTS_MAX: Final = 20
RESTART_DELAY_S: Final = 1


def restarting(*command: str | Path) -> list[str]:
    """Return a command that starts ``command`` again when it ends, as systemd or a kubelet would.

    The scheduler, for example, ends if the API server is killed during a binding.
    """
    loop = f'for _ in $(seq {STARTS_MAX}); do "$@"; sleep {RESTART_DELAY_S}; done'
    return ["sh", "-c", loop, "restarting", *map(str, command)]


def start(command: Sequence[str | Path], *, groups: Sequence[Path], log: Path, path: Sequence[Path] = ()) -> int:
    """Start a daemon and return its process id.

    Args:
        command: The program and its arguments.
        groups: The folders of its cgroups, which are created.
        log: Receives its output.
        path: Folders to put first on its PATH.
    """

    def enter() -> None:
        for group in groups:
            (group / "cgroup.procs").write_text(str(os.getpid()))

    for group in groups:
        cgroups.create(group)
    log.parent.mkdir(exist_ok=True)
    with log.open("ab") as output:
        return subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            cwd="/",
            env={"PATH": ":".join([*map(str, path), system_path()])},  # no proxy settings, for example
            start_new_session=True,
            preexec_fn=enter,
        ).pid
