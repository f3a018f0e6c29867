"""Tests that a nested `leaderlease run` is refused only when it asks for a lease held by an enclosing run."""

import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from support.durations import LONG_LEASE
from support.processes import Quorum
from support.refusals import names
from support.tables import first_in_ci
from support.waiting import PATIENCE_S
from support.wrappers import SHELL, Runs, end, next_line

WARNING = "leaderlease: warning: "


def inner(lease: str, *options: str) -> list[str]:
    """Return the arguments of a quiet `leaderlease run`, without the command."""
    return [
        sys.executable,
        "-m",
        "leaderlease",
        "run",
        "-q",
        "--lease",
        lease,
        "--duration",
        LONG_LEASE,
        *options,
        "--",
    ]


@pytest.mark.parametrize("is_through_another", first_in_ci([False, True]))
def test_inner_run_is_refused_when_outer_run_holds_same_lease(runs: Runs, is_through_another: bool) -> None:
    between = inner("test/between") if is_through_another else []
    command = shlex.join([*between, *inner(runs.lease), "true"])
    code, _, err = end(runs.start(*SHELL, f"exec {command}", options=("-q", "--identity", "alice")))
    assert code == 2, err
    names(err, runs.lease, "term 1", "leaderlease run")


@pytest.mark.slow
@pytest.mark.parametrize("wait", ["0", "5s"])
def test_nested_run_with_a_wait_time_is_refused(runs: Runs, wait: str) -> None:
    code, _, err = end(runs.start(*inner(runs.lease, "--wait", wait), "true", options=("-q",)))
    assert code == 2, err


@pytest.mark.slow
@pytest.mark.parametrize(("script", "options"), [("exec {}", ()), ("{}; exit $?", ("--identity", "alice"))])
def test_nested_run_is_detected_even_if_the_environment_is_cleared(
    runs: Runs, script: str, options: tuple[str, ...]
) -> None:
    """`env -i` and `sudo` remove the variables set by the outer run."""
    endpoints = ",".join(runs.quorum.endpoints)
    command = shlex.join(["env", "-i", *inner(runs.lease, "--wait", "0", "--endpoints", endpoints), "true"])
    code, _, err = end(runs.start(*SHELL, script.format(command), options=options))
    assert code == 2, err


@pytest.mark.slow
def test_nested_run_may_ask_for_same_lease_name_in_another_cluster(runs: Runs, nodes: Quorum) -> None:
    elsewhere = Runs(nodes, runs.lease, runs.directory)
    try:
        holder = elsewhere.start(*SHELL, "echo ready; exec sleep 300", options=("--identity", "alice"))
        assert next_line(holder) == "ready"
        command = inner(runs.lease, "--wait", "0", "--endpoints", ",".join(nodes.endpoints))
        code, _, err = end(runs.start(*command, "true", options=("--identity", "alice")))
        assert (code, WARNING in err) == (75, False), err
        holder.terminate()
        end(holder)
        assert end(runs.start(*command, "echo", "ran", options=("-q",))) == (0, "ran\n", "")
    finally:
        elsewhere.close()


@pytest.mark.slow
def test_process_that_outlives_the_outer_run_gets_the_lease(runs: Runs) -> None:
    """Like an `at` job, the process inherits the environment of the outer run.

    The inherited variables have no effect once the outer run has released the lease.
    """
    outer = runs.start(*SHELL, 'echo "$LEASE_MARKS"; read', stdin=subprocess.PIPE)
    variables = {"LEASE_MARKS": next_line(outer), "LEADERLEASE_ENDPOINTS": ",".join(runs.quorum.endpoints)}
    command = [*inner(runs.lease), *SHELL, "echo $LEASE_TERM"]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    detached = subprocess.Popen(command, env=os.environ | variables, text=True, **pipes)
    runs.processes.append(detached)
    names(next_line(detached), WARNING)
    outer.communicate("\n", timeout=PATIENCE_S)
    assert end(detached)[:2] == (0, "2\n")
    later = subprocess.run(command, env=os.environ | variables, text=True, timeout=PATIENCE_S, **pipes)
    assert (later.returncode, later.stdout) == (0, "3\n")


def test_inner_command_does_not_get_the_status_file_of_the_outer_lease(runs: Runs, tmp_path: Path) -> None:
    command = [*inner("test/inner"), *SHELL, 'echo "$LEASE_NAME ${LEASE_STATUS_FILE-none}"']
    code, out, err = end(runs.start(*command, options=("--status-file", str(tmp_path / "status.json"))))
    assert (code, out) == (0, "test/inner none\n"), err
