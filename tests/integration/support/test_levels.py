"""A test run fails if a required test level did not run. Uses a small sample suite with the real ``conftest.py``."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from support.levels import REQUIRE_VARIABLE

TESTS = Path(__file__).parents[2]
SUITE = """
import pytest
from support.levels import require

def test_basic(): pass

def test_unmarked(): require("process", False, "no curl")

@pytest.mark.process
def test_real(): pass

@pytest.mark.model
def test_checked(): require("model", False, "no java")

@pytest.mark.chart
def test_drawn(): pytest.skip("no helm")
"""


def _run(folder: Path, *arguments: str, required: str = "") -> tuple[int, str]:
    suite = folder / "suite"
    (suite / "support").mkdir(parents=True)
    shutil.copy(TESTS / "conftest.py", suite)
    for helper in ("levels.py", "schedule.py", "signals.py"):
        shutil.copy(TESTS / "support" / helper, suite / "support")
    (suite / "test_suite.py").write_text(SUITE)
    (folder / "pytest.ini").write_text(
        "[pytest]\ntestpaths = suite\naddopts = --import-mode=importlib --strict-markers\n"
    )
    environ = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", *arguments]
    done = subprocess.run(
        command, cwd=folder, env=environ | {REQUIRE_VARIABLE: required}, capture_output=True, text=True, check=False
    )
    return done.returncode, done.stdout + done.stderr


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("required", "selected", "workers", "code"),
    [
        ("process", "process", "0", 0),
        ("process", "process", "1", 0),
        ("process", "fast", "0", 1),
        ("e2e", "fast", "1", 1),
        ("model", "model", "0", 1),
        ("chart", "chart", "0", 1),
        ("", "fast", "0", 0),
        ("fast", "fast", "1", 1),
    ],
)
def test_run_fails_if_required_test_level_did_not_run(
    tmp_path: Path, required: str, selected: str, workers: str, code: int
) -> None:
    """The required tests may have been skipped or deselected, or may not exist. The check also works under xdist."""
    found, output = _run(tmp_path, "-n", workers, "-m", selected, required=required)
    assert found == code, output


def test_misspelled_required_test_level_is_rejected(tmp_path: Path) -> None:
    """If unknown level names were accepted, a typo would silently disable the requirement."""
    found, output = _run(tmp_path, required="proces")
    assert found == pytest.ExitCode.USAGE_ERROR
    assert "proces" in output
