"""What real nodes do around the decision: the files that they keep, whom they dial, and what they tell clients."""

import asyncio
import shutil
import socket
from collections.abc import Callable

import pytest

import leaderlease
from leaderlease.client.transport.standing import ask_standing
from leaderlease.errors import ConnectionFailed, CorruptRecord, Excluded, LeaseRefused
from leaderlease.node.engine.members.changes import Wanted
from leaderlease.node.lifecycle import files, probe
from leaderlease.storage.aside import SET_ASIDE, set_aside
from leaderlease.storage.inspect import inspect
from leaderlease.wire import names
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
async def test_a_wiped_founder_hears_the_members_that_call_it(three: Three) -> None:
    """Its --peers name only itself. The mark that it has heard outlasts the members."""
    _wipe(three, 2)
    alone = {"peers": three.peers[2:], "listen_s": 2.5}
    await three.start(2, **alone)
    assert await three.is_learner(2)
    await three.stop(0, 1, 2)
    three.launch(2, **alone)
    await three.waits(2, "has run before")


@running
async def test_a_directory_of_an_earlier_release_takes_its_mark_from_the_data_set_aside(three: Three) -> None:
    await three.stop(0, 1)
    set_aside(three.data[2], SET_ASIDE)
    (three.data[2] / files.MARKS).unlink()
    three.launch(2, peers=three.peers[2:])
    await three.waits(2, "has run before")


@running
async def test_a_learner_of_an_earlier_release_takes_its_mark_from_its_seal(three: Three) -> None:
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
async def test_a_damaged_mark_is_an_error_and_not_a_blank_one(three: Three) -> None:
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
    assert files.read_memory(three.data[2], CLUSTER).mark == 0


@running
async def test_a_learner_says_that_no_member_reaches_its_address(three: Three) -> None:
    _wipe(three, 2)
    await three.start(2, listen_peer="127.0.0.1:0")
    await three.waits(2, f"no member has reached it at {three.peers[2][1]}")
    await three.stop(2)
    await three.start(2)
    await three.waits(2, "next: `leaderlease quorum replace node-2`")


@running
async def test_a_raised_era_on_one_node_changes_nothing(three: Three) -> None:
    """The others still vote. Without the setting, the node is the member that it was."""
    member = inspect(three.data[2]).identity.member
    three.launch(2, era=1)
    await three.waits(2, "replace the others")
    await three.stop(2)
    await three.start(2)
    assert (three.nodes[2].standing().member, three.nodes[2].standing().state) == (member, "voting")


@running
async def test_a_founder_refuses_after_it_has_heard_another_voter(three: Three) -> None:
    """Also when that voter has gone. A restart asks again."""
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
async def test_an_era_waits_for_the_longest_lease_on_a_disk(three: Three) -> None:
    """That disk knows better than the person who typed the time. The other founders wait for it."""
    await three.stop(0, 1)
    await three.start(0, 1, auto_declare=True)
    async with _connect(three) as client:
        await client.acquire(LEASE, "alice", duration="60s")
        await three.stop(0, 1)
    _wipe(three, 1, 2)
    three.launch(0, 1, 2, era=1)
    await three.waits(0, "era 1 begins after 1m")
    await three.waits(1, "it is not ready yet")
    assert not list(three.data[0].glob("before-era-*"))


@running
async def test_declarations_reach_every_founder_in_several_parts(three: Three, monkeypatch: pytest.MonkeyPatch) -> None:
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


@running
async def test_a_running_candidate_waits_for_a_declaration_that_the_recovery_has_lost(
    three: Three, caplog: pytest.LogCaptureFixture
) -> None:
    """A new client is refused at once, as with any name that is not declared."""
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
async def test_a_member_stops_voting_when_a_later_era_refuses_it(three: Three, monkeypatch: pytest.MonkeyPatch) -> None:
    """The refusal carries the mark. Here the new era has begun out of reach, and does not dial the old members."""
    _wipe(three, 2)
    name, address = three.peers[2]
    await three.start(2, peers=((name, "127.0.0.1:0"),), listen_peer="127.0.0.1:0", era=1)
    await three.stop(2)
    await three.stop(0)
    monkeypatch.setattr("leaderlease.node.lifecycle.reception.PeerReception.on_hello", lambda *_: None)
    await three.start(2, peers=((name, address),))
    with pytest.raises(Excluded, match="given up for era 1"):
        await three.ended(1)
    assert files.read_memory(three.data[1], CLUSTER).mark == 1


@running
async def test_founders_wait_for_a_permit_that_names_their_disks(three: Three) -> None:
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


@running
async def test_nodes_find_each_other_by_the_hints_of_an_administrator(
    three: Three, monkeypatch: pytest.MonkeyPatch
) -> None:
    """DNS knows no name yet. A founder that is listed, and cannot call back, does not report lost disks."""
    monkeypatch.setattr("leaderlease.wire.names._start_resolver", _unknown_name)
    await three.stop(0, 1)
    _wipe(three, 0, 1, 2)
    named = tuple((name, address.replace("127.0.0.1", f"{name}.invalid")) for name, address in three.peers)
    hosts = {name: "127.0.0.1" for name, _ in named} | {"stranger": "127.0.0.1"}
    three.launch(0, 1, 2, peers=named)
    for number in range(3):
        await three.waits(number, "unknown host")
        await until_async(lambda number=number: three.nodes[number].listeners.clients)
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


def _unknown_name(place: names.Place, on_answer: Callable[[names.Answer], None]) -> None:
    asyncio.get_running_loop().call_soon(on_answer, socket.gaierror(socket.EAI_NONAME, "unknown"))


@running
async def test_every_node_says_that_a_majority_of_the_disks_is_lost(three: Three) -> None:
    """Learners do, too, and a client that they cannot serve gets the same words."""
    await three.stop(1)
    _wipe(three, 1, 2)
    await three.start(1, 2)
    for number in range(3):
        await three.waits(number, f"leaderlease quorum recover --give-up {CLUSTER}")
    with pytest.raises(ConnectionFailed, match="disks lost: node-1, node-2 of 3"):
        await asyncio.wait_for(leaderlease.connect(three.endpoints[1]).__aenter__(), WAIT_S)


@running
async def test_members_warn_while_one_of_them_could_found_a_second_quorum(three: Three) -> None:
    await three.start(2, peers=three.peers[2:])
    await until_async(lambda: three.nodes[0].standing().warnings)
    (warning,) = (await ask_standing(three.endpoints[0], timeout_s=WAIT_S)).warnings
    assert warning.startswith("node-2 has --bootstrap")
    await three.stop(2)
    await three.start(2, peers=three.peers[2:], bootstrap=False)
    await until_async(lambda: not three.nodes[0].standing().warnings)


@running
async def test_a_removed_founder_returns_as_a_learner(three: Three, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nobody calls it any more, and its --peers name only itself: it remembers the addresses of the members."""
    monkeypatch.setattr("leaderlease.node.node.MOVED_LINGER_S", 0.0)
    alone = {"peers": three.peers[2:], "replace_damaged": True}
    await three.start(2, **alone)
    await three.joined()
    three.nodes[0].changes.change(Wanted(remove=("node-2",)))
    with pytest.raises(Excluded):
        await three.ended(2)
    await three.start(2, **alone)
    assert await three.is_learner(2)
