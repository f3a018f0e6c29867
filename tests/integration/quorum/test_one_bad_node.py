"""Real programs whose first node is frozen or cut off. ``simulation/one_bad_node`` has every call and every fault."""

import asyncio
import itertools
import json
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from leaderlease import blocking
from leaderlease.cli.connection import Connection
from leaderlease.cli.survey import survey
from leaderlease.wire.spec import Spec
from support.bad_node import CUT_OFF, FROZEN, BadNode, breakable
from support.endpoints import LeaseEndpoints, code_of, declare
from support.processes import succeed, type_in
from support.sidecars import Sidecars
from support.tables import first_in_ci
from support.waiting import PATIENCE_S, until
from support.wrappers import SHELL, Runs, end, next_line

LONG_S = 600
"""A lease that outlasts a test's patience, so that only a release lets the next holder start."""
cut_off_in_ci = pytest.mark.parametrize("fault", first_in_ci([CUT_OFF, FROZEN]))
frozen_in_ci = pytest.mark.parametrize("fault", first_in_ci([FROZEN, CUT_OFF]))
_numbers = itertools.count()


@pytest.fixture(scope="module")
def bad(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BadNode]:
    with breakable(tmp_path_factory.mktemp("quorum")) as made:
        yield made


@pytest.fixture
def other(bad: BadNode) -> Iterator[blocking.Client]:
    """A client of the healthy nodes."""
    with blocking.connect(bad.quorum.endpoints[1:], timeout=PATIENCE_S) as made:
        yield made


@pytest.fixture
def name() -> str:
    return f"test/lease-{next(_numbers)}"


@cut_off_in_ci
def test_commands_read_what_their_node_has_missed(bad: BadNode, other: blocking.Client, name: str, fault: str) -> None:
    nodes = bad.quorum.nodes
    with bad.failing(fault):
        lease = other.acquire(name, "alice", duration=LONG_S)
        succeed(f"leaderlease verify {name} {lease.term}", nodes)
        assert "alice" in succeed(f"leaderlease get {name}", nodes).out
        assert "alice" in succeed("leaderlease get", nodes).out


@cut_off_in_ci
def test_transfer_to_a_misspelt_name_keeps_the_leader(
    bad: BadNode, other: blocking.Client, name: str, fault: str
) -> None:
    lease = other.acquire(name, "alice", duration=LONG_S)
    with bad.failing(fault):
        ran = type_in(f"leaderlease transfer {name} --to typo --wait 0 --endpoints {bad.quorum.endpoints_from(0)}")
        assert (ran.code, "typo is not waiting" in ran.err) == (1, True), ran
    assert not lease.step_down_requested.is_set()


def test_status_names_the_node_that_is_cut_off(bad: BadNode) -> None:
    with bad.failing(CUT_OFF):
        line = f"{bad.quorum.endpoints[0]}: it cannot reach a majority"
        until("status names the node", lambda: line in succeed("leaderlease status", bad.quorum.nodes).out)


def test_status_does_not_wait_for_a_frozen_node_until_the_default_timeout(bad: BadNode) -> None:
    connection = Connection(tuple(bad.quorum.endpoints), None, LONG_S, is_timeout_default=True)
    with bad.failing(FROZEN):
        seen = asyncio.run(asyncio.wait_for(survey(connection), PATIENCE_S))
    assert [node.standing is not None for node in seen] == [False, True, True]


@cut_off_in_ci
def test_run_without_waiting_runs_its_job(bad: BadNode, other: blocking.Client, name: str, fault: str) -> None:
    line = f"leaderlease run --endpoints {bad.quorum.endpoints_from(0)} --lease {name} --duration {LONG_S}s --wait 0"
    with bad.failing(fault):
        ran = type_in(f"{line} -- echo done")
        assert (ran.code, ran.out) == (0, "done\n"), ran
        assert other.acquire(name, "bob", timeout=PATIENCE_S).term == 2


@frozen_in_ci
def test_run_releases_a_permanent_lock(
    bad: BadNode, other: blocking.Client, name: str, fault: str, tmp_path: Path
) -> None:
    other.declare(name, duration="never")
    with closing(Runs(bad.quorum, name, tmp_path)) as runs:
        process = runs.start(*SHELL, "echo started; read", options=("--duration", "never"), stdin=subprocess.PIPE)
        assert next_line(process).strip() == "started"
        with bad.failing(fault):
            assert process.stdin is not None
            print(file=process.stdin, flush=True)
            code, _, err = end(process)
            assert code == 0, err
            assert other.try_acquire(name, "bob"), err


@frozen_in_ci
def test_blocking_client_uses_the_majority(bad: BadNode, other: blocking.Client, name: str, fault: str) -> None:
    endpoints = bad.quorum.endpoints
    with blocking.connect(endpoints) as holder, blocking.connect(endpoints) as reader:
        lease = holder.acquire(name, "alice", duration=LONG_S)
        with bad.failing(fault):
            assert lease.release()
            holder.close()
            assert other.acquire(name, "bob", duration=LONG_S, timeout=PATIENCE_S).term == 2
            assert [(info.term, info.holder.name) for info in reader.list(name)] == [(2, "bob")]
            assert reader.verify(name, 2)


@pytest.mark.parametrize("event", first_in_ci(["ending", "step_down_requested"]))
def test_blocking_holder_is_asked_to_step_down(bad: BadNode, other: blocking.Client, name: str, event: str) -> None:
    with blocking.connect(bad.quorum.endpoints) as holder:
        asked = getattr(holder.acquire(name, "alice", duration=LONG_S), event)
        with bad.failing(FROZEN):
            assert other.step_down(name) == 1
            assert asked.wait(PATIENCE_S)


@cut_off_in_ci
def test_waiting_sidecar_verifies_and_takes_over(
    bad: BadNode, other: blocking.Client, name: str, fault: str, tmp_path: Path
) -> None:
    short = name.partition("/")[2]
    other.declare(name, duration=LONG_S)
    lease = other.acquire(name, "alice")
    with closing(Sidecars(tmp_path, bad.quorum.endpoints)) as sidecars:
        sidecar = sidecars.start("pod", short)
        until("the sidecar sees the holder", lambda: sidecar.document()["term"] == 1)
        with bad.failing(fault):
            assert sidecar.ask("GET", f"/v1/leases/{short}/verify?term=1").status == 200
            lease.release()
            assert sidecar.until_leader()["term"] == 2


@frozen_in_ci
def test_leading_sidecar_releases(bad: BadNode, other: blocking.Client, name: str, fault: str, tmp_path: Path) -> None:
    short = name.partition("/")[2]
    other.declare(name, duration=LONG_S)
    with closing(Sidecars(tmp_path, bad.quorum.endpoints)) as sidecars:
        sidecar = sidecars.start("pod", short)
        sidecar.until_leader()
        with bad.failing(fault):
            assert sidecar.release(short).status == 200
            assert not other.verify(name, 1)


@frozen_in_ci
def test_sidecar_locks_refreshes_and_releases_a_key(
    bad: BadNode, other: blocking.Client, name: str, fault: str, tmp_path: Path
) -> None:
    short = name.partition("/")[2]
    other.declare(name, duration=LONG_S, keys=True)
    with closing(Sidecars(tmp_path, bad.quorum.endpoints)) as sidecars:
        sidecar = sidecars.start("pod", short, "--locks", short)

        def lock(key: str) -> str:
            reply = sidecar.ask("POST", "/v1/locks", json.dumps({"name": f"{short}/{key}"}))
            assert reply.status == 200, reply
            return f"/v1/locks/{reply.json['id']}"

        until("the sidecar is ready", lambda: sidecar.ask("GET", "/readyz").status == 200)
        before = lock("before")
        with bad.failing(fault):
            for key, path in {"before": before, "during": lock("during")}.items():
                assert sidecar.ask("POST", f"{path}/refresh").status == 200
                assert other.verify(f"{name}/{key}", 1)
                assert sidecar.ask("POST", f"{path}/release").status == 200
                assert other.acquire(f"{name}/{key}", "bob", timeout=PATIENCE_S).term == 2


@cut_off_in_ci
def test_sidecar_takes_and_releases_a_shard(
    bad: BadNode, other: blocking.Client, name: str, fault: str, tmp_path: Path
) -> None:
    short = name.partition("/")[2]
    other.declare(name, duration=LONG_S, shards=2)
    lease = other.acquire(f"{name}/1", "alice")
    with closing(Sidecars(tmp_path, bad.quorum.endpoints)) as sidecars:
        sidecar = sidecars.start("pod", short, "--shards", short, "--app-port=none")

        def terms() -> dict[int, int]:
            return {one["shard"]: one["term"] for one in sidecar.ask("GET", f"/v1/shards/{short}").json["mine"]}

        until("the sidecar owns the vacant shard", lambda: terms() == {0: 1})
        with bad.failing(fault):
            lease.release()
            until("the sidecar owns both shards", lambda: terms() == {0: 1, 1: 2})
            assert sidecar.ask("POST", f"/v1/leases/{short}/release", '{"shard": 0, "term": 1}').status == 200
            assert not other.verify(f"{name}/0", 1)


@cut_off_in_ci
def test_lease_endpoint_claims_and_releases(
    bad: BadNode, other: blocking.Client, name: str, fault: str, tmp_path: Path
) -> None:
    declare(bad.quorum.endpoints, name, Spec(1000 * LONG_S))
    with closing(LeaseEndpoints(tmp_path, bad.quorum.endpoints)) as endpoints:
        endpoint = endpoints.start("pod", name, "--step-down-grace", "0s")
        until("the Lease is vacant", lambda: endpoint.holder() == "")
        with bad.failing(fault):
            assert endpoint.until_accepted("elector", 60) == 1
            assert code_of(endpoint.put("")) == (200, "")
            assert other.acquire(name, "bob", timeout=PATIENCE_S).term == 2
            until("the endpoint shows the next holder", lambda: endpoint.holder() == "leaderlease/bob")
