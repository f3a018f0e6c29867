"""The schedules of faults for the chaos runs."""

import pytest

from faults.chaos import plan


def test_fault_schedule_is_determined_by_seed() -> None:
    assert plan(7, 300).faults == plan(7, 300).faults
    assert plan(7, 300).faults != plan(8, 300).faults


@pytest.mark.parametrize("seed", range(1, 20))
def test_concurrent_faults_never_affect_same_resource(seed: int) -> None:
    """If two faults affected the same resource, healing one could undo the other."""
    faults = plan(seed, 120).faults
    assert len(faults) > 1
    for i, fault in enumerate(faults):
        for other in faults[i + 1 :]:
            assert other.begin_s > fault.end_s or not other.touches & fault.touches
