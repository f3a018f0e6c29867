"""Real sidecars share the shards of a set at real nodes."""

import json
import signal
import subprocess
import sys
from collections import Counter
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest

from leaderlease import blocking
from leaderlease.controller.injection.inject import VOLUME_SHARED, inject
from leaderlease.controller.injection.sizing import quantity
from leaderlease.conventions.sets import SHARDS_MAX
from leaderlease.conventions.sidecar import LEASES_MAX
from leaderlease.diagnosis.sidecars import parse_report
from support.application import Application
from support.durations import LONG_LEASE
from support.pods import INJECTION, make
from support.processes import Quorum
from support.sidecars import Sidecar, Sidecars, ask
from support.waiting import PATIENCE_S, until


def declare(nodes: Quorum, name: str, count: int) -> None:
    with blocking.connect(nodes.endpoints) as client:
        client.declare(f"test/{name}", duration=LONG_LEASE, shards=count)


def status(sidecar: Sidecar, name: str) -> Any:
    return sidecar.ask("GET", f"/v1/shards/{name}").json


def until_owned(sidecar: Sidecar, name: str, count: int) -> dict[int, int]:
    """Wait until the sidecar owns this many shards, and return the term of each."""
    found = until(f"{count} shards are owned", lambda: len((one := status(sidecar, name))["mine"]) == count and one)
    return {one["shard"]: one["term"] for one in found["mine"]}


def release(sidecar: Sidecar, name: str, shard: int, term: int) -> int:
    return sidecar.ask("POST", f"/v1/leases/{name}/release", json.dumps({"shard": shard, "term": term})).status


def test_shards_move_to_a_new_sidecar_and_return_when_it_terminates(nodes: Quorum, sidecars: Sidecars) -> None:
    declare(nodes, "moving", 4)
    first = sidecars.start("pod-a", "moving", "--shards", "moving", "--app-port=none", "--listen-pod", "127.0.0.1:0")
    before = until_owned(first, "moving", 4)
    second = sidecars.start("pod-b", "beside", "--shards", "moving", "--app-port=none", "--max-remaining", "1s")
    drained = before.keys() - until_owned(first, "moving", 2).keys()
    assert not status(second, "moving")["mine"]
    metrics = first.ask("GET", "/metrics").body.decode()
    for name, value in (("shards_owned", 2), ("shards_draining", 2), ("elected_total", 4)):
        assert f'leaderlease_{name}{{namespace="test",lease="moving"}} {value}\n' in metrics
    assert "/v1/shards/moving" in first.ask("GET", "/v1/leases/moving").json["error"]
    assert ask(first.pod_port, "POST", "/v1/leases/moving/release?shard=0&term=1").status == 403

    for shard in drained:
        assert release(first, "moving", shard, before[shard] + 1) == 409
        assert release(first, "moving", shard, before[shard]) == 200
    moved = until_owned(second, "moving", 2)
    assert all(moved[shard] > before[shard] for shard in drained)
    until("the file has both", lambda: len(second.until_file(is_leader=True)["shards"]["moving"]["mine"]) == 2)

    second.signal(signal.SIGTERM)
    assert second.exit_code() == 0
    until_owned(first, "moving", 4)


@pytest.mark.slow
def test_crash_releases_256_shards_and_a_stream_gets_every_event(
    nodes: Quorum, sidecars: Sidecars, tmp_path: Path
) -> None:
    lock = tmp_path / "app.lock"
    with closing(Application().start(lock)) as application, blocking.connect(nodes.endpoints) as client:
        sidecar = sidecars.start("pod-a", "many", "--shards", "many", "--lock-file", str(lock))
        until("the lock is seen", lambda: "holds the lock file" in sidecar.output)
        with closing(HTTPConnection("127.0.0.1", sidecar.port, timeout=PATIENCE_S)) as connection:
            connection.request("GET", "/v1/events")
            with connection.getresponse() as stream:
                declare(nodes, "many", SHARDS_MAX)
                until_owned(sidecar, "many", SHARDS_MAX)
                application.kill()
                until("all parts are vacant", lambda: not any(one.holder for one in client.list("test/many/")))
                assert json.loads(sidecar.file.read_text())["shards"]["many"]["mine"] == []
                kinds = (line.split()[1] for line in stream if line.startswith(b"event:"))
                counts = Counter(next(kinds) for _ in range(1 + 2 * SHARDS_MAX))
        assert counts == {b"state": 1, b"elected": SHARDS_MAX, b"released": SHARDS_MAX}
        application.start(lock)
        until_owned(sidecar, "many", SHARDS_MAX)


@pytest.mark.slow
def test_injected_volume_has_room_for_the_file_of_the_largest_sets(nodes: Quorum, sidecars: Sidecars) -> None:
    declare(nodes, "large", SHARDS_MAX)
    sidecar = sidecars.start("p" * 200, "large", "--shards", "large", "--app-port=none")
    until_owned(sidecar, "large", SHARDS_MAX)
    until("the file has all owners", lambda: sidecar.file.read_text().count('"name"') == SHARDS_MAX)
    pod = inject(make("s0", shards=",".join(f"s{n}" for n in range(LEASES_MAX))), INJECTION)
    (volume,) = (one for one in pod["spec"]["volumes"] if one["name"] == VOLUME_SHARED)
    versions = 3  # the current one, the next one, and one that a reader still has open
    assert quantity(volume["emptyDir"]["sizeLimit"]) > versions * LEASES_MAX * sidecar.file.stat().st_size


def test_terminating_sidecar_leaves_its_seat_and_keeps_its_shards_until_the_application_ends(
    nodes: Quorum, sidecars: Sidecars
) -> None:
    declare(nodes, "ending", 2)
    with closing(Application().start()) as application, blocking.connect(nodes.endpoints) as client:
        drain = f"tcp://127.0.0.1:{application.port}"
        sidecar = sidecars.start("pod-a", "ending", "--shards", "ending", "--app-port=none", "--drain", drain)
        owned = until_owned(sidecar, "ending", 2)
        sidecar.signal(signal.SIGTERM)
        until("the seat is vacant", lambda: client.get("test/ending/seat-0").holder is None)
        assert until_owned(sidecar, "ending", 2) == owned
        application.kill()
        assert sidecar.exit_code() == 0
        assert not any(client.verify(f"test/ending/{shard}", term) for shard, term in owned.items())


@pytest.mark.slow
def test_code_for_shards_is_not_imported_by_default() -> None:
    code = "import sys, leaderlease.cli.sidecar, leaderlease.sidecar.agent; print(*sys.modules)"
    assert "leaderlease.sidecar.shards" not in subprocess.check_output([sys.executable, "-c", code], text=True)


@pytest.mark.slow
def test_sidecar_reports_that_a_name_has_another_kind(nodes: Quorum, sidecars: Sidecars) -> None:
    with blocking.connect(nodes.endpoints) as client:
        client.declare("test/keyed", keys=True)
    sidecar = sidecars.start("pod-a", "keyed", "--shards", "keyed", "--app-port=none")
    until("it has read the declaration", lambda: "not a set of shards" in status(sidecar, "keyed")["reason"])
    assert status(sidecar, "keyed")["cause"] == "SetMismatch"


@pytest.mark.slow
def test_restarted_sidecar_reports_that_its_former_shards_must_expire(nodes: Quorum, sidecars: Sidecars) -> None:
    declare(nodes, "again", SHARDS_MAX)
    identity = "p" * 63
    first = sidecars.start(identity, "again", "--shards", "again", "--app-port=none")
    until_owned(first, "again", SHARDS_MAX)
    first.kill()
    second = sidecars.start(identity, "again", "--shards", "again", "--app-port=none")
    until("it has listed the owners", lambda: len(status(second, "again")["owners"]) == SHARDS_MAX)
    assert "expire" in parse_report(second.ask("GET", "/v1/shards/again").body, is_shards=True).reason
