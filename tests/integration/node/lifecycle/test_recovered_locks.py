"""Tests for what happens to permanent locks and lease declarations when real nodes are recovered (F8, F9)."""

import contextlib
import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from leaderlease.client.blocking.client import connect
from leaderlease.errors import LeaseRefused
from support.processes import Quorum
from support.stored import until_stored
from support.waiting import PATIENCE_S, until

LOCK, DECLARED_LOCK, BILLING = "shop/migration", "shop/schema", "shop/billing"
COMMAND = "leaderlease quorum confirm-locks 1"
FLOOR = 1 << 40


@contextlib.contextmanager
def recovered(quorum: Quorum, *options: str, lost: int = 2, era: int = 1) -> Iterator[Quorum]:
    """Stop all nodes, delete the disks of the first ``lost`` nodes, and recover the cluster on the same ports."""
    quorum.close()
    for node in quorum.nodes[:lost]:
        shutil.rmtree(node.data)
    quorum.options = ("--era", str(era), "--longest-grant", "1s", *options)
    with quorum:
        yield quorum


def cli(quorum: Quorum, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "leaderlease", *arguments, "--endpoints", ",".join(quorum.endpoints)]
    return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, check=False)


def test_permanent_locks_stay_blocked_after_recovery_until_an_admin_unblocks_them(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    with Quorum(tmp_path) as old, connect(old.endpoints[2:], timeout=PATIENCE_S) as former:
        former.declare(BILLING, duration="1s", identities=["alice"])
        former.declare(DECLARED_LOCK, duration="never")
        alice = former.acquire(LOCK, "alice", duration="never")
        until_stored(old.nodes[2:], LOCK, 1)
        assert len(former.declared()) == 2
        with (
            recovered(old) as quorum,
            ThreadPoolExecutor() as threads,
            connect(quorum.endpoints[:1], timeout=PATIENCE_S) as client,
        ):
            assert alice.lost.wait(PATIENCE_S)
            assert not client.verify(LOCK, alice.term)
            holders = {info.name: info.holder.name for info in client.list()}
            assert holders == {LOCK: "alice (era 0)", DECLARED_LOCK: "unknown (era 0)"}
            assert cli(quorum, "get", DECLARED_LOCK).stdout.split()[-4:] == ["never", "ends", "-", "-"]

            with pytest.raises(LeaseRefused, match="does not admit bob"):
                client.try_acquire(BILLING, "bob")
            assert client.acquire(BILLING, "alice", timeout=PATIENCE_S).term == FLOOR + 1
            assert not client.try_acquire(LOCK, "bob", duration="1s")
            with pytest.raises(LeaseRefused, match=COMMAND):
                client.try_acquire("shop/other", "bob", duration="never")
            bob = threads.submit(client.acquire, LOCK, "bob", duration="never", timeout=PATIENCE_S)
            until("the candidate logs the command", lambda: COMMAND in caplog.text)
            assert (client.status().locks_wait, client.status().carried, bob.done()) == (True, 2, False)

            listed = cli(quorum, "declarations", "-o", "json")
            assert [item["is_carried"] for item in json.loads(listed.stdout)["items"]] == [True, True]
            assert "may be out of date" in listed.stderr
            (tmp_path / "backup.json").write_text(listed.stdout)
            assert cli(quorum, "declarations", "--apply", tmp_path / "backup.json").returncode == 0
            until("no declaration is carried", lambda: client.carried() == [])

            assert cli(quorum, *COMMAND.split()[1:]).returncode == 0
            assert bob.result(PATIENCE_S).term == FLOOR + 1
            client.quorum.confirm_locks(1)
            assert client.verify(LOCK, FLOOR + 1)
            assert client.try_acquire(DECLARED_LOCK, "carol")


@pytest.mark.slow
def test_recovery_blocks_permanent_locks_even_if_all_disks_were_lost(tmp_path: Path) -> None:
    with Quorum(tmp_path) as old, connect(old.endpoints, timeout=PATIENCE_S) as client:
        alice = client.acquire(LOCK, "alice", duration="never")
        with recovered(old, lost=3):
            assert alice.lost.wait(PATIENCE_S)
            with pytest.raises(TimeoutError, match=COMMAND):
                client.acquire(LOCK, "bob", duration="never", timeout=5)
            client.quorum.confirm_locks(1)
            assert client.try_acquire(LOCK, "bob", duration="never")


@pytest.mark.slow
def test_flag_that_unblocks_permanent_locks_applies_to_only_one_recovery(tmp_path: Path) -> None:
    with Quorum(tmp_path) as old, connect(old.endpoints[2:], timeout=PATIENCE_S) as client:
        client.acquire(LOCK, "alice", duration="never")
        until_stored(old.nodes[2:], LOCK, 1)
        with recovered(old, "--locks-ended") as first:
            assert client.acquire(LOCK, "bob", duration="never", timeout=PATIENCE_S).term == FLOOR + 1
            until_stored(first.nodes[2:], LOCK, FLOOR + 1)
            with recovered(first, "--locks-ended", era=2) as second, recovered(second, era=3):
                assert client.get(LOCK).holder.name == "bob (era 1)"
                assert client.status().locks_wait
