"""Which lists of a set of shards show a silent owner or a stuck drain, and what ``why`` and the operator make of it."""

import asyncio
from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.client.core.balance import view_of
from leaderlease.controller.leases.facts import cause_in
from leaderlease.controller.leases.shard_plan import ownership_of
from leaderlease.diagnosis.explanation import Leader
from leaderlease.diagnosis.sets import Parts
from leaderlease.diagnosis.stalls import DRAIN_MAX_MS, Stall, find_stall
from leaderlease.paxos.lease import Holder
from leaderlease.wire.session import Details, LeaseInfo, Transition
from support.observations import condition, done, observed, plan, pod, status
from unit.diagnosis.test_explain import explained
from unit.diagnosis.test_sets import SHARDS

NOW_MS = 1_000_000
OLD = DRAIN_MAX_MS
NEW = DRAIN_MAX_MS - 1


def part(name: Any, owner: str, age_ms: int = 600_000, silent_ms: int = 0, delay_ms: int = 0) -> LeaseInfo:
    holder = Holder(owner, f"uid-{owner}", "") if owner else None
    remaining_ms = 18_000 + delay_ms - silent_ms
    return LeaseInfo(
        f"shop/billing/{name}", "held", holder, 1, 18_000, remaining_ms, NOW_MS - age_ms, lock_delay_ms=delay_ms
    )


def stall_in(*parts: LeaseInfo, majority: LeaseInfo | None = None, left_ms: int = OLD) -> Stall | None:
    """Return the trouble in a list, if a read gives ``majority``, and vacant seats were left ``left_ms`` ago."""

    class Node:
        async def get(self, name: str) -> LeaseInfo:
            return majority or next(one for one in parts if one.name == name)

    async def details(client: Node, name: str) -> Details:
        return Details(0, None, False, (Transition(0, name, "released", 1, None, NOW_MS - left_ms),))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("leaderlease.client.queries.read_details", details)
        return asyncio.run(find_stall(Node(), 4, parts, NOW_MS))


SEAT = part("seat-0", "alice")
ALL = [part(shard, "alice", 600_000 - 2_000 * shard) for shard in range(4)]
HALVES = [SEAT, *ALL[:2], part("seat-1", "bob"), part(2, "bob")]


@pytest.mark.parametrize(
    ("parts", "reason", "words"),
    [
        ([*HALVES, part(3, "bob", silent_ms=7_001)], "OwnerSilent", "bob has stopped renewing shard 3"),
        ([*HALVES, part(3, "bob", silent_ms=19_000, delay_ms=5_000)], "LockDelay", "bob stopped renewing shard 3"),
        ([SEAT, *ALL, part("seat-1", "bob", OLD)], "DrainStuck", "alice has not released shards 0, 1 "),
        ([SEAT, *ALL, part("seat-1", "bob", OLD), part("seat-2", "crashing", 1)], "DrainStuck", "shards 0, 1 "),
        ([SEAT, *(part(n, "alice") for n in range(3)), part("seat-1", "bob")], "DrainStuck", "1 of the shards 0, 1, 2"),
        ([part("seat-0", ""), ALL[3], part("seat-1", "bob")], "DrainStuck", "alice has not released shard 3"),
    ],
)
def test_trouble_names_the_owner_and_its_shards(parts: list[LeaseInfo], reason: str, words: str) -> None:
    stall = stall_in(*parts)
    assert (stall.reason, words in stall.message) == (reason, True), stall


@pytest.mark.parametrize(
    "parts",
    [
        pytest.param([*HALVES, part(3, "bob", silent_ms=7_000, delay_ms=5_000)], id="a renewal is just due"),
        pytest.param([SEAT, *ALL, part("seat-1", "bob", NEW)], id="a candidate has just joined"),
        pytest.param([*HALVES, part(3, "alice", NEW)], id="one shard too many was just taken"),
        pytest.param([part("seat-0", "alice", NEW), *ALL, part("seat-1", "bob")], id="the owner's seat is new"),
        pytest.param([SEAT, *ALL, part("seat-1", "bob", silent_ms=8_000)], id="the candidate has crashed"),
        pytest.param([SEAT, *ALL, part("seat-1", "alice")], id="one identity"),
        pytest.param([part("seat-0", "bob", NEW), *ALL], id="the owner's seat was just taken over"),
        pytest.param([part("seat-0", ""), *ALL], id="nobody could take the shards"),
    ],
)
def test_ordinary_move_is_no_trouble(parts: list[LeaseInfo]) -> None:
    assert stall_in(*parts) is None


def test_owner_that_has_just_left_its_seat_is_no_trouble() -> None:
    assert stall_in(part("seat-0", ""), *ALL, part("seat-1", "bob"), left_ms=NEW) is None


def test_owner_is_not_silent_if_only_one_node_misses_its_renewals() -> None:
    assert stall_in(*HALVES, part(3, "bob", silent_ms=17_000), majority=part(3, "bob")) is None


@pytest.mark.parametrize(
    ("parts", "cause", "reason"),
    [
        ([*HALVES, part(3, "bob", silent_ms=8_000)], "OwnerSilent", "OwnerSilent"),
        ([*HALVES, part(3, "bob", silent_ms=19_000, delay_ms=5_000)], "LockDelay", "ShardsVacant"),
        ([SEAT, *ALL, part("seat-1", "bob")], "DrainStuck", "DrainStuck"),
    ],
)
def test_leaderlease_has_the_trouble_and_why_repeats_it_without_the_nodes(
    parts: list[LeaseInfo], cause: str, reason: str
) -> None:
    stall = stall_in(*parts)
    seen = observed(spec={"shards": 4}, ownership=ownership_of(view_of(4, parts), stall))
    assert (status(seen)["cause"], condition(seen, "FullyOwned")) == (cause, ("False", reason))
    assert (condition(seen, "Ready")[0], plan(done(seen))) == ("True", [])
    reported = cause_in(done(seen).status)
    copied = explained(lease=replace(SHARDS, is_copy=True), parts=Parts({Leader("alice"): 4}), reported=reported)
    assert (copied.reason, copied.message.count(stall.message)) == (cause, 1)
    assert explained(lease=SHARDS, parts=Parts({Leader("alice"): 4}), reported=reported).reason == "Healthy"


def test_terminating_pod_that_is_meant_to_keep_its_shards_is_not_stuck() -> None:
    parts = [part("seat-0", ""), *ALL, part("seat-1", "bob")]
    leaving = replace(pod("alice", is_terminating=True), uid="uid-alice")
    for keeps in (False, True):
        found = ownership_of(view_of(4, parts), stall_in(*parts), [replace(leaving, keeps=keeps)])
        assert (found.stall is None) == keeps
