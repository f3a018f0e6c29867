"""What the page's server reads from real nodes, also while they fail."""

import asyncio
import contextlib
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import trustme

from leaderlease import blocking
from leaderlease.cli.bench.members import write_released
from leaderlease.cli.connection import Connection
from leaderlease.cli.ui import monitor, probe
from leaderlease.cli.ui.feed import TableFeed
from leaderlease.cli.ui.table import LeaseTable
from leaderlease.client.requester import Requester
from leaderlease.paxos.unloaded import VACANT_KEPT
from leaderlease.wire.session import Leases
from support.certificates import issue_files
from support.commands import Candidate
from support.processes import Quorum
from support.program import free_ports
from support.ui import Tab, Ui, serve
from support.waiting import PATIENCE_S, until, until_answer, until_async


@pytest.fixture
def client(quorum: Quorum) -> Iterator[blocking.Client]:
    with blocking.connect(quorum.endpoints, timeout=PATIENCE_S) as made:
        yield made


def states(tab: Tab) -> dict[str, str]:
    return {node["name"]: node["state"] for node in tab.state["nodes"]}


def test_member_at_a_wrong_endpoint_is_not_shown_as_unreachable(quorum: Quorum, tmp_path: Path) -> None:
    with Ui(tmp_path, [*quorum.endpoints[:2], f"127.0.0.1:{free_ports(1)[0]}"]) as ui:
        tab = Tab(ui)
        expected = {"node-0": "reachable", "node-1": "reachable", "node-2": "seen by peers"}
        tab.until("live", lambda: states(tab) == expected)
        assert "other members reach node-2" in tab.state["nodes"][2]["reason"]


def test_lease_is_listed_from_its_declaration_to_its_release(ui: Ui, client: blocking.Client) -> None:
    tab = Tab(ui)
    tab.until("live")
    client.declare("shop/billing", duration="1m")
    client.declare("shop/paused", duration="never", mode="Paused")
    tab.until("live", lambda: {"shop/billing", "shop/paused"} <= tab.leases.keys())
    assert tab.leases["shop/billing"] == {"name": "shop/billing", "duration_ms": 60_000}
    assert tab.leases["shop/paused"] == {"name": "shop/paused", "duration_ms": None, "mode": "Paused"}
    ui.why("shop/billing", "NoCandidate")

    lease = client.acquire("shop/billing", "alice")
    tab.until("live", lambda: tab.holder("shop/billing") == "alice")
    assert tab.leases["shop/billing"]["term"] == lease.term
    explanation = ui.why("shop/billing", "Held")
    assert explanation["holder"]["name"] == "alice"
    assert client.get("shop/billing").holder.nonce == lease.nonce, "these credentials may read the nonce"
    late = Tab(ui)
    late.until("live")
    assert lease.nonce not in "".join([*tab.received, *late.received, str(explanation)])

    lease.release()
    client.withdraw("shop/paused")
    tab.until("live", lambda: not tab.holder("shop/billing") and "shop/paused" not in tab.leases)
    assert tab.leases["shop/billing"]["term"] == lease.term


@pytest.mark.slow
def test_holder_whose_time_has_run_out_is_not_shown_during_the_lock_delay(ui: Ui, client: blocking.Client) -> None:
    client.declare("shop/delayed", duration="3s", lock_delay="10m")
    client.let_expire(client.acquire("shop/delayed", "alice"))
    tab = Tab(ui)
    tab.until("live", lambda: tab.leases.get("shop/delayed", {}).get("is_in_lock_delay"))
    assert tab.holder("shop/delayed") == ""


@pytest.mark.slow
def test_members_that_are_not_among_the_endpoints_are_asked_too(quorum: Quorum, tmp_path: Path) -> None:
    with Ui(tmp_path, quorum.endpoints[:1]) as ui:
        tab = Tab(ui)
        tab.until("live", lambda: tab.state["health"]["can_lose"] == 1)
        assert [node["endpoint"] for node in tab.state["nodes"]] == quorum.endpoints
        tab.until("live", lambda: all(node["figures"] for node in tab.state["nodes"]))


@pytest.mark.slow
def test_members_that_the_page_cannot_ask_are_listed(tmp_path: Path) -> None:
    """A page that connects by name uses no announced IP address, at which it could not check that name."""
    cert, key, ca = issue_files(trustme.CA(), tmp_path / "tls", "localhost")
    options = (f"--tls-cert={cert}", f"--tls-key={key}", f"--tls-ca={ca}")
    with (
        Quorum(tmp_path / "nodes", options=options) as quorum,
        Ui(tmp_path, [quorum.endpoints[0].replace("127.0.0.1", "localhost")], "--tls-ca", ca) as ui,
    ):
        tab = Tab(ui)
        tab.until("live", lambda: tab.state["health"]["can_lose"] == 1)
        assert states(tab) == {"node-0": "reachable", "node-1": "seen by peers", "node-2": "seen by peers"}
        first, *others = tab.state["nodes"]
        assert first["figures"]["peers"].keys() == {node["member"] for node in others}
        assert [(node["endpoint"], node["figures"]) for node in others] == [("", None)] * 2


@pytest.mark.slow
async def test_prefix_limits_the_list_and_sessions_do_not_depend_on_tabs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """There is no session before the first tab, one for twenty tabs, and none after the last."""
    monkeypatch.setattr(monitor, "IDLE_S", 1.0)
    with Quorum(tmp_path, 1) as quorum:
        connection = Connection(tuple(quorum.endpoints), None, PATIENCE_S)
        ui = Ui(tmp_path, [])
        ui.port = free_ports(1)[0]
        async with connection.connected() as client:
            for name in ("shop/billing", "bank/vault"):
                await client.declare(name)
            serving = asyncio.create_task(serve(connection, ui.port, "shop/"))
            await until_async(lambda: ui.take_address(capsys.readouterr().out))
            assert (await client.status()).sessions == 1
            for _ in range(2):
                tabs = [Tab(ui) for _ in range(20)]
                for tab in tabs:
                    await asyncio.to_thread(tab.until, "live", lambda tab=tab: _sessions(tab) == [2])
                assert tabs[0].leases.keys() == {"shop/billing"}
                assert "shop/" in tabs[0].state["leases_note"]
                await until_answer(client.status, lambda status: status.sessions == 1)
            serving.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await serving
        with pytest.raises(ConnectionRefusedError):
            ui.request("/")


def _sessions(tab: Tab) -> list[int]:
    return [node["figures"]["sessions"] for node in tab.state["nodes"]]


@pytest.mark.slow
def test_holders_are_current_only_with_a_majority(tmp_path: Path) -> None:
    """The server starts before the nodes. Then one node hangs, another one is killed, and both come back."""
    quorum = Quorum(tmp_path, 3)
    first, second, third = quorum.nodes
    with Ui(tmp_path, quorum.endpoints) as ui, contextlib.ExitStack() as stack:
        tab = Tab(ui)
        tab.until("unreachable")
        stack.enter_context(quorum)
        client = stack.enter_context(blocking.connect(third.endpoint, timeout=PATIENCE_S))
        lease = client.acquire("shop/billing", "alice", duration="never")
        tab.until("live", lambda: tab.holder("shop/billing") == "alice")

        first.process.send_signal(signal.SIGSTOP)
        lease.release()
        client.acquire("shop/billing", "bob", duration="never")
        tab.until("live", lambda: tab.holder("shop/billing") == "bob" and states(tab)["node-0"] == "unreachable")

        second.kill()
        tab.until("unavailable", lambda: states(tab)["node-1"] == "unreachable")
        assert tab.state["health"]["members_healthy"] == 1
        first.kill()
        assert ui.why("shop/billing", "NoMajority")["holder"] is None

        for node in (first, second):
            quorum.launch(node)
        tab.until("live")
        assert tab.holder("shop/billing") == "bob"


@pytest.mark.slow
@pytest.mark.parametrize("frozen", [1, 2], ids=["its own node", "the other nodes"])
async def test_table_is_not_current_as_soon_as_frozen_nodes_are_late(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, frozen: int
) -> None:
    """The nodes never count as unreachable here, so only their lateness can have this effect."""
    monkeypatch.setattr(probe, "FRESH_S", 3_600.0)
    with Quorum(tmp_path, 3) as quorum:
        connection = Connection(tuple(quorum.endpoints), None, 3_600.0)
        probes = [probe.Probe(endpoint, connection.connected) for endpoint in quorum.endpoints]
        feed = TableFeed(LeaseTable(), probes, prefix="", own_prefix="")
        tasks = [asyncio.create_task(one.run()) for one in (*probes, feed)]
        try:
            await until_async(lambda: feed.is_current and all(one.has_majority for one in probes))
            source, _ = feed._listed
            stopped = [one for one in probes if (one is source) == (frozen == 1)]
            for one in stopped:
                quorum.nodes[probes.index(one)].process.send_signal(signal.SIGSTOP)
            await until_async(lambda: all(one.is_late or one.status is None for one in stopped))
            assert not feed.is_current
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)


@pytest.mark.slow
async def test_other_nodes_send_only_the_leases_for_which_candidates_wait(
    quorum: Quorum, client: blocking.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("awaited/yes", "awaited/no"):
        client.acquire(name, "alice", duration="10m")
    connection, table = Connection(tuple(quorum.endpoints), None, PATIENCE_S), LeaseTable()
    probes = [probe.Probe(endpoint, connection.connected) for endpoint in quorum.endpoints]
    feed = TableFeed(table, probes, prefix="awaited/", own_prefix="")
    read_pages, senders = Requester.read_pages, set()

    async def note_sender(requester: Requester, *arguments: Any) -> list[Any]:
        is_first = not feed.is_current
        pages = await read_pages(requester, *arguments)
        if not is_first and isinstance(pages[0], Leases) and any(one.name == "awaited/no" for one in pages[0].items):
            senders.add(requester)
        return pages

    monkeypatch.setattr(Requester, "read_pages", note_sender)
    tasks = [asyncio.create_task(one.run()) for one in (*probes, feed)]
    try:
        with contextlib.ExitStack() as candidates:
            for number, endpoint in enumerate(quorum.endpoints):
                candidates.enter_context(Candidate(endpoint, "awaited/yes", f"standby-{number}"))
            await until_async(lambda: senders and len(table.rows["awaited/yes"].waiting) == len(probes))
        assert len(senders) == 1
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


@pytest.mark.slow
def test_vacant_leases_that_are_only_on_disk_are_not_listed(tmp_path: Path) -> None:
    """A million of them would fill the table before it has the leases that are held."""
    with Quorum(tmp_path, 1) as quorum:
        quorum.stop()
        asyncio.run(write_released([quorum.nodes[0].data], VACANT_KEPT + 5))
        quorum.launch_all()
        quorum.wait_ready()
        with Ui(tmp_path, quorum.endpoints) as ui:
            tab = Tab(ui)
            tab.until("live")
            assert len(tab.leases) == VACANT_KEPT


@pytest.mark.slow
def test_former_holders_at_a_restarted_node_are_not_shown(tmp_path: Path) -> None:
    """The node has missed a new term and a release, and repairs its registers only after a while."""
    with Quorum(tmp_path, 3) as quorum, Ui(tmp_path, quorum.endpoints) as ui:
        first, _, third = quorum.nodes
        with blocking.connect(third.endpoint, timeout=PATIENCE_S) as client:
            locks = [client.acquire(name, "alice", duration="never") for name in ("shop/passed", "shop/released")]
            with blocking.connect(first.endpoint, timeout=PATIENCE_S) as other:
                until("the first node has stored both locks", lambda: other.status().leases_held == 2)
            first.kill()
            for lock in locks:
                lock.release()
            client.acquire("shop/passed", "bob", duration="never")
        quorum.launch(first)
        until("the first node is back", first.is_ready)
        tab = Tab(ui)
        tab.until("live")
        assert (tab.holder("shop/passed"), tab.holder("shop/released")) == ("bob", "")


@pytest.mark.slow
def test_node_is_shown_as_a_learner_then_as_a_member_until_it_is_removed(tmp_path: Path) -> None:
    with (
        Quorum(tmp_path, 1) as quorum,
        Ui(tmp_path, quorum.endpoints) as ui,
        blocking.connect(quorum.endpoints, timeout=PATIENCE_S) as client,
    ):
        client.declare("shop/billing")
        quorum.launch(quorum.add(), "--join")
        tab = Tab(ui)
        tab.until("live", lambda: [(one["name"], one["percent"]) for one in tab.state["learners"]] == [("node-1", 100)])
        client.quorum.add("node-1")
        tab.until("live", lambda: not tab.state["learners"] and states(tab).get("node-1") == "reachable")
        assert tab.state["nodes"][0]["figures"]["epoch"] == 2
        client.quorum.remove("node-1")
        tab.until("live", lambda: states(tab) == {"node-0": "reachable"})


@pytest.mark.slow
def test_leases_of_another_cluster_at_the_same_address_replace_the_old_ones(tmp_path: Path) -> None:
    """This happens when `leaderlease dev` is started again. The terms then begin at 1."""
    port = free_ports(1)[0]
    with Ui(tmp_path, [f"127.0.0.1:{port}"]) as ui:
        tab = Tab(ui)
        for holder, terms in (("alice", 2), ("bob", 1)):
            quorum = Quorum(tmp_path / holder, 1)
            quorum.nodes[0].listen_from(port)
            with quorum, blocking.connect(quorum.endpoints) as client:
                for _ in range(terms - 1):
                    client.acquire("shop/billing", holder).release()
                client.acquire("shop/billing", holder, duration="never")
                client.declare(f"shop/{holder}")
                tab.until(
                    "live",
                    lambda holder=holder: f"shop/{holder}" in tab.leases and tab.holder("shop/billing") == holder,
                )
                assert tab.leases.keys() == {"shop/billing", f"shop/{holder}"}
                assert tab.leases["shop/billing"]["term"] == terms
