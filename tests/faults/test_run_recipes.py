"""Tests of the recipes in docs/run.md that need systemd tools or PID namespaces. Docker itself is not used."""

import shlex
import shutil
import socket
import subprocess
from pathlib import Path

import yaml

from support.manual import block
from support.prerequisites import require
from support.recipes import Recipes
from support.waiting import until

ALONE = ("unshare", "--pid", "--fork", "--kill-child", "--mount-proc")


require(shutil.which("systemd-socket-activate"), "no systemd-socket-activate")
require(not subprocess.run([*ALONE, "true"], capture_output=True).returncode, "no process namespaces")


def test_systemd_recipe_passes_activation_socket_to_command(recipes: Recipes, tmp_path: Path) -> None:
    line = next(one for one in block("run.md", "ini").splitlines() if one.startswith("ExecStart="))
    place = tmp_path / "socket"
    variables = [word for name in ("PATH", "LEADERLEASE_ENDPOINTS") for word in ("-E", name)]
    unit = recipes.start(
        shlex.split(line.partition("=")[2]),
        "echo sockets $LISTEN_FDS, mine $((LISTEN_PID == $$))",
        "systemd-socket-activate",
        "-l",
        str(place),
        *variables,
    )
    until("it listens", place.exists)
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(str(place))
        assert unit.exit_code() == 0, unit.output
    assert "sockets 1, mine 1" in unit.output


def test_systemd_recipe_sends_sigterm_only_to_wrapper() -> None:
    """The wrapper forwards SIGTERM. With the default ``KillMode``, the command would receive it twice."""
    assert "KillMode=mixed" in block("run.md", "ini").splitlines()


def test_wrapper_as_pid_1_forwards_signals_and_exit_code(recipes: Recipes) -> None:
    """The container recipe needs no init process, because the wrapper works correctly as PID 1."""
    service = yaml.safe_load(block("run.md", "yaml"))["services"]["billing"]
    command = "trap 'exit 5' TERM; (sleep 0.1 &); kill -TERM 1; while :; do sleep 0.1; done"
    container = recipes.start(service["command"], command, *ALONE)
    assert container.exit_code() == 5, container.output
