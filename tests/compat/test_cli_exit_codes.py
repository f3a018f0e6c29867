"""Commands keep the exit codes documented in the latest release."""

import os
import shlex
import signal
import subprocess

import pytest

from compat.shell import Shell, until_printed
from leaderlease import blocking
from support.program import free_ports
from support.releases import CURRENT
from support.waiting import PATIENCE_S, until
from support.wrappers import children

CASES = {
    "status with a majority": (0, "status"),
    "get of an unknown lease": (1, "get code/nobody"),
    "an invalid lease name": (2, "get nobody"),
    "an unknown flag": (2, "get --nothing"),
    "an unknown command": (2, "nothing"),
    "an invalid duration": (2, "declare code/x --duration soon"),
    "get without a node": (69, "get --endpoints {closed}"),
    "status without a node": (69, "status --endpoints {closed}"),
    "verify of a term that is not current": (76, "verify code/nobody 1"),
    "transfer without a holder": (77, "transfer code/nobody"),
    "release without a holder": (77, f"release code/nobody --nonce {'0' * 32}"),
    "node inspect without data": (78, "node inspect nothing"),
    "run of a command that fails": (7, "run --lease code/run -- sh -c 'exit 7'"),
    "run of a command that gets SIGTERM": (143, "run --lease code/run -- sh -c 'kill -TERM $$'"),
    "run of a command that does not exist": (127, "run --lease code/run -- /nothing"),
    "run of a file that is not executable": (126, "run --lease code/run -- ./text"),
    "run without a command": (2, "run --lease code/run"),
    "run with a time limit and without a node": (69, "run --lease code/run --endpoints {closed} --wait 0.3 -- true"),
}


@pytest.mark.parametrize(("code", "line"), list(CASES.values()), ids=list(CASES))
def test_command_exit_code_is_unchanged(shell: Shell, code: int, line: str) -> None:
    (shell.home / "text").write_text("text")
    ran = shell.run(*shlex.split(line.format(closed=f"127.0.0.1:{free_ports(1)[0]}")))
    assert ran.code == code, ran.err


def test_run_exits_with_77_when_its_identity_is_not_admitted(shell: Shell) -> None:
    shell.json("declare", "code/refused", "--identity", "somebody")
    assert shell.run("run", "--lease", "code/refused", "--", "true").code == 77


def test_run_exits_with_75_when_it_is_not_elected_in_time(shell: Shell) -> None:
    with blocking.connect(shell.endpoints) as client, client.lead("code/busy", "alice"):
        assert shell.run("run", "--lease", "code/busy", "--wait", "1", "--", "true").code == 75


def test_transfer_exits_with_75_when_the_holder_does_not_stop_in_time(shell: Shell) -> None:
    command = ("sh", "-c", "trap '' TERM; echo ignoring SIGTERM; sleep 600")
    until_printed(shell.campaign("code/slow", "--duration", "1m", command=command), "ignoring SIGTERM")
    assert shell.run("transfer", "code/slow", "--wait", "200ms").code == 75


def test_run_exits_with_143_on_sigterm_while_waiting_for_lease(shell: Shell) -> None:
    with blocking.connect(shell.endpoints) as client, client.lead("code/campaign", "alice"):
        candidate = shell.campaign("code/campaign")
        until("it waits", lambda: client.get("code/campaign").candidates)
        assert candidate.stop() == 143


def test_run_with_the_once_flag_exits_with_76_when_the_lease_is_transferred(shell: Shell) -> None:
    holder = shell.hold("code/once", "--once")
    shell.run("transfer", "code/once", "--wait", "0")
    assert holder.exit_code() == 76


def test_run_exits_with_70_when_its_watchdog_is_killed(shell: Shell) -> None:
    holder = shell.campaign("code/watchdog", command=("sh", "-c", "echo working; exec sleep 600"))
    until_printed(holder, "working")
    os.kill(children(holder.process.pid)[0], signal.SIGKILL)
    assert holder.exit_code() == 70


def test_command_exits_with_141_on_broken_pipe(shell: Shell) -> None:
    with blocking.connect(shell.endpoints) as client:
        client.acquire("code/listed", "alice").release()
    reading, writing = os.pipe()
    os.close(reading)
    with os.fdopen(writing, "w") as pipe:
        done = subprocess.run([*CURRENT.command, "get"], stdout=pipe, env=shell.environment(), timeout=PATIENCE_S)
    assert done.returncode == 141
