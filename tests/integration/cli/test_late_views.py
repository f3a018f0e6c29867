"""What ``get`` and ``why`` say when one of their further questions fails, or the nodes have restarted."""

import asyncio
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from leaderlease import blocking
from leaderlease.cli import get, lease_facts
from leaderlease.client import queries
from leaderlease.diagnosis import holders, stalls
from leaderlease.errors import QuorumUnavailable
from support.commands import Cli, Ran
from support.processes import Quorum
from support.waiting import PATIENCE_S

FAILURE = "1 of 3 nodes answers"


@pytest.fixture
def quorum(tmp_path: Path) -> Iterator[Quorum]:
    with Quorum(tmp_path, 1) as made:
        yield made


@pytest.fixture
def client(quorum: Quorum) -> Iterator[blocking.Client]:
    with blocking.connect(quorum.endpoints, timeout=PATIENCE_S) as made:
        yield made


def ask(cli: Cli, quorum: Quorum, *words: str) -> Ran:
    return cli(*words, "--endpoints", ",".join(quorum.endpoints))


async def fail(*unused: object) -> None:
    raise QuorumUnavailable(FAILURE)


def test_list_says_once_why_it_has_not_checked_some_sessions(
    cli: Cli, quorum: Quorum, client: blocking.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    for number in range(3):
        client.acquire(f"shop/lock-{number}", "alice", duration="never")
    assert ask(cli, quorum, "get").err == ""
    monkeypatch.setattr(holders, "LOCKS_MAX", 2)
    assert ask(cli, quorum, "get").err.count("1 of 3 permanent locks") == 1
    monkeypatch.setattr(queries, "read_with_session", fail)
    ran = ask(cli, quorum, "get")
    assert (ran.code, ran.out.count("alice"), ran.err.count(FAILURE)) == (0, 3, 1)
    assert "3 of 3 permanent locks" in ran.err


def test_shards_are_listed_although_their_owner_cannot_be_checked(
    cli: Cli, quorum: Quorum, client: blocking.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    client.declare("shop/queues", shards=1, duration="10m")
    client.acquire("shop/queues/0", "alice")
    monkeypatch.setattr(get, "find_stall", fail)
    ran = ask(cli, quorum, "get", "shop/queues")
    assert (ran.code, "alice" in ran.out, FAILURE in ran.err) == (0, True, True), ran


def test_similar_lease_is_named_although_the_jobs_are_not_listed_in_time(
    cli: Cli, quorum: Quorum, client: blocking.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def hang(*unused: object, **options: object) -> None:
        await asyncio.Event().wait()

    client.declare("shop/billing")
    monkeypatch.setattr(lease_facts, "read_jobs", hang)
    assert "shop/billing" in json.loads(ask(cli, quorum, "why", "shop/biling", "-o", "json").out)["command"]


def test_owner_is_not_blamed_for_a_drain_by_timers_that_a_restart_has_begun(
    cli: Cli, quorum: Quorum, monkeypatch: pytest.MonkeyPatch
) -> None:
    def reason() -> str:
        return json.loads(ask(cli, quorum, "why", "shop/queues", "-o", "json").out)["reason"]

    monkeypatch.setattr(stalls, "DRAIN_MAX_MS", 0)
    with blocking.connect(quorum.endpoints, timeout=PATIENCE_S) as client:
        client.declare("shop/queues", shards=2, duration="10m")
        for part, owner in (("seat-0", "alice"), (0, "alice"), (1, "alice"), ("seat-1", "bob")):
            client.acquire(f"shop/queues/{part}", owner)
        assert reason() == "DrainStuck"
    quorum.nodes[0].kill()
    quorum.start()
    assert reason() in ("Healthy", "OwnerSilent")  # The second follows when a renewal is overdue.
