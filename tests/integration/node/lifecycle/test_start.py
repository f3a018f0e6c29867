"""Tests for the startup of real nodes, including the files they store, the peers they dial and their reported state."""

import asyncio
import shutil
import socket
from collections.abc import Callable

import pytest

import leaderlease
from leaderlease.base.net import dns
from leaderlease.client.transport.standing import ask_standing
from leaderlease.errors import ConnectionFailed, CorruptRecord, Excluded, LeaseRefused
from leaderlease.node.engine.members.changes import Wanted
from leaderlease.node.lifecycle import files, probe
from leaderlease.node.lifecycle.founding import NOT_READY
from leaderlease.node.storage.backups import SET_ASIDE, set_aside
from leaderlease.node.storage.inspect import inspect
from leaderlease.wire.standing import Permit
from support.nodes import CLUSTER
from support.three import WAIT_S, Three, running
from support.waiting import until_async

LEASE = "shop/billing"


def _connect(three: Three, number: int = 0):
    return leaderlease.connect(three.endpoints[number], wait=WAIT_S)


def _wipe(three: Three, *numbers: int) -> None:
    for number in numbers:
        shutil.rmtree(three.data[number])


@running
async def test_wiped_node_joins_instead_of_bootstrapping_when_members_connect_to_it(three: Three) -> None:
    """The node's --peers lists only itself. It remembers that the cluster exists even after all members stop."""
    _wipe(three, 2)
    alone = {"peers": three.peers[2:], "listen_s": 2.5}
    await three.start(2, **alone)
    assert await three.is_learner(2)
    await three.stop(0, 1, 2)
    three.launch(2, **alone)
    await three.waits(2, "has run before")


@running
async def test_data_moved_aside_by_older_version_prevents_second_bootstrap(three: Three) -> None:
    await three.stop(0, 1)
    set_aside(three.data[2], SET_ASIDE)
    (three.data[2] / files.MARKS).unlink()
    three.launch(2, peers=three.peers[2:])
    await three.waits(2, "has run before")


@running
async def test_learner_data_from_older_version_prevents_second_bootstrap(three: Three) -> None:
    _wipe(three, 2)
    await three.start(2)
    assert await three.is_learner(2)
    async with _connect(three) as client:
        await client.quorum.compact()
    await until_async(lambda: three.nodes[2].membership.known.epoch == 2)
    await three.stop(0, 1, 2)
    (three.data[2] / files.MARKS).unlink()
    three.launch(2, peers=three.peers[2:])
    await three.waits(2, "has run before")


@running
async def test_corrupt_metadata_file_is_not_treated_as_empty(three: Three) -> None:
    (three.data[2] / files.MARKS).write_text("{")
    with pytest.raises(CorruptRecord, match="Remove it while the other members are running"):
        await three.start(2)
    await three.stop(1)
    with pytest.raises(CorruptRecord, match="until a majority works"):
        await three.start(2, replace_damaged=True)
    assert (three.data[2] / files.MARKS).read_text() == "{"
    await three.start(1)
    await three.start(2, replace_damaged=True)
    assert await three.is_learner(2)
    assert files.read_history(three.data[2], CLUSTER).mark == 0


@running
async def test_learner_reports_that_members_cannot_reach_its_address(three: Three) -> None:
    _wipe(three, 2)
    await three.start(2, listen_peer="127.0.0.1:0")
    await three.waits(2, f"no member has reached it at {three.peers[2][1]}")
    await three.stop(2)
    await three.start(2)
    await three.waits(2, "next: `leaderlease quorum replace node-2`")


@running
async def test_increasing_era_option_on_only_one_node_does_not_start_recovery(three: Three) -> None:
    """The other nodes keep voting. Restarted without --era, the node resumes as the same member."""
    member = inspect(three.data[2]).identity.member
    three.launch(2, era=1)
    await three.waits(2, "replace the others")
    await three.stop(2)
    await three.start(2)
    assert (three.nodes[2].standing().member, three.nodes[2].standing().state) == (member, "voting")


@running
async def test_node_refuses_to_start_recovery_after_finding_a_member_that_still_votes(three: Three) -> None:
    """The node still refuses to recover after the voting members have stopped. It checks again only after a restart."""
    alone = {"peers": three.peers[2:], "era": 1}
    three.launch(2, **alone)
    await three.waits(2, "refuses to begin era 1")
    await three.stop(0, 1)
    await until_async(lambda: all(answer.standing is None for answer in three.nodes[2].lifecycle.facts.answers))
    assert "refuses to begin era 1" in (await ask_standing(three.endpoints[2], timeout_s=WAIT_S)).reason
    await three.stop(2)
    await three.start(2, **alone)
    assert three.nodes[2].standing().configuration.era == 1


@running
async def test_recovery_waits_for_longest_lease_recorded_on_surviving_disk(three: Three) -> None:
    """The lease duration stored on disk overrides a shorter --longest-grant, and the wiped nodes wait too."""
    await three.stop(0, 1)
    await three.start(0, 1, auto_declare=True)
    async with _connect(three) as client:
        await client.acquire(LEASE, "alice", duration="60s")
        await three.stop(0, 1)
    _wipe(three, 1, 2)
    three.launch(0, 1, 2, era=1)
    await three.waits(0, "era 1 begins after 1m")
    await three.waits(1, NOT_READY)
    assert not list(three.data[0].glob("before-era-*"))


@running
async def test_founder_tells_an_administrator_how_much_of_its_wait_is_left(three: Three) -> None:
    """Other clients log each new reason, so theirs stays the same. A restart with a shorter wait ends the long one."""
    await three.stop(0, 1)
    _wipe(three, 1, 2)
    three.launch(0, 1, 2, era=1, longest_grant_s=3_600)
    await three.waits(0, NOT_READY)
    await until_async(lambda: three.nodes[0].lifecycle.facts.waited_s > 1)
    assert "This node's own wait ends in 59m" in (await ask_standing(three.endpoints[0], timeout_s=WAIT_S)).reason
    with pytest.raises(ConnectionFailed, match="era 1 begins") as refusal:
        await asyncio.wait_for(leaderlease.connect(three.endpoints[0]).__aenter__(), WAIT_S)
    assert "59m" not in str(refusal.value)
    await three.stop(0, 1, 2)
    await three.start(0, 1, 2, era=1)
    assert three.nodes[0].standing().mark == 1


@running
async def test_recovery_copies_lease_declarations_to_every_node_in_multiple_chunks(
    three: Three, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(probe, "PART_BYTES", 100)
    leases = {f"shop/lease-{number}" for number in range(10)}
    async with _connect(three) as client:
        for name in leases:
            await client.declare(name)
    await three.stop(0, 1)
    _wipe(three, 1, 2)
    await three.start(0, 1, 2, era=1)
    await three.stop(0, 1, 2)
    stored = [[one for one in inspect(data).registers if "shop/" in one.key] for data in three.data]
    assert len(stored[0]) == len(leases)
    assert stored[0] == stored[1] == stored[2]


@pytest.mark.slow
@running
async def test_waiting_candidate_acquires_lease_once_it_is_redeclared_after_recovery(
    three: Three, caplog: pytest.LogCaptureFixture
) -> None:
    """A new client is rejected immediately, as it would be for any undeclared lease."""
    async with _connect(three) as running_client:
        await running_client.declare(LEASE)
        await three.stop(0, 1)
        campaign = asyncio.ensure_future(running_client.acquire(LEASE, "alice"))
        _wipe(three, 0, 1, 2)
        await three.start(0, 1, 2, era=1)
        await until_async(lambda: campaign.done() or "waiting for a declaration" in caplog.text)
        async with _connect(three) as new_client:
            with pytest.raises(LeaseRefused, match="is not declared"):
                await new_client.acquire(LEASE, "bob")
            await new_client.declare(LEASE)
        assert (await asyncio.wait_for(campaign, WAIT_S)).term == (1 << 40) + 1


@running
async def test_old_member_stops_voting_when_recovered_cluster_rejects_it(
    three: Three, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The recovered cluster never dials old members. They learn of the recovery when their connection is rejected."""
    _wipe(three, 2)
    name, address = three.peers[2]
    await three.start(2, peers=((name, "127.0.0.1:0"),), listen_peer="127.0.0.1:0", era=1)
    await three.stop(2)
    await three.stop(0)
    monkeypatch.setattr("leaderlease.node.lifecycle.early_connections.PeerReception.on_hello", lambda *_: None)
    await three.start(2, peers=((name, address),))
    with pytest.raises(Excluded, match="given up for era 1"):
        await three.ended(1)
    assert files.read_history(three.data[1], CLUSTER).mark == 1


@running
async def test_bootstrap_waits_until_permission_is_granted_for_all_members(three: Three) -> None:
    await three.stop(0, 1)
    _wipe(three, 0, 1, 2)
    three.launch(0, 1, 2, await_permit=True)
    for number in range(3):
        await three.waits(number, "permit")
    members = tuple(sorted(node.standing().member for node in three.nodes.values()))
    for wrong in (Permit(1, members), Permit(0, members[:2])):
        await ask_standing(three.endpoints[0], timeout_s=WAIT_S, permit=wrong)
        for _ in range(2):
            asked = three.nodes[0].lifecycle.facts.answers
            await until_async(lambda asked=asked: three.nodes[0].lifecycle.facts.answers is not asked)
        assert three.nodes[0].standing().configuration is None
    await ask_standing(three.endpoints[0], timeout_s=WAIT_S, permit=Permit(0, members))
    await three.started(0, 1, 2)
    assert {node.standing().state for node in three.nodes.values()} == {"voting"}


@pytest.mark.slow
@running
async def test_nodes_connect_using_addresses_supplied_by_administrator_when_dns_fails(
    three: Three, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A node that is listed in the new cluster but cannot connect to it must not report lost disks."""
    monkeypatch.setattr("leaderlease.base.net.dns._start_resolver", _unknown_name)
    await three.stop(0, 1)
    _wipe(three, 0, 1, 2)
    named = tuple((name, address.replace("127.0.0.1", f"{name}.invalid")) for name, address in three.peers)
    hosts = {name: "127.0.0.1" for name, _ in named} | {"stranger": "127.0.0.1"}
    three.launch(0, 1, 2, peers=named)
    for number in range(3):
        await three.waits(number, "unknown host")
    await ask_standing(three.endpoints[0], timeout_s=WAIT_S, hosts=hosts)
    await three.waits(1, "has founded the cluster with this node")
    for number in (1, 2):
        await ask_standing(three.endpoints[number], timeout_s=WAIT_S, hosts=hosts)
    await three.joined()

    await three.stop(0, 1, 2)
    await three.start(0, 1, 2, peers=named)
    await until_async(lambda: three.nodes[0].is_serving)
    await ask_standing(three.endpoints[0], timeout_s=WAIT_S, hosts=hosts)
    await until_async(lambda: three.nodes[0].sessions.driver.is_quorum_connected())


def _unknown_name(place: dns.Place, on_answer: Callable[[dns.Answer], None]) -> None:
    asyncio.get_running_loop().call_soon(on_answer, socket.gaierror(socket.EAI_NONAME, "unknown"))


@pytest.mark.slow
@running
async def test_every_node_reports_that_a_majority_of_disks_was_lost(three: Three) -> None:
    """Learners also report the lost disks, and mention them in the error that they return to clients."""
    await three.stop(1)
    _wipe(three, 1, 2)
    await three.start(1, 2)
    for number in range(3):
        await three.waits(number, f"leaderlease quorum recover --give-up {CLUSTER}")
    with pytest.raises(ConnectionFailed, match="disks lost: node-1, node-2 of 3"):
        await asyncio.wait_for(leaderlease.connect(three.endpoints[1]).__aenter__(), WAIT_S)


@pytest.mark.slow
@running
async def test_node_warns_if_the_flags_of_a_peer_would_let_it_bootstrap_a_second_quorum(three: Three) -> None:
    await three.start(2, peers=three.peers[2:])
    await until_async(lambda: three.nodes[0].standing().warnings)
    (warning,) = (await ask_standing(three.endpoints[0], timeout_s=WAIT_S)).warnings
    assert warning.startswith("node-2 has --bootstrap")
    await three.stop(2)
    await three.start(2, peers=three.peers[2:], bootstrap=False)
    await until_async(lambda: not three.nodes[0].standing().warnings)


@running
async def test_removed_node_with_bootstrap_flag_rejoins_as_learner(
    three: Three, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No member dials the node and its --peers lists only itself, so it must use the stored member addresses."""
    monkeypatch.setattr("leaderlease.node.node.MOVED_LINGER_S", 0.0)
    alone = {"peers": three.peers[2:], "replace_damaged": True}
    await three.start(2, **alone)
    await three.joined()
    three.nodes[0].changes.change(Wanted(remove=("node-2",)))
    with pytest.raises(Excluded):
        await three.ended(2)
    await three.start(2, **alone)
    assert await three.is_learner(2)
