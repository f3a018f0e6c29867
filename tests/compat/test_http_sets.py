"""Sidecars and nodes keep the latest release's routes, events, files and metrics for keys and shards."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from compat import metrics
from compat.events import Events
from compat.promises import PROMISES
from compat.shell import Shell
from leaderlease import blocking
from support.durations import LONG_LEASE
from support.processes import Quorum
from support.sidecars import Sidecar, ask
from support.waiting import until

SETS = ("--namespace", "shop", "--locks", "jobs", "--locks", "undeclared", "--shards", "queues", "--app-port=none")
OF_SETS = r"leaderlease_(locks?|shards|parts)_"
"""Matches the metrics that exist only with sets."""
REFUSALS = [
    ("POST", "/v1/locks", {"name": "jobs/no\nkey"}, 400),
    ("POST", "/v1/locks", {"name": "undeclared/a"}, 403),
    ("POST", "/v1/locks", {"name": "nobody/a"}, 404),
    ("POST", "/v1/locks/unknown/refresh", None, 410),
    ("POST", "/v1/locks/unknown/release", None, 410),
    ("GET", "/v1/shards/nobody", None, 404),
    ("POST", "/v1/leases/queues/release", None, 400),
    ("POST", "/v1/leases/queues/release", {"shard": 0, "term": 99}, 409),
]


def until_owner(sidecar: Sidecar) -> None:
    def owns_both() -> bool:
        document = sidecar.ask("GET", "/v1/shards/queues").json
        return len(document["mine"]) == len(document["owners"]) == 2

    until("the sidecar owns both shards", owns_both)


def start(shell: Shell) -> Sidecar:
    """Declare the sets, and return a sidecar that owns both shards."""
    with blocking.connect(shell.endpoints) as client:
        client.declare("shop/jobs", keys=True, duration=LONG_LEASE)
        client.declare("shop/queues", shards=2, duration=LONG_LEASE)
    sidecar = shell.sidecar("web-0", *SETS)
    until_owner(sidecar)
    return sidecar


@pytest.fixture(scope="module")
def quorum(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Quorum]:
    """A separate quorum, because a node with sets has more metrics than ``test_http_node.py`` may record."""
    with Quorum(tmp_path_factory.mktemp("quorum"), 1) as started:
        yield started


@pytest.fixture(scope="module")
def sidecar(quorum: Quorum, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sidecar]:
    """A sidecar for the tests that move no shard."""
    with Shell(tmp_path_factory.mktemp("sidecar"), quorum.endpoints) as shell:
        yield start(shell)


def post(sidecar: Sidecar, route: str, status: int, body: object = None, lock_id: str = "") -> Any:
    """Check the answer to a request, and return its JSON. ``lock_id`` replaces ``ID`` in the route."""
    reply = sidecar.ask("POST", route.replace("ID", lock_id), json.dumps(body) if body else None)
    PROMISES.check_reply("http.sidecar", route, reply, status)
    return reply.json


@pytest.mark.parametrize(("method", "path", "body", "status"), REFUSALS)
def test_status_code_and_json_keys_of_each_refusal_are_backward_compatible(
    sidecar: Sidecar, method: str, path: str, body: object, status: int
) -> None:
    PROMISES.check_reply("http.sidecar", path, sidecar.ask(method, path, json.dumps(body) if body else None), status)


def test_key_is_locked_refreshed_and_released_as_in_earlier_releases(sidecar: Sidecar) -> None:
    lock = post(sidecar, "/v1/locks", 200, {"name": "jobs/report-42", "wait": "5s"})
    assert lock["term"] == 1
    assert post(sidecar, "/v1/locks", 423, {"name": "shop/jobs/report-42", "wait": 0.1})["holder"] == "web-0"
    assert post(sidecar, "/v1/locks/ID/refresh", 200, lock_id=lock["id"])["remaining_ms"] > 0
    assert post(sidecar, "/v1/locks/ID/release", 200, lock_id=lock["id"])["released"] is True
    assert post(sidecar, "/v1/locks", 200, {"name": "jobs/report-42"})["term"] == 2


def test_text_is_locked_and_verified_under_its_stored_name(sidecar: Sidecar, quorum: Quorum) -> None:
    stored = "shop/jobs/var_data_a.csv-b1263cd88ca7b8fe71245d776b3bb10bfe9522ff0fa73ffc20fbbc5becaad391"
    lock = post(sidecar, "/v1/locks", 200, {"name": "jobs//var/data/a.csv", "wait": "5s"})
    post(sidecar, "/v1/locks", 423, {"name": stored})
    for name in ("jobs/%2Fvar%2Fdata%2Fa.csv", "shop/jobs/%2Fvar%2Fdata%2Fa.csv", stored):
        for term, status in ((lock["term"], 200), (99, 409)):
            reply = sidecar.ask("GET", f"/v1/leases/{name}/verify?term={term}")
            PROMISES.check_reply("http.sidecar", "verify of a key", reply, status)
            assert reply.json["lease"] == stored
    reply = ask(quorum.nodes[0].http_port, "GET", "/v1/leases/shop/jobs/%2Fvar%2Fdata%2Fa.csv")
    PROMISES.check_reply("http.node with sets", "a key", reply, 200)
    assert stored in reply.body.decode()


@pytest.mark.parametrize(
    ("path", "status"),
    [("queues/1/verify?term=1", 200), ("queues/1/verify?term=9", 409), ("queues/2/verify?term=1", 400)],
)
def test_sidecar_verifies_the_term_of_a_shard(sidecar: Sidecar, path: str, status: int) -> None:
    PROMISES.check_reply("http.sidecar", f"/v1/leases/{path}", sidecar.ask("GET", f"/v1/leases/{path}"), status)


@pytest.mark.parametrize("path", ["/v1/shards/queues", "/v1/shards/shop/queues"])
def test_sidecar_reports_its_shards_and_all_owners(sidecar: Sidecar, path: str) -> None:
    reply = sidecar.ask("GET", path)
    PROMISES.check_reply("http.sidecar", path, reply, 200)
    document = reply.json
    assert (document["lease"], document["identity"], document["count"]) == ("shop/queues", "web-0", 2)
    assert [(one["shard"], one["term"]) for one in document["mine"]] == [(0, 1), (1, 1)]
    assert [(one["shard"], one["name"]) for one in document["owners"]] == [(0, "web-0"), (1, "web-0")]


def test_format_of_the_shards_in_the_leader_file_is_backward_compatible(sidecar: Sidecar) -> None:
    def with_both_shards() -> Any:
        document = json.loads(sidecar.file.read_text())["shards"]["queues"]
        return document if len(document["mine"]) == 2 else None

    until("the file exists", sidecar.file.exists)
    PROMISES.check_shape("files.leader.json shards", until("the file has both shards", with_both_shards))


def test_metric_names_types_and_labels_are_backward_compatible(sidecar: Sidecar, quorum: Quorum) -> None:
    for name, port in (("sidecar", sidecar.port), ("node", quorum.nodes[0].http_port)):
        described = metrics.describe(ask(port, "GET", "/metrics").body.decode())
        of_sets = {metric: one for metric, one in described.items() if re.match(OF_SETS, metric)}
        PROMISES.check("metrics", f"{name} with sets", of_sets, metrics.lost)


@pytest.mark.parametrize("path", ["/v1/leases/shop/queues/1", "/v1/leases?prefix=shop/queues/"])
def test_node_reports_the_parts_of_a_set(sidecar: Sidecar, quorum: Quorum, path: str) -> None:
    reply = ask(quorum.nodes[0].http_port, "GET", path)
    PROMISES.check_reply("http.node with sets", path, reply, 200)
    assert "shop/queues/1" in reply.body.decode()


def test_shard_is_drained_and_released_as_in_earlier_releases(tmp_path: Path) -> None:
    with Quorum(tmp_path, 1) as quorum, Shell(tmp_path, quorum.endpoints) as shell:
        sidecar = start(shell)
        with Events(sidecar.port, "/v1/events?lease=queues") as events, blocking.connect(quorum.endpoints) as client:
            PROMISES.check_shape("http.sidecar state of shards", json.loads(events.next_of("state")["data"]))
            client.step_down("shop/queues/1")
            stopping = json.loads(events.next_of("stopping")["data"])
            assert (stopping["shard"], stopping["term"]) == (1, 1)
            post(sidecar, "/v1/leases/queues/release", 200, {"shard": 1, "term": 1})
            for event in (stopping, *(json.loads(events.next_of(kind)["data"]) for kind in ("released", "elected"))):
                PROMISES.check_shape("http.sidecar event of a shard", event)
        post(sidecar, "/v1/leases/queues/release?shard=0&term=1", 200)


@pytest.mark.slow
def test_without_a_majority_a_release_gets_202_and_a_request_for_a_lock_503(tmp_path: Path) -> None:
    with Quorum(tmp_path, 1) as quorum, Shell(tmp_path, quorum.endpoints) as shell:
        sidecar = start(shell)
        lock = post(sidecar, "/v1/locks", 200, {"name": "jobs/a"})
        quorum.nodes[0].kill()
        assert post(sidecar, "/v1/locks/ID/release", 202, lock_id=lock["id"])["released"] is False
        assert post(sidecar, "/v1/leases/queues/release", 202, {"shard": 1, "term": 1})["released"] is False
        post(sidecar, "/v1/locks", 503, {"name": "jobs/b"})
