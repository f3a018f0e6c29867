"""The recipes of docs/run.md that need systemd's tools or process namespaces; Docker itself is not asked."""

import shlex
import shutil
import socket
import subprocess
from pathlib import Path

import pytest
import yaml

from support.levels import require
from support.manual import block
from support.recipes import Recipes
from support.waiting import until

ALONE = ("unshare", "--pid", "--fork", "--kill-child", "--mount-proc")

pytestmark = pytest.mark.process

require("process", shutil.which("systemd-socket-activate"), "no systemd-socket-activate")
require("process", not subprocess.run([*ALONE, "true"], capture_output=True).returncode, "no process namespaces")


def test_a_unit_hands_its_socket_to_the_command(recipes: Recipes, tmp_path: Path) -> None:
    """The first connection starts the wrapper, and the socket is the command's."""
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


def test_a_unit_sends_sigterm_to_the_wrapper_alone() -> None:
    """The wrapper passes it on. By default, systemd would also send it to the command."""
    assert "KillMode=mixed" in block("run.md", "ini").splitlines()


def test_a_container_needs_no_init(recipes: Recipes) -> None:
    """The wrapper is process 1 there: it passes signals on, and ends with the command's code."""
    service = yaml.safe_load(block("run.md", "yaml"))["services"]["billing"]
    command = "trap 'exit 5' TERM; (sleep 0.1 &); kill -TERM 1; while :; do sleep 0.1; done"
    container = recipes.start(service["command"], command, *ALONE)
    assert container.exit_code() == 5, container.output
