"""Explores all short sequences of administrator actions against the real startup decision and operator plan.

``explore/checks.py`` defines the invariants: no node ignores reachable evidence, no healthy quorum stops, and only the
cases under "Never" in ``docs/disks.md`` are unsafe. From every state, following the manual must restore a quorum.
"""

import pytest

from simulation.starts.registers import is_confirmed
from simulation.starts.scenarios import GROWN, SCENARIOS
from simulation.starts.search import explore, run
from simulation.starts.world import quorums

RECOVERED = "install abc, wipe ab, start ab, give-up, wait"
REFUSED = {
    "removed-during-a-cut": (GROWN, "cut a bcde, remove a, found a 1, heal, wait"),
    "one-voter": ("found abc 0", "stop b, wipe c, found cd 1, stop a, wait"),
    "one-founder-hears": ("found abc 0", "wipe c, cut ab d, found cd 1, stop ab, wait"),
    "earlier-era": ("found abc 0, stop ab, found cde 1, wait", "remove d, stop ce, found d 0"),
    "restarted-after-a-proof": ("found abc 0, snapshot", "restore ab, start ab, stop c, start ab"),
    "one-disk-survives": ("install abc", "uninstall, wipe ab, install abc, wait"),
    "old-hosts-cut-off": ("install abc", "cut ab cdeok, uninstall, wipe c, install dec, wait"),
}
"""Pairs of a setup and a sequence that is too long for the short exploration."""


@pytest.mark.parametrize("name", SCENARIOS)
def test_short_sequences_of_admin_actions_cause_no_undocumented_safety_violations(name: str) -> None:
    scenario = SCENARIOS[name]
    harms = explore(scenario, scenario.short).harms
    assert set(harms) <= set(scenario.harms), harms


@pytest.mark.slow
@pytest.mark.timeout(1_800)
@pytest.mark.parametrize("name", SCENARIOS)
def test_long_sequences_of_admin_actions_cause_exactly_the_documented_safety_violations(name: str) -> None:
    """The search must find every expected violation, which shows that the corresponding check works."""
    scenario = SCENARIOS[name]
    harms = explore(scenario, scenario.full).harms
    assert set(harms) == set(scenario.harms), harms


@pytest.mark.parametrize(
    ("actions", "era"),
    [
        ("install abc, uninstall, install abc", 0),
        ("install abc, uninstall, wipe abc, install abc, wait", 1),
        ("install abc, uninstall, wipe c, install dec, wait", 1),
        (f"{RECOVERED}, uninstall, install abc", 1),
        (f"{RECOVERED}, uninstall, wipe abc, install abc, wait", 2),
    ],
)
def test_reinstall_restores_quorum_without_manual_steps(actions: str, era: int) -> None:
    assert [quorum.era for quorum in quorums(run(actions))] == [era]


@pytest.mark.parametrize(
    ("actions", "era"),
    [
        ("found abc 0, wipe bc, found abc 1, wait, found abc 0", 1),
        ("join bc/abc, found a/abc 0", 0),
        ("found abc 0, wipe bc, configure b long-grant, join bc/abc 1, found a/abc 1, wait, timeout, wait", 1),
        ("found abc 0, damage a, wipe b, found abc 1, wait", 1),
    ],
)
def test_bootstrap_and_recovery_each_create_exactly_one_quorum(actions: str, era: int) -> None:
    assert [quorum.era for quorum in quorums(run(actions))] == [era]


@pytest.mark.parametrize("name", REFUSED)
def test_unsafe_bootstrap_attempts_create_no_new_quorum(name: str) -> None:
    setup, actions = REFUSED[name]
    before = run(setup)
    assert run(actions, before).founded == before.founded


def test_flag_left_over_from_an_earlier_recovery_does_not_unblock_permanent_locks() -> None:
    (quorum,) = quorums(run("found abc 0, found abc 1, wait, confirm bare, wipe a, found abc 2, wait"))
    assert (quorum.era, is_confirmed(quorum)) == (2, False)
