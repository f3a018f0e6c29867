"""Without the APIs that only Linux has, as on macOS, a command works or says that it needs Linux."""

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from support import messages as said
from support.commands import Ran
from support.refusals import refused


@pytest.fixture(autouse=True)
def macos(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Simulate macOS in every Python process that the test starts, and in their children."""
    (tmp_path / "sitecustomize.py").write_text("import support.macos\n")
    monkeypatch.setenv("PYTHONPATH", f"{tmp_path}{os.pathsep}{Path(__file__).parents[2]}", prepend=os.pathsep)


def _run(*words: str) -> Ran:
    done = subprocess.run([sys.executable, "-m", "leaderlease", *words], capture_output=True, text=True)
    return Ran(done.returncode, done.stdout, done.stderr)


def test_dev_starts_and_stops_its_nodes(command: Callable[..., Any], first_port: int) -> None:
    dev = command("dev", "--nodes", "1", "--port", str(first_port))
    dev.said(said.DEV_IS_READY)
    assert dev.end() == 0
    dev.leaves_nothing()


def test_bench_needs_linux_for_a_quorum_of_its_own() -> None:
    refused(_run("bench", "--quick", "idle"), 2, ("Linux", "--endpoints"))


@pytest.mark.slow
def test_bench_measures_a_running_quorum(command: Callable[..., Any], first_port: int) -> None:
    command("dev", "--nodes", "1", "--port", str(first_port)).said(said.DEV_IS_READY)
    ran = _run("bench", "--quick", "--endpoints", f"127.0.0.1:{first_port}")
    assert ran.code == 0, ran.err


@pytest.mark.slow
def test_demo_runs_to_its_end() -> None:
    ran = _run("demo")
    assert ran.code == 0, ran.err
