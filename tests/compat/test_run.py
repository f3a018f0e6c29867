"""``leaderlease run`` gives its command the same environment variables and status file as in the latest release."""

import json
from typing import Any

import pytest

from compat.promises import PROMISES
from compat.shell import Shell, boottime_ms
from support.waiting import until
from support.wrappers import is_alive

SHOW = 'env | grep ^LEASE_; until [ -s "$LEASE_STATUS_FILE" ]; do sleep 0.02; done; cat "$LEASE_STATUS_FILE"'


def seen_by_the_command(shell: Shell, lease: str, duration: str) -> tuple[dict[str, str], Any]:
    """Return the environment variables and status file contents that a command sees under ``leaderlease run``."""
    status_file = shell.home / "status.json"
    flags = ("--lease", lease, "--identity", "alice", "--duration", duration, "-q", "--status-file", status_file)
    ran = shell.run("run", *flags, "--", "sh", "-c", SHOW)
    assert ran.code == 0, ran.err
    assert not status_file.exists()
    *variables, status = ran.out.splitlines()
    return dict(line.split("=", 1) for line in variables), json.loads(status)


def test_command_receives_lease_name_term_deadline_and_status_file(shell: Shell) -> None:
    before_ms = boottime_ms()
    variables, status = seen_by_the_command(shell, "run/timed", "10s")
    assert (variables["LEASE_NAME"], variables["LEASE_TERM"]) == ("run/timed", "1")
    assert variables["LEASE_MARKS"]
    assert variables["LEASE_STATUS_FILE"] == str(shell.home / "status.json")
    # This checks the clock and the unit, and holds however slow the machine is.
    assert before_ms < int(variables["LEASE_DEADLINE"]) < boottime_ms() + 10_000
    PROMISES.check_shape("files.run status", status)


def test_command_receives_no_deadline_for_permanent_lock(shell: Shell) -> None:
    variables, status = seen_by_the_command(shell, "run/permanent", "never")
    assert (variables["LEASE_DEADLINE"], status["deadline_ms"]) == ("never", None)
    PROMISES.check_shape("files.run status", status)


def test_lease_is_held_for_minimum_hold_time_even_after_command_exits(shell: Shell) -> None:
    pid_file = shell.home / "pid"
    holder = shell.campaign("run/kept", "--hold-at-least", "1h", command=("sh", "-c", "echo $$ > new; mv new pid"))
    until("the command has exited", lambda: pid_file.exists() and not is_alive(int(pid_file.read_text())))
    assert shell.run("run", "--lease", "run/kept", "--wait", "1", "--", "true").code == 75
    assert holder.is_running


@pytest.mark.parametrize("code", [0, 7])
def test_run_returns_exit_code_of_command_after_minimum_hold_time(shell: Shell, code: int) -> None:
    ran = shell.run("run", "--lease", "run/over", "--hold-at-least", "0.5s", "--", "sh", "-c", f"exit {code}")
    assert ran.code == code, ran.err


@pytest.mark.parametrize(
    ("flags", "part"), [(("--keys",), "jobs/report-42"), (("--shards", "4"), "queues/3")], ids=["key", "shard"]
)
def test_command_receives_the_name_and_term_of_a_key_or_shard(shell: Shell, flags: tuple[str, ...], part: str) -> None:
    shell.json("declare", f"run/{part.partition('/')[0]}", "--duration", "1m", *flags)
    variables, status = seen_by_the_command(shell, f"run/{part}", "1m")
    assert (variables["LEASE_NAME"], variables["LEASE_TERM"]) == (f"run/{part}", "1")
    PROMISES.check_shape("files.run status", status)


def test_run_finds_the_nodes_and_its_lease_in_the_directory_of_a_pod(shell: Shell) -> None:
    files = {"endpoints": shell.endpoints, "namespace": "run", "lease": "pod", "pod-uid": "uid-0", "token": "unused"}
    for name, content in files.items():
        (shell.home / name).write_text(content)
    pod = {"LEADERLEASE_POD_DIR": str(shell.home), "POD_NAME": "web-0", "POD_NAMESPACE": "run", "POD_UID": "uid-0"}
    ran = Shell(shell.home).run("run", "--", "printenv", "LEASE_NAME", **pod)
    assert (ran.code, ran.out) == (0, "run/pod\n"), ran.err
