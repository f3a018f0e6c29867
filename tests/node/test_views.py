"""What watchers see at a node that has missed an announcement (``engine/views.py``)."""

import pytest

from leaderlease.node.engine import views
from leaderlease.paxos.messages import Accept, Chosen, Peek
from leaderlease.wire.session import Transition, WatchRequest
from support.core import ALICE
from support.nodes import NAME, Client, Cluster, holding, nowhere, of_kind

LATE_MS = 2 * views.CHECK_MS + 100


def watching(cluster: Cluster) -> Client:
    """Return a client that watches all leases at node 3."""
    watcher = cluster[3].client("watcher")
    watcher.tell(WatchRequest(1, "", is_exact=False))
    return watcher


def seen(watcher: Client) -> list[str]:
    """Return the kinds of the transitions that it got."""
    return [transition.kind for transition in watcher.got(Transition)]


@pytest.mark.parametrize(
    ("duration_ms", "releases", "expected"),
    [
        (60_000, False, ["acquired"]),
        (60_000, True, ["acquired", "released"]),
        (200, False, ["acquired", "expired"]),
        (None, True, ["resync"]),
    ],
)
def test_watchers_learn_of_a_term_whose_announcement_was_lost(
    duration_ms: int | None, releases: bool, expected: list[str]
) -> None:
    cluster = Cluster()
    cluster.loses = of_kind(Chosen, target="3")
    watcher, holder = watching(cluster), holding(cluster, duration_ms=duration_ms)
    if releases:
        holder.release(ALICE)
    cluster.run(LATE_MS)
    assert seen(watcher) == expected


def test_a_release_that_overtakes_the_announcement_is_reported() -> None:
    cluster = Cluster()
    cluster.holds = of_kind(Chosen, target="3")
    watcher = watching(cluster)
    holding(cluster).release(ALICE)
    cluster.run(10)
    cluster.let_through()
    cluster.run(LATE_MS)
    assert seen(watcher) == ["acquired", "released"]


def test_a_value_is_reported_only_when_a_majority_has_it() -> None:
    cluster = Cluster()
    cluster.loses = of_kind(Accept, source="3")
    watcher = watching(cluster)
    cluster[3].client().acquire(ALICE, duration_ms=60_000)
    cluster.run(2 * LATE_MS)
    assert (cluster[3].holder(), seen(watcher)) == (ALICE.name, [])


@pytest.mark.parametrize("duration_ms", [200, 60_000])
def test_an_unanswered_read_is_repeated(duration_ms: int) -> None:
    cluster = Cluster()
    cluster.loses = of_kind(Chosen)
    watcher = watching(cluster)
    holding(cluster, duration_ms=duration_ms)
    cluster.loses = of_kind(Peek)
    cluster.run(20_000)
    assert not seen(watcher)
    cluster.loses = nowhere
    cluster.run(LATE_MS)
    assert seen(watcher)[0] == "acquired"


def test_an_announced_value_is_not_read() -> None:
    cluster = Cluster()
    holding(cluster)
    cluster.holds = of_kind(Peek)
    cluster.run(2 * LATE_MS)
    assert not cluster.held


@pytest.mark.parametrize("bound", ["KEYS_MAX", "READS_MAX"])
def test_many_missed_announcements_are_read_in_parts(monkeypatch: pytest.MonkeyPatch, bound: str) -> None:
    monkeypatch.setattr(views, bound, 2)
    cluster = Cluster()
    cluster.loses = of_kind(Chosen)
    watcher, holder = watching(cluster), cluster[1].client()
    for number in range(3):
        holder.acquire(ALICE, duration_ms=60_000, name=f"{NAME}-{number}")
    cluster.run(LATE_MS)
    assert len(seen(watcher)) == 2
    cluster.run(views.CHECK_MS)
    assert len(seen(watcher)) == 3
