"""Real nodes, also of the latest release, work with more vacant leases than a node keeps in memory."""

import asyncio
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

import pytest

import leaderlease
from compat.mixed import LATEST, mixed_quorum, stop_cleanly
from leaderlease import blocking
from leaderlease.cli.bench.members import write_released
from leaderlease.controller.connections.lease_histories import LeaseHistories
from leaderlease.paxos.unloaded import VACANT_KEPT
from support.processes import Quorum
from support.releases import CURRENT, unpack
from support.waiting import PATIENCE_S

COUNT = VACANT_KEPT + 1_500
NAMES = sorted(f"dead/job-{number}" for number in range(COUNT))
ON_DISK = NAMES[VACANT_KEPT:]


@pytest.fixture
def quorum(tmp_path: Path) -> Iterator[Quorum]:
    """A quorum that has started with ``COUNT`` released leases."""
    with mixed_quorum(tmp_path) as started:
        for node in started.nodes:
            stop_cleanly(node)
        asyncio.run(write_released([node.data for node in started.nodes], COUNT))
        started.launch_all()
        started.wait_ready()
        yield started


def test_clients_see_every_lease_and_the_operator_only_those_in_memory(quorum: Quorum) -> None:
    async def known_to_operator() -> list[str]:
        histories = LeaseHistories("default", lambda name: False, lambda name: None)
        async with leaderlease.connect(quorum.endpoints) as client:
            await histories.compare(client)
        return [name for name in NAMES if histories.get(name).term]

    assert asyncio.run(known_to_operator()) == NAMES[:VACANT_KEPT]
    with blocking.connect(quorum.endpoints) as client:
        assert [info.name for info in client.list("dead/")] == NAMES
        assert [change.name for change in islice(client.watch("dead/job-99*"), 111)] == NAMES[-111:]
        page = quorum.nodes[0].get(f"/v1/leases?after={NAMES[-1_002]}")[1]
        assert ([item["name"] for item in page["items"]], page["after"]) == (NAMES[-1_001:-1], NAMES[-2])
        assert client.get(ON_DISK[0]).term == 1
        assert client.acquire(ON_DISK[1], "bob", timeout=PATIENCE_S).term == 2
        client.quorum.compact(timeout=PATIENCE_S)
        assert client.acquire(ON_DISK[2], "bob", timeout=PATIENCE_S).term > 2


@pytest.mark.parametrize("is_earlier", [pytest.param(False, marks=pytest.mark.slow), True])
def test_new_member_gets_the_leases_that_the_others_have_only_on_disk(quorum: Quorum, is_earlier: bool) -> None:
    spare = quorum.add()
    spare.code = unpack(LATEST) if is_earlier else CURRENT
    quorum.join(spare)
    with blocking.connect(quorum.endpoints[:3]) as client:
        client.quorum.add("node-3", timeout=PATIENCE_S)
    quorum.wait_ready()
    with blocking.connect(spare.endpoint, wait=PATIENCE_S) as client:
        assert [(info.name, info.term) for info in client.list("dead/")] == [(name, 1) for name in NAMES]
