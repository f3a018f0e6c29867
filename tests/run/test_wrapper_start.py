"""How `leaderlease run` starts CMD: as systemd and shells would."""

import os
from pathlib import Path

import pytest

from support.wrappers import SHELL, Runs, end, next_line

UNIT = """
import os, sys
os.environ.update(LISTEN_PID=str(os.getpid()), WATCHDOG_PID="1")
os.execv(sys.executable, [sys.executable, "-m", "leaderlease", *sys.argv[1:]])
"""


def test_sockets_of_a_unit_are_those_of_the_command(runs: Runs) -> None:
    """systemd names the process that it has started, and a program takes no sockets that are another's."""
    runs.program = ("-c", UNIT)
    code, out, _ = end(runs.start("sh", "-c", "echo $LISTEN_PID $$ $WATCHDOG_PID"))
    named, own, others = out.split()
    assert (code, named, others) == (0, own, "1")


@pytest.mark.parametrize("is_in_path", [False, True])
def test_script_without_an_interpreter_is_one_for_the_shell(
    runs: Runs, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_in_path: bool
) -> None:
    """It runs under `env`, `nohup` and `timeout`, too."""
    script = tmp_path / "plain-script"
    script.write_text('echo "$1 $LEASE_TERM"\nexit 7\n')
    script.chmod(0o755)
    if is_in_path:
        monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    assert end(runs.start(script.name if is_in_path else script, "word"))[:2] == (7, "word 1\n")


def test_a_pod_holds_under_its_name(runs: Runs, monkeypatch: pytest.MonkeyPatch) -> None:
    """The operator finds the pod of a holder by it, for the status and the leader Service."""
    monkeypatch.setenv("POD_NAME", "billing-0")
    wrapper = runs.start("sh", "-c", "echo leading; exec sleep 60")
    assert next_line(wrapper) == "leading"
    assert runs.holder() == "billing-0"


def test_identity_with_the_line_end_of_a_file_is_accepted(runs: Runs) -> None:
    code, out, err = end(runs.start(*SHELL, "echo $LEASE_TERM", options=("--identity", "host-1\n")))
    assert (code, out) == (0, "1\n"), err
