"""Loss, replacement and removal of members while a lease is held."""

import asyncio
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

import leaderlease
from leaderlease import blocking
from leaderlease.cli.dev import REPLACES
from leaderlease.errors import ConfigError
from leaderlease.wire.session.members import Members
from support.durations import LONG_LEASE
from support.processes import Node, Quorum
from support.stored import until_stored
from support.waiting import until

LEASE = "shop/billing"
WAIT_S = 30.0
LEFT_BY_ITSELF = 74
NO_MEMBER = 79


@pytest.fixture
def quorum(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Quorum]:
    """Three nodes, by default with the options of `leaderlease dev`."""
    with Quorum(tmp_path, options=getattr(request, "param", REPLACES)) as found:
        yield found


async def _until(client: leaderlease.Client, epoch: int) -> Members:
    """Wait until the quorum reaches ``epoch`` and all members are reachable."""
    async with asyncio.timeout(WAIT_S):
        while True:
            found = await client.quorum.members()
            if found.epoch == epoch and all(node.is_reachable for node in found.nodes):
                return found
            await asyncio.sleep(0.05)


def _lose(quorum: Quorum, node: Node) -> int:
    """Delete a running node's data directory, wait for it to exit, restart it, and return the exit code."""
    assert node.process is not None
    shutil.rmtree(node.data)
    code = node.process.wait(WAIT_S)
    quorum.launch(node)
    return code


async def test_node_with_lost_disk_rejoins_automatically(quorum: Quorum) -> None:
    """The holder keeps its term throughout, and the next holder gets the following term."""
    lost = quorum.nodes[2]
    async with leaderlease.connect(quorum.endpoints[:2]) as client:
        before = await client.quorum.members()
        async with await client.acquire(LEASE, "alice", duration=LONG_LEASE) as lease:
            assert await asyncio.to_thread(_lose, quorum, lost) == LEFT_BY_ITSELF
            after = await _until(client, 2)
            assert await client.verify(LEASE, lease.term)
            lease.check()
        assert {node.name for node in after.nodes} == {node.name for node in before.nodes}
        assert len({node.uuid for node in after.nodes} & {node.uuid for node in before.nodes}) == 2
    async with (
        leaderlease.connect(lost.endpoint, wait=WAIT_S) as client,
        await client.acquire(LEASE, "bob", duration=LONG_LEASE) as lease,
    ):
        assert lease.term == 2


@pytest.mark.slow
@pytest.mark.parametrize("quorum", [("--join",)], ids=["join"], indirect=True)
async def test_removed_member_exits_with_code_79(quorum: Quorum) -> None:
    """The holder keeps its lease, and repeating the removal by UUID has no further effect."""
    removed = quorum.nodes[0]
    async with leaderlease.connect(quorum.endpoints[1:]) as client, leaderlease.connect(quorum.endpoints) as its:
        lease = await its.acquire(LEASE, "alice", duration=LONG_LEASE)
        uuid = next(node.uuid for node in (await client.quorum.members()).nodes if node.name == removed.name)
        assert (await client.quorum.remove(uuid, dry_run=True)).epoch == 1
        for _ in range(2):
            assert (await client.quorum.remove(uuid)).epoch == 2
        assert removed.process is not None
        assert await asyncio.to_thread(removed.process.wait, WAIT_S) == NO_MEMBER
        assert await client.verify(LEASE, lease.term)
        with pytest.raises(ConfigError, match="node-0 is not a member"):
            await client.quorum.remove("node-0")


@pytest.mark.slow
def test_removed_member_rejoins_as_a_learner_if_the_replace_damaged_flag_is_set(quorum: Quorum) -> None:
    """The node rejoins with a new UUID and does not vote."""
    with blocking.connect(quorum.endpoints[1:]) as client:
        before = {node.uuid for node in client.quorum.members().nodes}
        client.quorum.remove("node-0")
        new = until("it returns", lambda: [node for node in client.quorum.members().nodes if node.uuid not in before])
        assert [(node.name, node.role) for node in new] == [("node-0", "Learner")]


def test_compaction_drops_released_leases_and_keeps_held_ones(quorum: Quorum) -> None:
    """A lease that was removed by compaction still gets a higher term when it is acquired again."""
    with blocking.connect(quorum.endpoints) as client, client.acquire(LEASE, "alice", duration=LONG_LEASE) as held:
        until_stored(quorum.nodes, LEASE, held.term)
        for number in range(5):
            with client.acquire(f"jobs/job-{number}", "bob", duration=LONG_LEASE) as job:
                until_stored(quorum.nodes, job.name, job.term)
        assert client.quorum.compact(dry_run=True).epoch == 1
        looks: list[Members] = []
        done = client.quorum.compact(on_progress=looks.append)
        assert (looks[0].step, looks[0].vacant) == ("copying", 5)
        assert (done.epoch, done.vacant, done.floor) == (2, 0, 1)
        assert client.verify(LEASE, held.term)
        with client.acquire("jobs/job-0", "bob", duration=LONG_LEASE) as again:
            assert again.term == 2


@pytest.mark.slow
async def test_client_can_remove_the_node_it_is_connected_to(quorum: Quorum) -> None:
    """The client is redirected to another node, which no longer lists the removed node as a member."""
    async with leaderlease.connect(quorum.endpoints) as client:
        name = (await client.status()).name
        assert name not in {node.name for node in (await client.quorum.remove(name)).nodes}
