"""How `make` selects tests. Each case only prints the commands or the selected cases."""

import subprocess
import sys

import pytest

from support.make import make
from support.manual import ROOT


@pytest.mark.parametrize("prefix", ["", "./", f"{ROOT}/"], ids=["relative", "dot", "absolute"])
def test_folder_decides_how_many_tests_run_at_once(prefix: str) -> None:
    assert "--numprocesses=0" in make("--dry-run", "test", f"TESTS={prefix}tests/faults/test_disks.py -rP")


@pytest.mark.parametrize("tests", ["", "tests", "unit", "tests/support", "tests/unit tests/faults"])
def test_paths_that_are_not_in_one_level_are_refused(tests: str) -> None:
    assert f"TESTS: invalid value '{tests}'" in make("--dry-run", "test", f"TESTS={tests}", fails=True)


def test_variables_left_in_the_environment_do_not_narrow_a_run() -> None:
    targets = ("--dry-run", "sim", "mutants", "ci", "nightly")
    left = {"MINUTES": "3", "SEED": "51", "ONLY": "3", "SAMPLE": "3", "CHANGED": "yes", "PARTS": "lint"}
    assert make(*targets, environ=left) == make(*targets)


def test_each_case_is_in_exactly_one_share() -> None:
    def cases(*options: str) -> list[str]:
        command = [sys.executable, "-m", "pytest", "--collect-only", "--quiet", __file__, *options]
        return [line for line in subprocess.check_output(command, cwd=ROOT, text=True).splitlines() if "::" in line]

    assert sorted(cases("--share=1/2") + cases("--share=2/2")) == sorted(cases()) != []
