"""The availability checker reports exactly those lease losses that violate the protocol's guarantee."""

import pytest

from leaderlease.client.core.keepalive import pace_of
from support.promise import (
    Cut,
    Down,
    Holding,
    Late,
    Members,
    Pause,
    Revoked,
    Stall,
    Surroundings,
    Timing,
    Trouble,
    judge,
)

THREE, FIVE = ("a", "b", "c"), ("a", "b", "c", "d", "e")
LOSS = Holding("app", "shop/x", Timing(3_000), since_ms=0, until_ms=60_000, is_lost=True)


def everywhere(kind: type[Pause | Stall], since_ms: float, until_ms: float) -> list[Trouble]:
    return [kind(name, since_ms, until_ms) for name in THREE]


def cut_off(name: str, others: tuple[str, ...]) -> list[Trouble]:
    return [Cut(name, other, 59_000) for other in others if other != name]


RULED_OUT: dict[str, list[Trouble]] = {
    "nothing happens": [],
    "all nodes pause for 1.1 s": everywhere(Pause, 58_800, 59_900),
    "the holder pauses for 1.1 s": [Pause("app", 58_800, 59_900)],
    "holder and nodes pause at the same time": [Pause("app", 58_800, 59_900), *everywhere(Pause, 58_800, 59_900)],
    "a long pause is over": everywhere(Pause, 50_000, 58_000),
    "a node is killed": [Down("a", 59_000)],
    "a node hangs": [Pause("a", 50_000)],
    "a node is cut off": cut_off("a", (*THREE, "app")),
    "the holder reaches only one node": [Cut("app", "a", 0), Cut("b", "app", 0)],
    "a node is killed, and the others pause for 0.6 s": [Down("a", 59_000), *everywhere(Pause, 59_000, 59_600)],
    "a node is killed, and all disks stall": [Down("a", 59_000), *everywhere(Stall, 45_000, 65_000)],
    "one node restarts after the other": [Down("a", 55_000, 58_000), Down("b", 59_000)],
    "a restarted node has caught up": [Down("a", 40_000, 45_000), Down("b", 59_000), Stall("a", 50_000)],
    "a link returns, and its node is killed": [Cut("a", "b", 55_000, 58_000), Down("a", 59_000)],
    "the holder reconnects during a stall": [Stall("c", 55_000), Down("a", 59_000), Cut("app", "a", 59_000, 59_000)],
    "a link returns after the loss": [Stall("c", 55_000), Cut("a", "b", 55_000, 60_001), Down("a", 59_000)],
    "messages of one node are late": [Late("a", "b", 50_000, 60_000)],
    "another lease is revoked": [Revoked("shop/y", 59_000, 59_000)],
    "another holder pauses": [Pause("other", 50_000)],
    "a majority fails after the loss": [Down("a", 60_001), Down("b", 60_001)],
}
EXCUSED: dict[str, list[Trouble]] = {
    "all nodes pause for 1.3 s": everywhere(Pause, 58_700, 60_000),
    "pauses add up": [Pause("app", 58_700, 59_350), *everywhere(Pause, 59_350, 60_000)],
    "a pause and a late message add up": [
        Pause("app", 58_700, 59_350),
        *(Late("app", name, 59_350, 60_000) for name in THREE),
    ],
    "a node is killed, and the others pause for 0.8 s": [Down("a", 59_000), *everywhere(Pause, 59_000, 59_800)],
    "two nodes are killed": [Down("a", 59_000), Down("b", 59_000)],
    "two nodes are down within one margin": [Down("a", 55_000, 59_000), Down("b", 59_500)],
    "the holder is cut off": cut_off("app", THREE),
    "the holder reaches only a node that is cut off": [*cut_off("a", THREE), Cut("app", "b", 0), Cut("app", "c", 0)],
    "the remaining nodes are cut one way": [Down("a", 0), Cut("b", "c", 59_000)],
    "a link was just repaired": [Down("a", 0), Cut("b", "c", 50_000, 57_000)],
    "a restarted node cannot write": [Down("a", 40_000, 45_000), Down("b", 59_000), Stall("a", 45_500)],
    "a link returns during a stall": [Stall("c", 55_000), Cut("a", "b", 55_000, 58_000), Down("a", 59_000)],
    "a node never got the value": [Stall("a", -1_000), Down("b", 59_000)],
    "the lease is revoked": [Revoked("shop/x", 59_000, 59_000)],
}


@pytest.mark.parametrize("history", RULED_OUT)
def test_lease_loss_under_tolerated_faults_is_reported_as_violation(history: str) -> None:
    verdict = judge([LOSS], Surroundings([Members(THREE)], RULED_OUT[history]))
    assert (verdict.broken, verdict.excused) == ((LOSS,), ())


@pytest.mark.parametrize("history", EXCUSED)
def test_lease_loss_is_allowed_when_faults_exceed_tolerated_limits(history: str) -> None:
    verdict = judge([LOSS], Surroundings([Members(THREE)], EXCUSED[history]))
    assert (verdict.broken, verdict.excused) == ((), (LOSS,))


def test_lease_loss_in_five_node_cluster_is_allowed_only_if_majority_fails() -> None:
    two = cut_off("a", FIVE) + cut_off("b", FIVE)
    assert judge([LOSS], Surroundings([Members(FIVE)], two)).broken
    assert not judge([LOSS], Surroundings([Members(FIVE)], two + cut_off("c", FIVE))).broken


@pytest.mark.parametrize(("pause_ms", "is_refused"), [(500, True), (600, False)])
def test_tolerated_pause_is_shorter_when_two_nodes_have_failed(pause_ms: int, is_refused: bool) -> None:
    troubles = [*cut_off("d", FIVE), *cut_off("e", FIVE), *everywhere(Pause, 59_000, 59_000 + pause_ms)]
    assert bool(judge([LOSS], Surroundings([Members(FIVE)], troubles)).broken) == is_refused


def test_lease_loss_is_allowed_when_network_is_slow() -> None:
    assert judge([LOSS], Surroundings([Members(THREE)], round_trip_ms=100)).broken
    assert not judge([LOSS], Surroundings([Members(THREE)], round_trip_ms=200)).broken


def test_lease_loss_during_a_resize_is_allowed_if_a_majority_is_down_or_disks_stall() -> None:
    members = [Members(THREE, until_ms=61_000), Members(FIVE, since_ms=59_000)]
    assert judge([LOSS], Surroundings(members, [Down("a", 0), Down("d", 0)])).broken
    assert not judge([LOSS], Surroundings(members, [Down("a", 0), Down("b", 0)])).broken
    assert not judge([LOSS], Surroundings(members, everywhere(Stall, 58_000, 61_000))).broken


def test_removed_member_counts_as_failed_node() -> None:
    """The holder may try the removed member's endpoint before it finds a current member."""
    pauses = everywhere(Pause, 59_000, 59_900)
    assert judge([LOSS], Surroundings([Members(THREE)], pauses)).broken
    assert not judge([LOSS], Surroundings([Members(FIVE, until_ms=10_000), Members(THREE, 9_000)], pauses)).broken


def test_lease_loss_is_allowed_when_thousands_of_leases_need_new_ballots() -> None:
    troubles = RULED_OUT["one node restarts after the other"]
    assert judge([LOSS], Surroundings([Members(THREE)], troubles, leases=300)).broken
    assert not judge([LOSS], Surroundings([Members(THREE)], troubles, leases=5_000)).broken


def test_availability_guarantee_does_not_apply_during_or_just_after_an_outage() -> None:
    kept = Holding("app", "shop/x", Timing(3_000), since_ms=0, until_ms=60_000, is_lost=False)
    verdict = judge([kept, kept], Surroundings([Members(THREE)], [Down(name, 10_100, 20_000) for name in THREE]))
    assert (verdict.broken, verdict.excused) == ((), ())
    assert (verdict.held_ms, verdict.covered_ms) == (2 * 60_000, 2 * (60_000 - 11_250))


@pytest.mark.parametrize(
    ("times", "margin_ms"), [((3_000, 0, 0), 1_337), ((1_000, 0, 0), 446), ((3_000, 2_000, 500), 1_500)]
)
def test_renewal_margins_match_documented_values(times: tuple[int, int, int], margin_ms: int) -> None:
    assert round(Timing(*times).margin_ms) == margin_ms
    assert Timing(*times).interval_ms == pace_of(*times).period_ms
