"""The latest release works with the current version: as its node, as its client, and as its peer in one quorum."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from compat.mixed import LATEST, PROGRAMS, level_of, mixed_quorum, run_client, stop_cleanly, versions
from compat.shell import Shell
from leaderlease import ConfigError, NotHolder, __version__, blocking
from leaderlease.client.queries import declare_spec
from leaderlease.wire.session import LEVEL, Spec
from support.durations import LONG_LEASE
from support.processes import Quorum, wait_connected
from support.releases import CURRENT, unpack
from support.waiting import PATIENCE_S, until

COMMANDS = ("status", "run --lease mixed/run -- true", "get mixed/run")


@pytest.fixture(params=[1, 2], ids=["one older node", "two older nodes"])
def mixed(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Quorum]:
    """A quorum that both versions have founded. Its first node is current, and its last one runs the latest release."""
    with mixed_quorum(tmp_path, [CURRENT] * (3 - request.param) + [unpack(LATEST)] * request.param) as quorum:
        wait_connected(quorum.nodes)
        yield quorum


def test_older_sdk_and_cli_work_with_current_nodes(tmp_path: Path) -> None:
    old = unpack(LATEST)
    with mixed_quorum(tmp_path) as quorum, Shell(tmp_path, quorum.endpoints) as shell:
        wait_connected(quorum.nodes)
        for program in PROGRAMS:
            run_client(shell, program, sdk=old, at=quorum.nodes[0])
        for line in COMMANDS:
            ran = shell.run(*line.split(), code=old)
            assert ran.code == 0, ran.err


def test_current_sdk_and_cli_work_with_older_nodes(tmp_path: Path) -> None:
    with mixed_quorum(tmp_path, [unpack(LATEST)] * 3) as quorum:
        wait_connected(quorum.nodes)
        assert versions(quorum) == [LATEST.reported_version] * 3
        shell = Shell(tmp_path, quorum.endpoints)
        for program in PROGRAMS:
            run_client(shell, program, sdk=CURRENT, at=quorum.nodes[0])
        for line in COMMANDS:
            ran = shell.run(*line.split())
            assert ran.code == 0, ran.err
        ran = shell.run("why", "mixed/run")
        assert (ran.code, ran.out.splitlines()[0]) == (77, "mixed/run: NoCandidate"), ran.err


def test_releasing_a_timed_lease_by_nonce_does_not_free_it_early_on_older_nodes(tmp_path: Path) -> None:
    with (
        mixed_quorum(tmp_path, [unpack(LATEST)]) as quorum,
        blocking.connect(quorum.endpoints) as holder,
        blocking.connect(quorum.endpoints) as client,
    ):
        lease = holder.acquire("mixed/hour", "alice", duration="1h")
        lock = holder.acquire("mixed/lock", "alice", duration="never")
        assert client.release(lease.name, nonce=lease.nonce) is False
        assert not client.try_acquire(lease.name, "bob")
        with pytest.raises(NotHolder):
            client.release(lease.name, nonce=lock.nonce)
        with pytest.raises(ConfigError, match="release_for"):
            client.release(lock.name, nonce=lock.nonce)
        assert lock.renew()
        assert client.release_for(lease.name, lease.nonce) == lease.term


def test_older_node_and_current_node_form_a_majority_that_can_renew_a_lease(mixed: Quorum, tmp_path: Path) -> None:
    with Shell(tmp_path, mixed.endpoints[::2]) as shell:
        holder = shell.hold("mixed/kept", "--duration", "5s", "--once")
        stop_cleanly(mixed.nodes[1])
        assert versions(mixed) == [__version__, LATEST.reported_version]
        holder.until_renewed()
        info = shell.json("get", "mixed/kept")
        assert (info["state"], info["term"]) == ("held", 1)


def test_every_node_of_a_mixed_quorum_grants_higher_terms_and_takes_every_kind_of_declaration(mixed: Quorum) -> None:
    terms = []
    for endpoint in mixed.endpoints * 2:
        with blocking.connect([endpoint]) as client:
            for _ in range(3):
                lease = client.acquire("mixed/again", "pod", duration="60s")
                terms.append(lease.term)
                lease.release()
    assert terms == sorted(set(terms))

    specs = (Spec(16_000, shards=4), Spec(16_000, keys=True), Spec(16_000, replaces="kube-system/my.controller"))
    for writer, reader in ((0, 2), (2, 0)):
        for number, spec in enumerate(specs):
            name = f"mixed/declared-{writer}-{number}"
            mixed.ask(lambda client, name=name, spec=spec: declare_spec(client, name, spec), writer)
            with blocking.connect(mixed.endpoints[reader]) as client:
                assert client.declaration(name).spec == spec


def test_permanent_lock_goes_to_its_successor_between_older_and_current_nodes(mixed: Quorum) -> None:
    """An older node ignores the name in the announcement of the release, and keeps the connection."""
    with (
        ThreadPoolExecutor(1) as pool,
        blocking.connect(mixed.endpoints[0]) as current,
        blocking.connect(mixed.endpoints[2]) as older,
    ):
        lock = current.acquire("mixed/handed", "alice", duration="never")
        for client, successor in ((older, "bob"), (current, "carol")):
            waiting = pool.submit(client.acquire, lock.name, successor, duration="never", timeout=PATIENCE_S)
            until("the successor waits", lambda at=client, who=successor: who in at.get("mixed/handed").candidates)
            lock.release(successor)
            lock = waiting.result()
        assert (lock.identity, lock.term) == ("carol", 3)
    for node in mixed.nodes:
        assert b'leaderlease_protocol_errors_total{from="peer"} 0' in node.get("/metrics")[1]


def test_status_names_the_clients_of_the_latest_release_and_still_succeeds(tmp_path: Path) -> None:
    with mixed_quorum(tmp_path, [CURRENT]) as quorum, Shell(tmp_path, quorum.endpoints) as shell:
        flags = ("--duration", LONG_LEASE, "--lease")
        shell.sidecar("current-pod", *flags, "mixed/a").until_leader()
        older = shell.sidecar("older-pod", *flags, "mixed/b", code=unpack(LATEST))
        older.until_leader()

        def warnings() -> list[str]:
            return [one for one in shell.json("status")["quorum"]["warnings"] if "-pod" in one]

        # The next release refuses only the levels below this one.
        expected = [(True, False)] if level_of(unpack(LATEST)) < LEVEL else []
        assert [("older-pod" in one, "current-pod" in one) for one in warnings()] == expected
        older.kill()
        until("the warning has ended", lambda: not warnings())
