"""Without POSIX APIs, as on Windows, client commands work and the other commands report that they need Linux."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from leaderlease.cli import POSIX
from support.commands import Ran
from support.refusals import names, refused

LIBRARIES = """
import asyncio.subprocess, concurrent.futures, multiprocessing, shutil, ssl, subprocess, sys, tempfile
import click, cryptography.x509, h11, jwt, rich.console, yaml
import support.windows
"""
"""A program prefix that imports the dependencies and then removes the POSIX-only APIs.

The dependencies support Windows. They are imported first so that the removal affects only LeaderLease.
"""
COMMAND = f"{LIBRARIES}\nfrom leaderlease.cli import main\nsys.exit(main())"
SDK = f"""{LIBRARIES}
import leaderlease
from leaderlease import blocking

async def lead():
    async with leaderlease.connect() as client, client.lead("windows/a", "alice", duration="60s") as lease:
        return lease.remaining() > 0 and bool(await client.verify(lease.name, lease.term))

assert asyncio.run(lead())
with blocking.connect() as client, client.lead("windows/b", "bob", duration="60s") as lease:
    print(lease.term)
"""


@pytest.fixture
def run(endpoints: str) -> Windows:
    """A runner that simulates Windows and uses the shared quorum."""
    return Windows(endpoints)


class Windows:
    """Runs Python programs with the POSIX-only APIs removed."""

    def __init__(self, endpoints: str) -> None:
        path = os.pathsep.join([str(Path(__file__).parents[2]), os.environ.get("PYTHONPATH", "")])
        self._variables = {**os.environ, "PYTHONPATH": path, "LEADERLEASE_ENDPOINTS": endpoints}

    def __call__(self, program: str, *arguments: str) -> Ran:
        """Run a program to completion."""
        command = [sys.executable, "-c", program, *arguments]
        done = subprocess.run(command, capture_output=True, text=True, env=self._variables)
        return Ran(done.returncode, done.stdout, done.stderr)


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    ["--help", "version", "get", "get -o json", "status", "declare windows/c", "inject --help", "completion zsh"],
)
def test_client_commands_work_without_posix_apis(run: Windows, command: str) -> None:
    ran = run(COMMAND, *command.split())
    assert ran.code == 0, ran.err


@pytest.mark.slow
def test_verify_rejects_an_unknown_term_on_a_non_posix_platform(run: Windows) -> None:
    assert run(COMMAND, "verify", "windows/none", "1").code == 76


@pytest.mark.slow
@pytest.mark.parametrize("command", sorted(POSIX))
def test_posix_only_commands_report_that_they_need_linux(run: Windows, command: str) -> None:
    refused(run(COMMAND, command, "--data", "x", "--", "true"), 2, (command, "Linux"))
    names(run(COMMAND, command, "--help").out, "Linux")


def test_token_file_is_read_without_posix_apis(run: Windows, tmp_path: Path) -> None:
    (tmp_path / "token").write_text("abc.def.ghi\r\n")
    ran = run(COMMAND, "get", "--token-file", str(tmp_path / "token"))
    assert ran.code == 0, ran.err


def test_async_and_blocking_sdk_work_without_posix_apis(run: Windows) -> None:
    ran = run(SDK)
    assert (ran.code, ran.out) == (0, "1\n"), ran.err
