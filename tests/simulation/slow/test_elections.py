"""Every election and every contest of writes ends soon, however slow the network, the disks and the CPUs are (S6)."""

import itertools
import statistics
from collections.abc import Iterable
from functools import partial

import pytest

from simulation.one_bad_node.cells import ALL_ENDPOINTS, HEALTHY, REQUEST, Outcome, Scene
from simulation.one_bad_node.rows import ROWS
from simulation.slow import scenes
from simulation.slow.profiles import ONE_WAYS_MS, SIZES, Profile, SlowCluster, profiles
from support.tables import first_in_ci

MEDIAN_IDEALS = 4
WORST_IDEALS = 10
"""The limits, in ballots without a rival. They hold in virtual time, so they do not depend on the machine."""
FAR = Profile(one_way_ms=400, fsync_ms=2, members=5)
FAR_AND_SLOW = Profile(one_way_ms=400, fsync_ms=1_500)
STARVED = Profile(one_way_ms=1, fsync_ms=2, starved_ms=200)
CALLS_IN_CI = ("get_held", "list_changed", "verify_held", "try_acquire_held", "step_down_any_term", "once_per_first")
NEED_A_TIMEOUT = ("release_by_name_lease", "release_for_lease", "release_for_lock")
"""These calls wait for 2 s by default, which is less than their read and their ballot take here."""


def assert_in_time(ideals: Iterable[float]) -> None:
    waits = sorted(ideals)
    assert statistics.median(waits) <= MEDIAN_IDEALS, waits
    assert waits[-1] <= WORST_IDEALS, waits


def vacancies(profile: Profile, seeds: int, *, is_spread: bool = True) -> list[float]:
    scene = partial(scenes.vacancies, is_spread=is_spread)
    return [wait_s / profile.ideal_s for seed in range(seeds) for wait_s in scenes.play(scene, profile, seed)]


def test_s6_rivals_at_five_distant_nodes_elect_a_holder_in_time() -> None:
    assert_in_time(vacancies(FAR, 2))


def test_s6_grant_that_took_a_quarter_of_its_duration_is_confirmed_over_a_slow_network() -> None:
    assert max(vacancies(FAR_AND_SLOW, 3, is_spread=False)) <= 2


@pytest.mark.slow
@pytest.mark.parametrize("one_way_ms", ONE_WAYS_MS)
@pytest.mark.parametrize("is_spread", [True, False], ids=["at-all-nodes", "at-one-node"])
def test_s6_vacant_lease_is_granted_in_time_in_every_profile(one_way_ms: int, is_spread: bool) -> None:
    for profile in profiles(one_way_ms):
        assert_in_time(vacancies(profile, 3, is_spread=is_spread))


@pytest.mark.parametrize(("members", "down"), first_in_ci(SIZES))
def test_s6_nodes_that_wait_for_a_cpu_elect_a_holder_in_time(members: int, down: int) -> None:
    assert_in_time(vacancies(STARVED._replace(members=members, down=down), 3))


@pytest.mark.parametrize(
    ("one_way_ms", "fsync_ms"), first_in_ci([(40, 2), *itertools.product([10, 150, 400], [200, 1_500])])
)
def test_s6_half_written_grant_ends_in_time_while_its_node_is_needed(one_way_ms: int, fsync_ms: int) -> None:
    profile = Profile(one_way_ms, fsync_ms, members=5, down=2)
    assert_in_time(scenes.play(scenes.half_written, profile, seed) / profile.ideal_s for seed in range(4))


@pytest.mark.parametrize("scene", [scenes.declarations, scenes.job_records, scenes.new_member])
@pytest.mark.parametrize(
    ("one_way_ms", "fsync_ms"), first_in_ci([(400, 2), (1, 1_500), (40, 1_500), (150, 200), (400, 1_500)])
)
def test_s6_writers_at_five_nodes_all_have_their_answer_in_time(scene, one_way_ms: int, fsync_ms: int) -> None:
    profile = Profile(one_way_ms, fsync_ms, members=5)
    assert_in_time(scenes.play(scene, profile, seed) / profile.ideal_s for seed in range(2))


@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=() if name in CALLS_IN_CI else pytest.mark.slow)
        for name in ROWS
        if name not in NEED_A_TIMEOUT
    ],
)
def test_s6_call_has_the_same_result_as_on_a_fast_network(name: str) -> None:
    async def call(cluster: SlowCluster) -> Outcome:
        await cluster.slow_down()
        return await Scene(cluster, HEALTHY, REQUEST, ALL_ENDPOINTS).play(ROWS[name].play)

    assert scenes.play(call, FAR._replace(members=3), 0).result == ROWS[name].result


@pytest.mark.parametrize("duration", first_in_ci(["60s", "never"]))
def test_s6_transfer_reaches_the_named_candidate_at_a_distant_node(duration: str) -> None:
    scene = partial(scenes.transfer, duration=duration)
    assert {scenes.play(scene, FAR, seed) for seed in range(3)} == {scenes.SUCCESSOR}


def test_s6_preferred_candidate_at_a_distant_node_goes_first() -> None:
    assert {scenes.play(scenes.preference, FAR, seed) for seed in range(3)} == {scenes.SUCCESSOR}
