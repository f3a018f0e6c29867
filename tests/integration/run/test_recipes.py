"""Tests of the recipes in docs/run.md that need no root."""

import shlex
import shutil
import socket
from pathlib import Path

import pytest

from support.manual import block
from support.prerequisites import require
from support.recipes import Recipes
from support.waiting import until


def test_crontab_recipe_runs_job_once_across_three_hosts(recipes: Recipes, tmp_path: Path) -> None:
    line = next(one for one in block("run.md", "crontab").splitlines() if " root " in one)
    words = shlex.split(line)[6:]
    log = tmp_path / "log"
    hosts = [recipes.start(words, f"echo $LEASE_PERIOD >> {log}", identity=name) for name in ("alice", "bob", "carol")]
    assert [host.exit_code() for host in hosts] == [0, 0, 0]
    periods = log.read_text().split()
    assert len(periods) == len(set(periods)) > 0  # A second period can begin at midnight.


def test_ci_recipe_works_without_a_terminal(recipes: Recipes) -> None:
    job = recipes.start(
        shlex.split(block("run.md", "sh", "ci/deploy")), "tty; echo term $LEASE_TERM; exit 7", "setsid", "--wait"
    )
    assert job.exit_code() == 7
    assert "not a tty" in job.output
    assert "term 1" in job.output


@pytest.mark.slow
def test_systemd_recipe_passes_activation_socket_to_command(recipes: Recipes, tmp_path: Path) -> None:
    require(shutil.which("systemd-socket-activate"), "no systemd-socket-activate")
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
