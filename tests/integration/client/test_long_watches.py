"""Tests for watches that have more to report than their application reads at once."""

from collections.abc import Iterator

import pytest

import leaderlease
from leaderlease.cli.bench.raw_load import RawSession, hold_many
from leaderlease.client.core.requests import WATCH_BUFFER_MAX, WATCH_PAGE, Watch
from leaderlease.wire import session as wire
from support.processes import Quorum
from support.session import ALICE, BOB, World
from support.vacant import names
from support.waiting import PATIENCE_S

HELD = names(WATCH_BUFFER_MAX + 2 * WATCH_PAGE)


@pytest.fixture
def endpoint(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with Quorum(tmp_path_factory.mktemp("quorum"), 1) as quorum:
        yield quorum.nodes[0].endpoint


def _hear(world: World, watch: Watch, name: str, kind: str = "state", term: int = 1) -> None:
    world.hear(wire.Transition(watch.id, name, kind, term, ALICE if term == 1 else BOB, 0))


@pytest.mark.slow
async def test_slow_reader_gets_every_initial_state_from_a_real_node(
    endpoint: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The watch may remember only a few leases, so the node must wait for it."""
    monkeypatch.setattr("leaderlease.client.core.requests.WATCH_NAMES_MAX", 10)
    holder = await RawSession.connect(endpoint)
    await hold_many(holder, HELD, 3_600_000)
    async with leaderlease.connect(endpoint, timeout=PATIENCE_S) as client:
        watch = client.watch("jobs/")
        seen = [await anext(watch)]
        for _ in range(3):
            await client.list()
        while seen[-1].name != HELD[-1]:
            seen.append(await anext(watch))
        await watch.aclose()
    holder.close()
    assert [(one.name, one.kind) for one in seen] == [(name, "state") for name in HELD]


def test_next_page_is_requested_once_when_the_application_reads() -> None:
    world = World()
    watch = world.core.exchange.watch("jobs/", False, 0, world.now)
    world.sent()
    _hear(world, watch, HELD[0])
    world.hear(wire.WatchPaused(watch.id, HELD[0]))
    assert not [message for message in world.sent() if isinstance(message, wire.WatchRequest)]
    assert [one.name for one in world.core.exchange.read(watch)] == HELD[:1]
    assert world.core.exchange.read(watch) == []
    assert [(message.after, message.pause_after) for message in world.sent()] == [(HELD[0], WATCH_PAGE)]


def test_paused_watch_starts_again_at_another_node() -> None:
    """Leases on the earlier pages may have changed while there was no connection."""
    world = World()
    watch = world.core.exchange.watch("jobs/", False, 0, world.now)
    world.hear(wire.WatchPaused(watch.id, HELD[0]))
    world.core.close("cut", world.now)
    world.core.exchange.read(watch)
    assert [message.after for message in world.connect() if isinstance(message, wire.WatchRequest)] == [""]
    world.core.exchange.read(watch)
    assert world.sent() == []


def test_full_buffer_keeps_the_latest_transition_of_each_lease() -> None:
    world = World()
    watch = world.core.exchange.watch("jobs/", False, 0, world.now)
    _hear(world, watch, "jobs/changed")
    _hear(world, watch, "jobs/changed", "acquired", 2)
    for name in HELD:
        _hear(world, watch, name)
    changed, *others = world.core.exchange.read(watch)
    assert (changed.name, changed.kind, changed.term, changed.holder) == ("jobs/changed", "resync", 2, BOB)
    assert [(one.name, one.kind) for one in others] == [(name, "state") for name in HELD]


def test_one_resync_replaces_more_unread_leases_than_a_watch_remembers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("leaderlease.client.core.requests.WATCH_NAMES_MAX", WATCH_BUFFER_MAX)
    world = World()
    watch = world.core.exchange.watch("jobs/", False, 0, world.now)
    for name in HELD[: WATCH_BUFFER_MAX + 1]:
        _hear(world, watch, name)
    assert [one.kind for one in world.core.exchange.read(watch)] == ["resync"]
