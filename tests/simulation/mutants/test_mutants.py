"""Runs the mutants from ``patches.py`` under pytest. ``make mutants`` runs the same script directly."""

import subprocess
import sys
from pathlib import Path

import pytest

from simulation.mutants.run import ALL_TIMEOUT_S, TIMEOUT_S

pytestmark = pytest.mark.timeout(ALL_TIMEOUT_S + 10 * TIMEOUT_S)
RUN = Path(__file__).with_name("run.py")


def test_every_mutant_is_killed() -> None:
    """Uses a subprocess, because mutants must be forked from a process that has not imported the package."""
    done = subprocess.run([sys.executable, str(RUN)], stdout=subprocess.PIPE, text=True, check=False)
    print(done.stdout)
    assert done.returncode == 0
