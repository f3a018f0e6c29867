"""Runs seeds until they have reached some events, so that a test depends on no particular seed."""

from collections import Counter
from collections.abc import Iterator

import pytest

from simulation.sim.world import Result


def assert_reaches(runs: Iterator[Result], wanted: set[str]) -> None:
    """Fail if a run has a violation, or if the runs end before all ``wanted`` events have occurred."""
    counts = Counter[str]()
    for result in runs:
        assert not result.violation, f"seed {result.seed}: {result.violation}"
        counts += result.counts
        if wanted <= counts.keys():
            return
    pytest.fail(f"never reached: {wanted - counts.keys()}")
