"""A few simulations of whole quorums under faults. ``tests/simulation/sim`` runs many more."""

import pytest

from simulation.sim.swarm import explain, run_seed


@pytest.mark.parametrize("seed", range(4))
def test_simulated_quorum_violates_no_invariant(seed: int) -> None:
    result = run_seed(seed)
    assert not result.violation, explain(result)
