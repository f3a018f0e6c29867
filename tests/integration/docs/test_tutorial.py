"""Follows docs/tutorial.md up to Kubernetes. CI runs its first command, `make demo`, on a new system."""

import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from support.manual import ROOT, block, blocks, transcript
from support.prerequisites import require
from support.program import Program, free_ports
from support.proxies import dead_proxy
from support.waiting import PATIENCE_S, until

PAGE = "tutorial.md"
PROGRAMS = ROOT / "examples" / "python"
NOT_SHOWN = re.compile(r"^bash: line \d+: +\d+ (Killed|Terminated)|cannot write: .*timed out|check\(need\)")
"""The shell's notices about its jobs, a write that a busy disk has delayed, and the varying wait before a release."""


class Terminal:
    """A shell that keeps its variables and jobs from one command to the next."""

    def __init__(self, shell: subprocess.Popen[bytes], log: Path) -> None:
        self._shell = shell
        self._log = log
        self._expected: list[str] = []

    def run(self, command: str, output: list[str]) -> None:
        """Type a command, and check that it succeeds and that the terminal shows only the expected lines."""
        status = self._log.with_suffix(".status")
        status.write_text("")
        self._shell.stdin.write(f"{command}\necho $? > {status}\n".encode())
        assert until(f"{command} returns", status.read_text) == "0\n", self._lines()
        self._expected += output
        until(f"{command} prints {output}", lambda: len(self._lines()) >= len(self._expected))
        assert self._lines() == self._expected

    def _lines(self) -> list[str]:
        """Return each complete line once, because a cashier repeats its line after a delayed write."""
        *lines, _ = self._log.read_text().split("\n")
        return list(dict.fromkeys(line for line in lines if not NOT_SHOWN.search(line)))


@contextmanager
def terminal(folder: Path, **variables: str) -> Iterator[Terminal]:
    log = folder / "terminal.log"
    with (
        log.open("ab") as output,
        subprocess.Popen(
            ["bash"],
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=output,
            stderr=output,
            cwd=folder,
            env={**os.environ, "LC_ALL": "C", **dead_proxy(), **variables},
            start_new_session=True,
        ) as shell,
    ):
        try:
            yield Terminal(shell, log)
        finally:
            os.killpg(shell.pid, signal.SIGKILL)


def ports_for_dev() -> int:
    """Return the first of 24 consecutive free ports. Each result of ``free_ports`` is the first of three."""
    while True:
        ports = free_ports(8)
        if ports == list(range(ports[0], ports[0] + 24, 3)):
            return ports[0]


def test_commands_print_what_the_tutorial_shows(tmp_path: Path) -> None:
    """The test changes only the ports."""
    require(shutil.which("curl"), "no curl")
    (tmp_path / ".venv").symlink_to(sys.prefix)
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    first, till = ports_for_dev(), free_ports(1)[0]
    ports = {"8080": till} | {str(7400 + offset): first + offset for offset in range(24)}

    def moved(text: str) -> str:
        return re.sub("|".join(ports), lambda port: str(ports[port[0]]), text)

    (start, greeting), *steps = [
        (moved(command), [moved(line) for line in output])
        for command, output in transcript(PAGE)
        if not command.startswith("kubectl")
    ]
    dev = Program("dev", tmp_path / "dev.log")
    dev.launch([*start.split(), "--port", str(first)], cwd=tmp_path)
    try:
        until("the quorum runs", lambda: dev.output.count("\n") >= len(greeting) or not dev.is_running)
        assert dev.output.splitlines()[: len(greeting)] == greeting
        with terminal(tmp_path, LEADERLEASE_ENDPOINTS=f"127.0.0.1:{first}", TILL_URL=f"http://127.0.0.1:{till}") as one:
            for command, output in steps:
                one.run(command, output)
    finally:
        dev.stop()


def test_tutorial_quotes_the_files_that_it_runs() -> None:
    assert block(PAGE, "python") == (PROGRAMS / "cashier.py").read_text()
    assert block(PAGE, "sql").strip() in (PROGRAMS / "fenced_service.py").read_text()
    manifest = " ".join((ROOT / "examples" / "tutorial.yaml").read_text().split())
    for part in blocks(PAGE, "yaml"):
        assert " ".join(part.split()) in manifest


def test_example_tests_of_the_cashier_pass() -> None:
    """They run without the pytest settings of this project."""
    environment = {**os.environ, **dead_proxy(), "PYTEST_ADDOPTS": ""}
    command = [sys.executable, "-m", "pytest", "-c", os.devnull, "--rootdir=.", "--noconftest", "-pno:cacheprovider"]
    subprocess.run([*command, "test_cashier.py"], env=environment, cwd=PROGRAMS, check=True, timeout=2 * PATIENCE_S)
