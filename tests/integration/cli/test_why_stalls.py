"""What ``why`` says about a silent owner of shards, a drain that hangs, and a holder that was asked to step down."""

import subprocess
import sys
import time
from collections.abc import Iterator

import pytest

from integration.cli.test_why import until_reason, why
from leaderlease import blocking
from leaderlease.diagnosis.stalls import DRAIN_MAX_MS
from support.commands import Cli
from support.durations import LONG_LEASE
from support.processes import Quorum
from support.refusals import names
from support.waiting import PATIENCE_S, until


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with Quorum(tmp_path_factory.mktemp("stalls"), 1) as made:
        yield ",".join(made.endpoints)


@pytest.fixture
def client(endpoints: str) -> Iterator[blocking.Client]:
    with blocking.connect(endpoints, timeout=PATIENCE_S) as made:
        yield made


def wait_for_drains(monkeypatch: pytest.MonkeyPatch) -> None:
    """Advance the wall clock of the command past the time that a drain may take."""
    now_s = time.time
    monkeypatch.setattr(time, "time", lambda: now_s() + DRAIN_MAX_MS / 1_000 + 1)


@pytest.mark.parametrize("cause", ["share", "seat", "transfer"])
def test_drain_is_healthy_at_first_and_then_stuck_until_it_ends(
    ask: Cli, client: blocking.Client, endpoints: str, monkeypatch: pytest.MonkeyPatch, cause: str
) -> None:
    name = f"{cause}/queues"
    client.declare(name, shards=2, duration=LONG_LEASE)
    seat = client.acquire(f"{name}/seat-0", "alice")
    shard = client.acquire(f"{name}/0", "alice")
    client.acquire(f"{name}/seat-1", "bob")
    client.acquire(f"{name}/1", "alice" if cause == "share" else "bob")
    if cause == "seat":
        seat.release()
    elif cause == "transfer":
        client.step_down(f"{name}/0")
    with monkeypatch.context() as patch:
        patch.setattr("leaderlease.diagnosis.stalls.DRAIN_MAX_MS", 3_600_000)
        assert why(ask, name, endpoints)["reason"] == "Healthy"
    wait_for_drains(monkeypatch)
    answer = until_reason(ask, name, endpoints, "DrainStuck")
    assert (answer["code"], answer["transitions"]) == (77, [])
    names(answer["message"], "alice has", "shards 0, 1" if cause == "share" else "shard 0")
    shard.release()
    client.acquire(f"{name}/0", "bob")
    until("the drain has ended", lambda: "alice has" not in why(ask, name, endpoints)["message"])


def test_leader_that_was_asked_to_step_down_is_shown_so_until_its_term_ends(
    ask: Cli, client: blocking.Client, endpoints: str
) -> None:
    client.declare("asked/billing", duration=LONG_LEASE)
    lease = client.acquire("asked/billing", "alice")
    client.step_down("asked/billing")
    answer = why(ask, "asked/billing", endpoints)
    assert (answer["reason"], answer["code"], "step down" in answer["message"]) == ("Held", 0, True)
    lease.release()
    client.acquire("asked/billing", "alice")
    assert "step down" not in why(ask, "asked/billing", endpoints)["message"]


@pytest.mark.slow
def test_crashed_owner_is_named_before_its_shards_expire(ask: Cli, client: blocking.Client, endpoints: str) -> None:
    client.declare("crashed/queues", shards=1, duration=LONG_LEASE)
    program = (
        "import os, sys; from leaderlease import blocking\n"
        "with blocking.connect(sys.argv[1]) as client: client.acquire('crashed/queues/0', 'alice'); os._exit(0)"
    )
    subprocess.run([sys.executable, "-c", program, endpoints], check=True, timeout=PATIENCE_S)
    answer = until_reason(ask, "crashed/queues", endpoints, "OwnerSilent")
    assert answer["code"] == 77
    names(answer["message"], "alice has", "shard 0")
