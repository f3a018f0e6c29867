"""Tests that `leaderlease run` starts CMD in the same way as systemd and shells do."""

import os
from pathlib import Path

import pytest

from support.wrappers import SHELL, Runs, end, next_line

UNIT = """
import os, sys
os.environ.update(LISTEN_PID=str(os.getpid()), WATCHDOG_PID="1")
os.execv(sys.executable, [sys.executable, "-m", "leaderlease", *sys.argv[1:]])
"""


@pytest.mark.slow
def test_listen_pid_variable_is_set_to_the_pid_of_the_command(runs: Runs) -> None:
    """systemd sets LISTEN_PID to the wrapper's PID, and a program ignores sockets meant for another process."""
    runs.program = ("-c", UNIT)
    code, out, _ = end(runs.start("sh", "-c", "echo $LISTEN_PID $$ $WATCHDOG_PID"))
    named, own, others = out.split()
    assert (code, named, others) == (0, own, "1")


@pytest.mark.slow
@pytest.mark.parametrize("is_in_path", [False, True])
def test_script_without_shebang_is_run_by_shell(
    runs: Runs, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_in_path: bool
) -> None:
    """`env`, `nohup` and `timeout` also run such scripts."""
    script = tmp_path / "plain-script"
    script.write_text('echo "$1 $LEASE_TERM"\nexit 7\n')
    script.chmod(0o755)
    if is_in_path:
        monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    assert end(runs.start(script.name if is_in_path else script, "word"))[:2] == (7, "word 1\n")


@pytest.mark.slow
def test_identity_defaults_to_pod_name(runs: Runs, monkeypatch: pytest.MonkeyPatch) -> None:
    """The operator uses the identity to find the holder's pod for the status and the leader Service."""
    monkeypatch.setenv("POD_NAME", "billing-0")
    wrapper = runs.start("sh", "-c", "echo leading; exec sleep 60")
    assert next_line(wrapper) == "leading"
    assert runs.holder() == "billing-0"


@pytest.mark.slow
def test_identity_with_trailing_newline_is_accepted(runs: Runs) -> None:
    code, out, err = end(runs.start(*SHELL, "echo $LEASE_TERM", options=("--identity", "host-1\n")))
    assert (code, out) == (0, "1\n"), err
