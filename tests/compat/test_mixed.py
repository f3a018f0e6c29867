"""Each release works with the current version: as its node, as its client, and as its peer in one quorum."""

import time
from pathlib import Path
from typing import Any

import pytest

from compat.disks import PORTS_0_1_0, reserved, unpack_disks
from compat.mixed import PROGRAMS, cases, mixed_quorum, programs_for, run_client, stop_cleanly, versions
from compat.shell import Shell
from leaderlease import LeaseRefused, NotHolder, __version__, blocking
from leaderlease.local.quorum import remembered_quorum
from leaderlease.wire.session import GetRequest
from support.processes import wait_connected
from support.releases import CURRENT, RELEASES, V0_1_0, V0_1_1, Release, unpack
from support.waiting import PATIENCE_S


@pytest.mark.parametrize("release", cases(RELEASES), ids=str)
def test_older_sdk_and_cli_work_with_current_nodes(release: Release, tmp_path: Path) -> None:
    old = unpack(release)
    with mixed_quorum(tmp_path) as quorum, Shell(tmp_path, quorum.endpoints) as shell:
        wait_connected(quorum.nodes)
        for program in programs_for(release):
            run_client(shell, program, sdk=old, at=quorum.nodes[0])
        for line in ("status", "run --lease mixed/run -- true", "get mixed/run"):
            ran = shell.run(*line.split(), code=old)
            assert ran.code == 0, ran.err


@pytest.mark.parametrize("release", cases(RELEASES), ids=str)
def test_current_sdk_and_cli_work_with_older_nodes(release: Release, tmp_path: Path) -> None:
    with mixed_quorum(tmp_path, [unpack(release)] * 3, settings_of=release) as quorum:
        wait_connected(quorum.nodes)
        assert versions(quorum) == [release.reported_version] * 3
        shell = Shell(tmp_path, quorum.endpoints)
        for program in programs_for(release):
            run_client(shell, program, sdk=CURRENT, at=quorum.nodes[0])
        for line in ("status", "run --lease mixed/run -- true", "get mixed/run"):
            ran = shell.run(*line.split())
            assert ran.code == 0, ran.err
        ran = shell.run("why", "mixed/run")
        assert (ran.code, ran.out.splitlines()[0]) == (77, "mixed/run: NoCandidate"), ran.err


@pytest.mark.parametrize("release", cases(RELEASES), ids=str)
def test_releasing_a_timed_lease_by_nonce_does_not_free_it_early_on_older_nodes(
    release: Release, tmp_path: Path
) -> None:
    with mixed_quorum(tmp_path, [unpack(release)] * 3, settings_of=release) as quorum:
        wait_connected(quorum.nodes)
        with blocking.connect(quorum.endpoints) as holder, blocking.connect(quorum.endpoints) as client:
            lease = holder.acquire("mixed/hour", "alice", duration="1h")
            lock = holder.acquire("mixed/lock", "alice", duration="never")
            if release == V0_1_0:
                with pytest.raises(LeaseRefused, match=r"0\.1\.0.*--ended"):
                    client.release(lease.name, nonce=lease.nonce)
                with pytest.raises(LeaseRefused):
                    client.release_for(lease.name, lease.nonce, has_ended=False)
            else:
                assert client.release(lease.name, nonce=lease.nonce) is False
            assert not client.try_acquire(lease.name, "bob")
            with pytest.raises(NotHolder):
                client.release(lease.name, nonce=lock.nonce)
            assert client.release(lock.name, nonce=lock.nonce) is True
            assert client.release_for(lease.name, lease.nonce) == lease.term


def test_releasing_by_nonce_does_not_undo_a_concurrent_grant_on_version_0_1_0(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    name, nonce = "mixed/late", "a" * 32
    with mixed_quorum(tmp_path, [unpack(V0_1_0)] * 3, settings_of=V0_1_0) as quorum:
        wait_connected(quorum.nodes)
        with blocking.connect(quorum.endpoints) as holder, blocking.connect(quorum.endpoints) as client:
            ask = client._inner._send_request

            async def grant_after_the_read(message: object, *rest: Any, **options: Any) -> Any:
                answer = await ask(message, *rest, **options)
                if isinstance(message, GetRequest) and holder.get(name) is None:
                    holder.acquire(name, "alice", duration="1h", nonce=nonce)
                return answer

            monkeypatch.setattr(client._inner, "_send_request", grant_after_the_read)
            with pytest.raises(NotHolder):
                client.release(name, nonce=nonce)
            assert not client.try_acquire(name, "bob")


@pytest.mark.parametrize("release", [V0_1_0, V0_1_1], ids=str)
def test_older_nodes_apply_the_lock_delay_when_the_holder_lets_its_lease_expire(
    release: Release, tmp_path: Path
) -> None:
    """These nodes do not state the lock delay in a grant."""
    with mixed_quorum(tmp_path, [unpack(release)] * 3, settings_of=release) as quorum:
        wait_connected(quorum.nodes)
        with blocking.connect(quorum.endpoints) as holder, blocking.connect(quorum.endpoints) as other:
            holder.declare("mixed/expires", duration="2s", lock_delay="1s")
            kept = holder.acquire("mixed/kept", "alice", duration="1h")
            began = time.monotonic()
            lease = holder.acquire("mixed/expires", "alice", ready=False)
            assert lease.lock_delay is None
            holder.let_expire(lease)
            assert other.acquire(lease.name, "bob", timeout=PATIENCE_S).term == lease.term + 1
            assert time.monotonic() - began >= 3
            assert kept.remaining() > 0


@pytest.mark.parametrize("release", cases(RELEASES), ids=str)
def test_older_node_and_current_node_form_a_majority_that_can_renew_a_lease(release: Release, tmp_path: Path) -> None:
    """This also covers bootstrapping a quorum with mixed versions."""
    quorum = mixed_quorum(tmp_path, [CURRENT, CURRENT, unpack(release)], settings_of=release)
    with quorum, Shell(tmp_path, quorum.endpoints[1:]) as shell:
        wait_connected(quorum.nodes)
        holder = shell.hold("mixed/kept", "--duration", "3s", "--once")
        stop_cleanly(quorum.nodes[0])
        assert versions(quorum) == [__version__, release.reported_version]
        holder.until_renewed()
        info = shell.json("get", "mixed/kept")
        assert (info["state"], info["term"]) == ("held", 1)


@pytest.mark.parametrize("release", cases(RELEASES[1:]), ids=str)
def test_lease_is_acquired_again_at_every_node_of_a_mixed_quorum(release: Release, tmp_path: Path) -> None:
    """A node of 0.1.1 ignores the request for the next promise, and its own ballots may start below it (S15)."""
    terms = []
    with mixed_quorum(tmp_path, [CURRENT, CURRENT, unpack(release)], settings_of=release) as quorum:
        wait_connected(quorum.nodes)
        for endpoint in quorum.endpoints * 2:
            with blocking.connect([endpoint]) as client:
                for _ in range(3):
                    lease = client.acquire("mixed/again", "pod", duration="60s")
                    terms.append(lease.term)
                    lease.release()
    assert terms == sorted(set(terms))


def test_mixed_version_quorum_serves_clients_from_disks_written_by_0_1_0(tmp_path: Path) -> None:
    old = unpack(V0_1_0)
    unpack_disks(V0_1_0, tmp_path)
    cluster, ports = remembered_quorum(tmp_path / "data")
    quorum = mixed_quorum(tmp_path / "data", [CURRENT, CURRENT, old], ports=ports, cluster=cluster, settings_of=V0_1_0)
    with reserved(PORTS_0_1_0), quorum:
        wait_connected(quorum.nodes)
        assert versions(quorum) == [__version__, __version__, V0_1_0.reported_version]
        first = run_client(Shell(tmp_path), PROGRAMS[V0_1_0], sdk=old, at=quorum.nodes[0])
        second = run_client(Shell(tmp_path), PROGRAMS[V0_1_0], sdk=CURRENT, at=quorum.nodes[2])
    assert first["fleet"] == second["fleet"] == 200
    assert second["term"] > first["term"]
