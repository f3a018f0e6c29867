"""Every short sequence of administrator actions, on the product's own decision and the operator's own plan.

``explore/checks.py`` has the properties: no node ignores evidence that it can reach, no healthy quorum stops, and only
the cases under "Never" do harm. From every state, the manual must lead back to a quorum.
"""

import pytest

from node.lifecycle.explore.registers import is_confirmed
from node.lifecycle.explore.scenarios import GROWN, SCENARIOS
from node.lifecycle.explore.search import explore, run
from node.lifecycle.explore.world import quorums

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
"""A setup, and a sequence that is too long for ``test_short_sequences``."""


@pytest.mark.parametrize("name", SCENARIOS)
def test_short_sequences(name: str) -> None:
    scenario = SCENARIOS[name]
    harms = explore(scenario, scenario.short).harms
    assert set(harms) <= set(scenario.harms), harms


@pytest.mark.nightly
@pytest.mark.timeout(1_800)
@pytest.mark.parametrize("name", SCENARIOS)
def test_long_sequences(name: str) -> None:
    """Each expected harm must be found, too, or its check would prove nothing."""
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
def test_a_reinstall_needs_no_other_step(actions: str, era: int) -> None:
    assert [quorum.era for quorum in quorums(run(actions))] == [era]


@pytest.mark.parametrize(
    ("actions", "era"),
    [
        ("found abc 0, wipe bc, found abc 1, wait, found abc 0", 1),
        ("join bc/abc, found a/abc 0", 0),
        ("found abc 0, wipe bc, configure b long-grant, join bc/abc 1, found a/abc 1, wait, timeout, wait", 1),
        ("downgrade bc, found abc 0, found abc 1, wait", 1),
        ("found abc 0, damage a, wipe b, found abc 1, wait", 1),
    ],
)
def test_a_founding_needs_no_other_step(actions: str, era: int) -> None:
    assert [quorum.era for quorum in quorums(run(actions))] == [era]


@pytest.mark.parametrize("name", REFUSED)
def test_no_quorum_begins(name: str) -> None:
    setup, actions = REFUSED[name]
    before = run(setup)
    assert run(actions, before).founded == before.founded


def test_a_blank_founder_hears_that_locks_ended_is_left_over() -> None:
    (quorum,) = quorums(run("found abc 0, found abc 1, wait, confirm bare, wipe a, found abc 2, wait"))
    assert (quorum.era, is_confirmed(quorum)) == (2, False)
