"""The operator's watcher to a quorum of real nodes."""

import asyncio
from collections.abc import Iterator
from functools import partial

import pytest

import leaderlease
from leaderlease.blocking import connect
from leaderlease.client.queries import declare_spec
from leaderlease.controller.connections.marks import Claim
from leaderlease.controller.connections.quorum_view import QuorumView
from leaderlease.controller.connections.watcher import QuorumWatcher
from leaderlease.errors import LeaseRefused
from leaderlease.wire.session import Spec, Transition
from support.controller import Listener
from support.durations import LONG_LEASE
from support.processes import Quorum
from support.waiting import until, until_async


@pytest.fixture(scope="module")
def quorum(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Quorum]:
    with Quorum(tmp_path_factory.mktemp("quorum"), 1) as made:
        yield made


@pytest.mark.parametrize("kind", ["state", "resync"])
async def test_vacancy_reported_by_single_node_does_not_end_term(quorum: Quorum, kind: str) -> None:
    """A newly started node reports no holder, so the watcher checks with a majority before reporting a lost leader."""
    name = f"shop/{kind}"
    changed: asyncio.Queue[str] = asyncio.Queue()
    listener = Listener(on_history_changed=lambda _, name: changed.put_nowait(name), on_view_changed=changed.put_nowait)
    watcher = QuorumWatcher("default", quorum.endpoints, {}, listener)
    watcher.start()
    try:
        await watcher.connected.wait()
        async with leaderlease.connect(quorum.endpoints) as client:
            async with client.lead(name, "a", duration=LONG_LEASE) as lease:
                while watcher.history(name).holder is None:
                    await changed.get()
                assert watcher.client is not None
                watcher._histories.take(watcher.client, Transition(1, name, kind, lease.term, None, 1))
                await until_async(lambda: watcher._histories._unconfirmed[name].renewed_s)
                latest = watcher.history(name).terms[0]
                assert (latest.term, latest.holder, latest.reason) == (lease.term, watcher.history(name).holder, "")
                assert latest.holder is not None
            while watcher.history(name).holder is not None:
                await changed.get()
            assert watcher.history(name).terms[0].reason == "Released"
    finally:
        await watcher.stop()


async def test_declaration_that_another_cluster_has_just_marked_is_not_written(quorum: Quorum) -> None:
    name, spec = "shop/marked", Spec(3_000, source="kubernetes")
    east, west = (
        QuorumWatcher("default", quorum.endpoints, {}, Listener(), claim=partial(Claim, one))
        for one in ("east", "west")
    )
    try:
        for watcher in (east, west):
            watcher.start()
            await until_async(partial(getattr, watcher, "is_history_known"))
        await declare_spec(east.client, name, spec)
        await east.refresh_declared()
        await west.refresh_declared()
        await east.declare(name, spec)
        for write in (partial(west.withdraw, name), partial(west.declare, name, spec)):
            with pytest.raises(LeaseRefused, match="take-over=east"):
                await write()
        with pytest.raises(LeaseRefused, match="take-over=east"):
            await west.replace_declaration(name, *await west.read_declaration(name))
        assert (await east.look_up(name)).source_cluster == "east"
    finally:
        await asyncio.gather(east.stop(), west.stop())


async def test_unready_pods_are_reported_to_nodes(quorum: Quorum) -> None:
    """The responsible operator replica sends the set of unready pods whenever the set changes."""
    watcher = QuorumWatcher("default", quorum.endpoints, {}, Listener())
    told: list[set[str] | None] = [None]
    watcher.listener.unready_pods = lambda: told[-1]
    watcher.start()

    def look() -> None:
        with connect(quorum.endpoints) as client:
            until("the node knows", lambda: client.status().unready == len(told[-1] or ()))

    try:
        await watcher.connected.wait()
        for pods in (None, {"a"}, {"a", "b"}, set[str]()):
            told.append(pods)
            watcher.readiness_changed()
            await asyncio.to_thread(look)
    finally:
        await watcher.stop()


async def test_pod_addresses_are_sent_to_nodes_even_when_quorum_is_available(monkeypatch: pytest.MonkeyPatch) -> None:
    """After their hosts are drained, two nodes may reach the third node but not each other.

    Without the new addresses, draining the third node's host would make the quorum unavailable.
    """
    told = []

    async def ask_standing(endpoint: str, *, hosts: dict[str, str], **options: object) -> None:
        told.append(hosts)

    monkeypatch.setattr("leaderlease.controller.connections.watcher.ask_standing", ask_standing)
    watcher = QuorumWatcher("default", ["node-0.node:7400"], {}, Listener(), "node")
    watcher.view = QuorumView(is_known=True, is_available=True)
    await watcher.standings({"node-0": "10.0.0.1", "node-1": "10.0.0.2", "node-2": ""})
    assert told == [{"node-0": "10.0.0.1", "node-1": "10.0.0.2"}] * 3
