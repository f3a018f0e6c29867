"""Model checking of one lease across all event orders, using the real state machine, acceptor and proposer.

``without`` disables a rule. The search must then find the resulting violation, or it would prove nothing.
"""

from typing import Any

import pytest

from simulation.explore.search import explore
from simulation.explore.values import without
from simulation.explore.world import LateBallot

CONNECTION, RESTART = ("connection",), ("restart",)


def test_invariants_hold_for_every_event_order_without_faults() -> None:
    """Two clients request, renew, cancel and release the lease while time passes."""
    found = explore(steps=1)
    assert (found.problem, found.is_complete) == ("", True), found.events


@pytest.mark.parametrize("kind", ["connection", pytest.param("restart", marks=pytest.mark.slow), "release"])
def test_invariants_hold_with_one_fault_at_any_point(kind: str) -> None:
    """The fault is a lost connection, a node restart, or a release by a third party."""
    found = explore(faults=1, kinds=(kind,), has_slow_disks=True)
    assert (found.problem, found.is_complete) == ("", True), found.events


@pytest.mark.slow
def test_invariants_hold_with_one_fault_while_time_passes() -> None:
    """This test covers only the shortest schedules. The nightly run searches deeper."""
    found = explore(faults=1, steps=1, states_max=60_000)
    assert found.problem == "", found.events


@pytest.mark.slow
@pytest.mark.timeout(1_800)
@pytest.mark.parametrize(
    "bounds",
    [
        pytest.param({"faults": 1, "steps": 1, "kinds": CONNECTION}, id="connection and time"),
        pytest.param({"faults": 1, "steps": 1, "kinds": RESTART, "states_max": 300_000}, id="restart and time"),
        pytest.param({"faults": 2, "kinds": CONNECTION}, id="two connections"),
        pytest.param({"faults": 2, "kinds": ("release", *CONNECTION), "states_max": 200_000}, id="release, connection"),
        pytest.param({"faults": 1, "delays": 1, "kinds": RESTART, "states_max": 200_000}, id="restart and link"),
        pytest.param({"are_writes_events": True, "states_max": 100_000}, id="writes"),
    ],
)
def test_invariants_hold_with_combined_faults_and_delays(bounds: dict[str, Any]) -> None:
    """The search covers all event orders, or only the shortest if there are too many."""
    found = explore(**bounds)
    assert found.problem == "", found.events


@pytest.mark.slow
@pytest.mark.timeout(1_800)
def test_lost_connection_and_slow_link_cause_only_the_late_ballot_that_the_protocol_lists_as_a_limit() -> None:
    """The lease then expires. No node may release that ballot: the same nonce may have acquired the lease again."""
    found = explore(faults=1, delays=1, kinds=CONNECTION, states_max=200_000, continues_after=(LateBallot,))
    assert found.problem == "", found.events
    assert found.known, "the limit is gone: remove it from docs/internals/protocol.md"


@pytest.mark.parametrize(
    ("name", "bounds", "problem"),
    [
        ("S1", {"faults": 1, "steps": 2, "kinds": ("mistake",)}, "two clients believe"),
        ("S2", {"faults": 1, "kinds": ("restart",), "has_slow_disks": True}, "without any further fault"),
        ("S4", {"faults": 1, "delays": 1, "kinds": CONNECTION, "is_pausing": True}, "which a majority guards for it"),
        ("S5", {}, "the lease is still held for client"),
        ("S6", {"has_slow_disks": True}, "the lease is never granted"),
        ("S7", {}, "the other is still working"),
        ("S9", {"faults": 1, "kinds": CONNECTION, "is_pausing": True}, "the lease is still held for client"),
    ],
)
def test_search_finds_violation_when_protocol_rule_is_disabled(name: str, bounds: dict[str, Any], problem: str) -> None:
    with without(name):
        found = explore(**bounds)
    assert problem in found.problem
