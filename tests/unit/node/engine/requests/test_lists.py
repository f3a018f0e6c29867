"""Tests that a list has what its node knows to be chosen, also before that node has stored it."""

import pytest

from leaderlease.paxos.messages import Accept, Accepted, Prepare
from leaderlease.wire import session as wire
from support.core import ALICE, BOB
from support.nodes import NAME, Cluster, hang_disk, holding, of_kind, reacquire, renew_for
from support.vacant import PAGE, filled, keep_in_memory, names, release

at_either_node = pytest.mark.parametrize("member", [1, 3], ids=["granting node", "other node"])


def page(cluster: Cluster, member: int, **fields) -> wire.Leases:
    client = cluster[member].client()
    client.tell(wire.ListRequest(1, **fields))
    cluster.run(100)
    (answer,) = client.inbox
    return answer


def listed(cluster: Cluster, member: int) -> list[tuple[str, int, str | None]]:
    return [(info.state, info.term, info.holder and info.holder.name) for info in page(cluster, member).items]


@at_either_node
@pytest.mark.parametrize("duration_ms", [60_000, None])
def test_node_with_a_slow_disk_lists_a_new_lease_as_the_others_do(member: int, duration_ms: int | None) -> None:
    cluster = Cluster()
    hang_disk(cluster, member)
    holding(cluster, duration_ms=duration_ms)
    assert cluster[member].holder() == ""
    assert listed(cluster, member) == [("held", 1, "alice")]
    assert cluster[member].sessions.queries.local_view() == cluster[2].sessions.queries.local_view()


@at_either_node
@pytest.mark.parametrize("duration_ms", [60_000, None])
def test_node_with_a_slow_disk_lists_each_release_and_the_next_holder(member: int, duration_ms: int | None) -> None:
    cluster = Cluster()
    alice = holding(cluster, duration_ms=duration_ms)
    hang_disk(cluster, member)
    alice.release(ALICE)
    cluster.run()
    assert listed(cluster, member) == [("vacant", 1, None)]
    bob = cluster[1].client()
    bob.acquire(BOB, duration_ms=duration_ms, is_waiting=False)
    cluster.run()
    assert listed(cluster, member) == [("held", 2, "bob")]
    bob.release(BOB)
    cluster.run()
    assert listed(cluster, member) == [("vacant", 2, None)]


def test_lease_that_the_node_has_not_stored_is_listed_as_held_for_one_duration() -> None:
    cluster = Cluster()
    hang_disk(cluster, 3)
    holding(cluster, duration_ms=1_000)
    cluster.run(950)
    assert listed(cluster, 3) == [("held", 1, "alice")]
    assert listed(cluster, 3) == [("vacant", 1, None)]


def test_renewed_lease_is_listed_as_held_after_its_first_duration() -> None:
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    renew_for(cluster, alice, 1_500)
    assert listed(cluster, 3) == [("held", 1, "alice")]


def test_new_ballot_for_the_same_holder_is_listed_with_the_timer_of_the_node() -> None:
    cluster = Cluster()
    holding(cluster, duration_ms=1_000)
    cluster.run(600)
    before = cluster[3].sessions.queries.local_view()
    hang_disk(cluster, 3)
    reacquire(cluster)
    cluster.run()
    assert cluster[3].register().accepted < cluster[2].register().accepted
    assert cluster[3].sessions.queries.local_view() == before


def test_value_that_is_neither_chosen_nor_stored_is_not_listed() -> None:
    cluster = Cluster()
    release(cluster)
    hang_disk(cluster, 1)
    cluster.loses = of_kind(Accept)
    cluster[1].client().acquire(BOB)
    cluster.run()
    assert cluster[1].register().pending is not None
    assert listed(cluster, 1) == [("vacant", 1, None)]


def test_stored_value_is_listed_rather_than_an_earlier_announced_one() -> None:
    cluster = Cluster()
    release(cluster)
    cluster.holds = of_kind(Accepted)
    cluster[1].client().acquire(BOB)
    cluster.run()
    assert listed(cluster, 3) == [("held", 2, "bob")]


@pytest.mark.parametrize("kept", [0, 100], ids=["on disk", "in memory"])
def test_pages_have_each_lease_once_if_some_were_only_announced(kept: int, monkeypatch: pytest.MonkeyPatch) -> None:
    keep_in_memory(monkeypatch, kept)
    stored = names(2 * PAGE + 1)
    cluster = filled(len(stored))
    cluster.loses = of_kind(Prepare, Accept, target="3")
    announced = ["jobs/0", stored[1], stored[PAGE - 1] + "a", "jobs/z"]
    for name in (*announced, "ads/lock", NAME):
        holding(cluster, who=BOB, name=name)
    found, after = [], ""
    for _ in range(4):
        answer = page(cluster, 3, prefix="jobs/", after=after, limit=3)
        found += [(info.name, info.state) for info in answer.items]
        after = answer.after
    expected = dict.fromkeys(stored, "vacant") | dict.fromkeys(announced, "held")
    assert (found, after) == (sorted(expected.items()), "")


def test_pages_of_awaited_leases_have_only_those_with_a_candidate_at_this_node() -> None:
    cluster = Cluster()
    held = names(7)
    for name in held:
        holding(cluster, name=name)
    for member, name in ((3, held[1]), (2, held[2]), (3, held[6])):
        cluster[member].client("bob").acquire(BOB, name=name)
    cluster.run()
    pages, after = [], ""
    for _ in range(4):
        answer = page(cluster, 3, after=after, limit=2, is_awaited=True)
        pages.append([(info.name, info.candidates) for info in answer.items])
        after = answer.after
    assert (pages, after) == ([[(held[1], ("bob",))], [], [], [(held[6], ("bob",))]], "")
