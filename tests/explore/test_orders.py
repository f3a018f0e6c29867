"""Every order of events of one lease, on the product's own state machine, acceptor and ballots: no check may fail.

``without`` leaves a rule out; its fault must then be found, or the search would prove nothing.
"""

from typing import Any

import pytest

from explore.search import explore
from explore.values import without

CONNECTION, RESTART = ("connection",), ("restart",)


def test_no_order_of_events_breaks_a_promise() -> None:
    """Two clients ask, renew, cancel and release while time passes."""
    found = explore(steps=1)
    assert (found.problem, found.is_complete) == ("", True), found.events


@pytest.mark.parametrize("kind", ["connection", pytest.param("restart", marks=pytest.mark.thorough), "release"])
def test_one_fault_breaks_no_promise(kind: str) -> None:
    """A lost connection, the restart of a node, or somebody else's release, at any moment."""
    found = explore(faults=1, kinds=(kind,), has_slow_disks=True)
    assert (found.problem, found.is_complete) == ("", True), found.events


@pytest.mark.thorough
def test_one_fault_while_time_passes_breaks_no_promise() -> None:
    """The shortest schedules; the nightly run goes further."""
    found = explore(faults=1, steps=1, states_max=60_000)
    assert found.problem == "", found.events


@pytest.mark.nightly
@pytest.mark.timeout(1_800)
@pytest.mark.parametrize(
    "bounds",
    [
        pytest.param({"faults": 1, "steps": 1, "kinds": CONNECTION}, id="connection and time"),
        pytest.param({"faults": 1, "steps": 1, "kinds": RESTART, "states_max": 300_000}, id="restart and time"),
        pytest.param({"faults": 2, "kinds": CONNECTION}, id="two connections"),
        pytest.param({"faults": 2, "kinds": ("release", *CONNECTION), "states_max": 200_000}, id="release, connection"),
        pytest.param({"faults": 1, "delays": 1, "kinds": CONNECTION, "states_max": 200_000}, id="connection and link"),
        pytest.param({"faults": 1, "delays": 1, "kinds": RESTART, "states_max": 200_000}, id="restart and link"),
        pytest.param({"are_writes_events": True, "states_max": 100_000}, id="writes"),
    ],
)
def test_more_at_once_breaks_no_promise(bounds: dict[str, Any]) -> None:
    """All orders, or the shortest where there are too many."""
    found = explore(**bounds)
    assert found.problem == "", found.events


@pytest.mark.parametrize(
    ("name", "bounds", "problem"),
    [
        ("S1", {"faults": 1, "steps": 2, "kinds": ("mistake",)}, "two clients believe"),
        ("S2", {"faults": 1, "kinds": ("restart",), "has_slow_disks": True}, "without any further fault"),
        ("S4", {"faults": 1, "delays": 1, "kinds": CONNECTION, "is_pausing": True}, "which a majority guards for it"),
        ("S5", {}, "the lease is still held for client"),
        ("S6", {"has_slow_disks": True}, "the lease is never granted"),
        ("S7", {}, "the other is still working"),
        ("S9", {"faults": 1, "kinds": CONNECTION}, "the lease is still held for client"),
    ],
)
def test_a_rule_that_is_left_out_is_missed(name: str, bounds: dict[str, Any], problem: str) -> None:
    """The search finds the known fault."""
    with without(name):
        found = explore(**bounds)
    assert problem in found.problem
