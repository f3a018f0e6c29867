"""Tests of declared preferences, renew deadlines and release responses, with real nodes and sidecars."""

import asyncio
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

import leaderlease
from support.durations import LONG_LEASE, SHORT_LEASE
from support.processes import Quorum
from support.refusals import names
from support.sidecars import Sidecar, Sidecars
from support.waiting import PATIENCE_S, until

QUICK_HANDOVER = ("--step-down-grace", "0.1", "--max-remaining", "1")
GIVES_UP_S = 46.0
"""The minimum time for which the holder of a 60 s lease leads after a renewal if no renew deadline is set."""


def _declare(endpoints: Sequence[str], lease: str, **fields: Any) -> None:
    async def declared() -> None:
        async with leaderlease.connect(endpoints) as client:
            await client.declare(f"test/{lease}", **fields)

    asyncio.run(declared())


def _at(nodes: Quorum, number: int) -> tuple[str, ...]:
    """Return the options for a sidecar that tries node ``number`` first."""
    endpoints = nodes.endpoints[number:] + nodes.endpoints[:number]
    return ("--endpoints", ",".join(endpoints), *QUICK_HANDOVER)


def _waits(sidecar: Sidecar, leader: str) -> None:
    until(f"{sidecar.identity} is connected and knows who leads", lambda: sidecar.document()["leader"] == leader)


@pytest.mark.slow
def test_highest_priority_candidate_is_elected_after_leader_crash(nodes: Quorum, sidecars: Sidecars) -> None:
    """Each candidate waits at a different node."""
    _declare(nodes.endpoints, "crash", duration=SHORT_LEASE, preference="Priority")
    first = sidecars.start("pod-a", "crash", *_at(nodes, 0), "--priority", "9")
    term = first.until_leader()["term"]
    for name, at, priority in (("pod-b", 1, "1"), ("pod-c", 2, "5"), ("pod-d", 0, "-3")):
        latest = sidecars.start(name, "crash", *_at(nodes, at), "--priority", priority)
        _waits(latest, "pod-a")
        if name == "pod-c":
            best = latest
    first.kill()
    assert best.until_leader()["term"] == term + 1


def test_leader_steps_down_when_pod_with_lower_ordinal_joins(nodes: Quorum, sidecars: Sidecars) -> None:
    _declare(nodes.endpoints, "ordinal", duration=LONG_LEASE, preference="Ordinal")
    second = sidecars.start("db-1", "ordinal", *_at(nodes, 0))
    term = second.until_leader()["term"]
    sidecars.start("db-2", "ordinal", *_at(nodes, 2))
    first = sidecars.start("db-0", "ordinal", *_at(nodes, 1))
    assert first.until_leader()["term"] == term + 1
    until("the log names the successor", lambda: "db-0" in second.output)


@pytest.mark.slow
def test_preferred_candidate_does_not_replace_the_leader_until_failback_is_enabled(
    nodes: Quorum, sidecars: Sidecars
) -> None:
    """The changed lease declaration takes effect without restarting either sidecar."""
    _declare(nodes.endpoints, "patience", duration=LONG_LEASE, preference="Ordinal", no_failback="24h")
    second = sidecars.start("db-1", "patience", *_at(nodes, 0))
    term = second.until_leader()["term"]
    first = sidecars.start("db-0", "patience", *_at(nodes, 1))
    _waits(first, "db-1")
    assert second.document()["term"] == term
    _declare(nodes.endpoints, "patience", duration=LONG_LEASE, preference="Ordinal", no_failback=0)
    assert first.until_leader()["term"] == term + 1


@pytest.mark.slow
def test_lease_moves_to_newest_replicaset_during_rollout(nodes: Quorum, sidecars: Sidecars) -> None:
    """A pod of the old ReplicaSet does not take the lease back, even if it was created more recently."""
    _declare(nodes.endpoints, "rollout2", duration=LONG_LEASE, preference="NewestReplicaSet")
    old = sidecars.start("app-old11-aaaaa", "rollout2", *_at(nodes, 0))
    old.until_leader()
    other = sidecars.start("app-old11-bbbbb", "rollout2", *_at(nodes, 1))
    _waits(other, "app-old11-aaaaa")
    new = sidecars.start("app-new22-ccccc", "rollout2", *_at(nodes, 2))
    term = new.until_leader()["term"]
    replaced = sidecars.start("app-old11-ddddd", "rollout2", *_at(nodes, 1))
    _waits(replaced, "app-new22-ccccc")
    assert new.document()["term"] == term
    assert new.stop() == 0
    until("an old one leads, for nobody else can", lambda: any(one.is_leader() for one in (old, other, replaced)))


@pytest.mark.slow
def test_pod_start_time_survives_sidecar_restart(sidecars: Sidecars) -> None:
    sidecar = sidecars.start("pod-a", "age")
    since = until("the time is saved", lambda: (file := sidecar.state / "since").exists() and file.read_text())
    sidecar.kill()
    sidecar.start()
    assert (sidecar.state / "since").read_text() == since


@pytest.fixture
def alone(tmp_path: Path) -> Iterator[Quorum]:
    """A single-node quorum that the test may kill."""
    with Quorum(tmp_path / "quorum", 1) as made:
        yield made


@pytest.fixture
def its_sidecars(alone: Quorum, tmp_path: Path) -> Iterator[Sidecars]:
    """A factory for sidecars connected to the single-node quorum."""
    made = Sidecars(tmp_path, alone.endpoints)
    yield made
    made.close()


@pytest.mark.slow
def test_leader_stops_at_renew_deadline_when_quorum_is_down(alone: Quorum, its_sidecars: Sidecars) -> None:
    """With a ``renewDeadline`` of 3 s, the sidecar and ``leaderlease run`` stop leading well before the 60 s expiry."""
    for lease in ("deadline", "command"):
        _declare(alone.endpoints, lease, duration=LONG_LEASE, renew_deadline="3s", retry_period="200ms")
    leader = its_sidecars.start("pod-a", "deadline")
    leader.until_leader()
    script = "trap 'echo term; exit 0' TERM; echo up; while :; do sleep 0.05; done"
    options = ["run", "--once", "--lease", "test/command", "--endpoints", alone.endpoints[0]]
    words = [sys.executable, "-m", "leaderlease", *options, "--", "bash", "-c", script]
    with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as command:
        try:
            assert command.stdout is not None
            assert command.stdout.readline() == "up\n"
            alone.nodes[0].kill()
            killed_s = time.monotonic()
            left = until("the sidecar stops leading", lambda: (d := leader.document())["state"] != "leading" and d)
            assert not left["is_leader"]
            leader.until_file(is_leader=False)
            assert command.stdout.readline() == "term\n"
            assert command.wait(PATIENCE_S) == 76
            assert time.monotonic() < killed_s + GIVES_UP_S
        finally:
            command.kill()


@pytest.mark.slow
def test_release_endpoint_returns_200_only_if_a_majority_acknowledges_the_release(
    alone: Quorum, its_sidecars: Sidecars
) -> None:
    """Without a majority, the endpoint returns 202, or 504 for a permanent lock."""
    for lease, duration in (("short", "60s"), ("endless", "never")):
        _declare(alone.endpoints, lease, duration=duration)
    sidecar = its_sidecars.start("pod-a", "short", "--lease", "endless")
    for lease in ("short", "endless"):
        until(lease, lambda: sidecar.document(lease)["is_leader"])  # noqa: B023
        released = sidecar.release(lease)
        assert (released.status, released.json) == (200, {"lease": f"test/{lease}", "released": True, "term": 1})
        assert sidecar.ask("GET", f"/v1/leases/{lease}/verify?term=1").status == 409
    for lease in ("short", "endless"):
        until(f"{lease}, again", lambda: sidecar.document(lease)["is_leader"])  # noqa: B023
    alone.nodes[0].kill()
    timed = sidecar.release("short")
    assert (timed.status, timed.json["released"], timed.json["term"]) == (202, False, 2)
    names(timed.json["reason"], "60 s")
    endless = sidecar.release("endless")
    assert (endless.status, endless.json["released"], endless.json["term"]) == (504, False, 2)
    assert "leaderlease release test/endless --revoke --term 2" in endless.json["error"]
    assert not sidecar.document("short")["is_leader"]
    assert not sidecar.document("endless")["is_leader"]


@pytest.mark.slow
def test_unready_pod_is_not_chosen_as_successor_during_rollout(nodes: Quorum, sidecars: Sidecars) -> None:
    """The only pod of the new ReplicaSet is unready, so a ready pod of the old one is elected."""
    _declare(nodes.endpoints, "starting", duration=LONG_LEASE)
    old = sidecars.start("app-old11-aaaaa", "starting", *_at(nodes, 0))
    term = old.until_leader()["term"]
    new = sidecars.start("app-new22-ccccc", "starting", *_at(nodes, 0), "--pod-uid", "new")
    _waits(new, "app-old11-aaaaa")
    ready = sidecars.start("app-old11-bbbbb", "starting", *_at(nodes, 0))
    _waits(ready, "app-old11-aaaaa")
    _tell_unready(nodes, "new")
    old.stop()
    assert ready.until_leader()["term"] == term + 1


def _tell_unready(nodes: Quorum, *pods: str) -> None:
    async def told() -> None:
        async with leaderlease.connect(nodes.endpoints) as client:
            await client.status(unready=pods)

    asyncio.run(told())
