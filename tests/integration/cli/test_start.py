"""What the program imports and sets when it starts."""

import gc
import os
import subprocess
import sys

import pytest

from leaderlease.__main__ import GC_ALLOCATIONS
from leaderlease.cli import COMMANDS


@pytest.mark.parametrize(
    ("variables", "printed"),
    [
        ({}, "  get             Show leases"),
        (
            {"_LEADERLEASE_COMPLETE": "zsh_complete", "COMP_WORDS": "leaderlease ge", "COMP_CWORD": "1"},
            "get\nShow leases",
        ),
    ],
)
def test_list_of_commands_imports_none_of_them(variables: dict[str, str], printed: str) -> None:
    command = [sys.executable, "-v", "-m", "leaderlease", "--help"]
    ran = subprocess.run(command, env=os.environ | variables, capture_output=True, text=True, check=True)
    assert printed in ran.stdout
    assert "import 'leaderlease.cli'" in ran.stderr
    assert [name for name, one in COMMANDS.items() if f"import 'leaderlease.cli.{one.module}'" in ran.stderr] == []


@pytest.mark.parametrize(("name", "allocations"), [("node", GC_ALLOCATIONS), ("operator", gc.get_threshold()[0])])
def test_garbage_is_collected_less_often_unless_memory_is_short(name: str, allocations: int) -> None:
    script = "import gc; from leaderlease.__main__ import main; main(); print(gc.get_threshold()[0])"
    ran = subprocess.run([sys.executable, "-c", script, name, "--help"], capture_output=True, text=True, check=True)
    assert ran.stdout.split()[-1] == str(allocations)
