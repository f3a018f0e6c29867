"""A few real elections through the SDK, the sidecar and ``leaderlease run``. ``make test`` runs them.

They need only Python. No lease expires here, so a busy machine cannot change a result.
"""

import asyncio
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

import leaderlease
from leaderlease import blocking
from support.holder_fixtures import sidecars
from support.processes import Quorum
from support.sidecars import Sidecars
from support.waiting import PATIENCE_S, until, until_candidate
from support.wrappers import Runs, end, next_line

__all__ = ["sidecars"]

DURATION = "10m"
OPTIONS = ("--duration", DURATION)


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Quorum]:
    with Quorum(tmp_path_factory.mktemp("quorum"), 3) as made:
        yield made


@pytest.fixture
def runs(nodes: Quorum, tmp_path: Path) -> Iterator[Runs]:
    made = Runs(nodes, "test/run", tmp_path)
    yield made
    made.close()


async def test_waiting_client_gets_the_next_term_when_the_holder_releases(nodes: Quorum) -> None:
    async with leaderlease.connect(nodes.endpoints[0]) as alice, leaderlease.connect(nodes.endpoints[1]) as bob:
        first = await alice.acquire("test/sdk", "alice", duration=DURATION)
        waiting = asyncio.create_task(bob.acquire("test/sdk", "bob", duration=DURATION, timeout=PATIENCE_S))
        await until_candidate(bob, "test/sdk", "bob")
        assert not waiting.done()
        await first.release()
        async with await waiting as second:
            assert second.term == first.term + 1


def test_holder_and_term_survive_a_crash_of_all_nodes(tmp_path: Path) -> None:
    with Quorum(tmp_path, 3) as nodes, blocking.connect(nodes.endpoints) as alice:
        first = alice.acquire("test/crash", "alice", duration="never")
        for node in nodes.nodes:
            node.kill()
        nodes.launch_all()
        nodes.wait_ready()
        with blocking.connect(nodes.endpoints) as bob:
            assert not bob.try_acquire("test/crash", "bob", duration="never")
            first.release()
            with bob.acquire("test/crash", "bob", duration="never", timeout=PATIENCE_S) as second:
                assert second.term == first.term + 1


def test_second_sidecar_leads_with_the_next_term_when_the_first_one_stops(sidecars: Sidecars) -> None:
    first = sidecars.start("pod-a", "handover", *OPTIONS, "--max-remaining", "1")
    term = first.until_leader()["term"]
    second = sidecars.start("pod-b", "handover", *OPTIONS)
    second.until_state("waiting")
    assert first.is_leader()
    assert first.stop() == 0
    assert second.until_leader()["term"] == term + 1


def test_second_command_starts_with_the_next_term_when_the_first_one_has_ended(runs: Runs, tmp_path: Path) -> None:
    ended = tmp_path / "ended"
    first = runs.start(
        "sh", "-c", 'echo $LEASE_TERM; read line; touch "$0"', ended, options=OPTIONS, stdin=subprocess.PIPE
    )
    term = int(next_line(first))
    second = runs.start("sh", "-c", 'test -e "$0" && echo $LEASE_TERM', ended, options=(*OPTIONS, "--identity", "bob"))
    with blocking.connect(runs.quorum.endpoints) as client:
        until("the second one waits", lambda: (info := client.get(runs.lease)) and "bob" in info.candidates)
    assert end(first)[0] == 0  # this closes its input
    assert end(second)[:2] == (0, f"{term + 1}\n")
