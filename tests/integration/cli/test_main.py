"""The command as a process: completion, startup imports, signals, and streams that fail."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

import leaderlease
from support.commands import is_one_sentence
from support.durations import LONG_LEASE
from support.tables import first_in_ci
from support.waiting import PATIENCE_S


def _completed(words: str, endpoints: str) -> list[str]:
    environment = {
        "_LEADERLEASE_COMPLETE": "bash_complete",
        "COMP_WORDS": f"leaderlease {words}",
        "COMP_CWORD": str(len(words.split(" "))),
        "LEADERLEASE_ENDPOINTS": endpoints,
    }
    command = [sys.executable, "-c", "import sys; from leaderlease.cli import main; sys.exit(main())"]
    ran = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=PATIENCE_S, check=False)
    assert ran.stderr == ""
    return [line.partition(",")[2] for line in ran.stdout.splitlines() if line]


def test_tab_key_completes_commands_and_leases(endpoints: str) -> None:
    """Lease names come from the quorum. If it is unreachable, completion silently returns nothing."""
    with leaderlease.blocking.connect(endpoints) as client, client.acquire("tab/one", "alice", duration=LONG_LEASE):
        assert _completed("verify tab/", endpoints) == ["tab/one"]
        assert _completed("run --lease tab/", endpoints) == ["tab/one"]
    assert _completed("ver", endpoints) == ["verify", "version"]
    assert _completed("verify tab/", "127.0.0.1:9") == []


@pytest.mark.parametrize("arguments", first_in_ci([["version"], ["get", "--endpoints", "127.0.0.1:9"]]))
def test_client_commands_do_not_import_heavy_dependencies(arguments: list[str]) -> None:
    heavy = "aiohttp prometheus_client rich uvloop yaml sqlite3 cryptography jwt"
    code = (
        "import sys; from leaderlease.cli import main; main(sys.argv[1:]);"
        f"print(*(name for name in {heavy!r}.split() if name in sys.modules), file=sys.stderr, sep='\\n')"
    )
    ran = subprocess.run([sys.executable, "-c", code, *arguments], capture_output=True, text=True, timeout=PATIENCE_S)
    assert [line for line in ran.stderr.split("\n") if line and not is_one_sentence(line)] == []


def test_command_exits_74_when_stdout_is_redirected_to_a_full_disk() -> None:
    with Path("/dev/full").open("w") as full:
        ran = subprocess.run(
            [sys.executable, "-m", "leaderlease", "version"],
            stdout=full,
            stderr=subprocess.PIPE,
            text=True,
            timeout=PATIENCE_S,
        )
    assert ran.returncode == 74
    assert is_one_sentence(ran.stderr), ran.stderr
    assert "No space left" in ran.stderr


@pytest.mark.slow
@pytest.mark.parametrize("output", ["table", "json", "yaml"])
def test_non_latin_output_does_not_fail_in_latin_1_terminal(endpoints: str, output: str) -> None:
    """Tables escape the characters that the terminal cannot encode. JSON and YAML are always UTF-8."""
    with leaderlease.blocking.connect(endpoints) as client, client.acquire("latin/one", "日本é", duration=LONG_LEASE):
        ran = subprocess.run(
            [sys.executable, "-m", "leaderlease", "get", "latin/one", "-o", output, "--endpoints", endpoints],
            env={**os.environ, "PYTHONIOENCODING": "latin-1"},
            capture_output=True,
            timeout=PATIENCE_S,
        )
    assert ran.returncode == 0, ran.stderr
    shown = "日本é".encode() if output != "table" else rb"\u65e5\u672c" + "é".encode("latin-1")
    assert shown in ran.stdout


def test_sigint_during_import_exits_without_traceback() -> None:
    program = """
import os, signal, sys

class Interrupted:
    def find_spec(self, name, path=None, target=None):
        if name == "leaderlease.cli":
            os.kill(os.getpid(), signal.SIGINT)

from leaderlease.__main__ import main
sys.meta_path.insert(0, Interrupted())
main()
"""
    ran = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=PATIENCE_S)
    assert (ran.returncode, ran.stdout, ran.stderr) == (-signal.SIGINT, "", "")
