"""docs/sidecar.openapi.yaml is valid, and describes exactly what real sidecars answer."""

import json
import re
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection, HTTPResponse
from pathlib import Path
from typing import Any

import jsonschema
import openapi_spec_validator
import pytest
import yaml

from leaderlease import blocking
from support.durations import LONG_LEASE
from support.manual import DOCS, block
from support.processes import Quorum
from support.program import free_ports
from support.sidecars import Reply, Sidecar, Sidecars, ask
from support.waiting import PATIENCE_S, until

API = yaml.safe_load((DOCS / "sidecar.openapi.yaml").read_text())
SCHEMAS = API["components"]["schemas"]
METHODS = {path: method for path, (method,) in API["paths"].items()}
LEASE = "/v1/leases/{name}"
VERIFY, RELEASE, STEP_DOWN, TRANSFER = (f"{LEASE}/{word}" for word in ("verify", "release", "step-down", "transfer"))
SHARDS = "/v1/shards/{name}"
TERMS = "/v1/terms"
SUCCESSOR = '{"successor": "standby"}'


def strict(part: Any) -> Any:
    """Resolve the references in a part of the document, and forbid undocumented keys, which clients must tolerate."""
    if isinstance(part, list):
        return [strict(item) for item in part]
    if not isinstance(part, dict):
        return part
    if "$ref" in part:
        kind, name = part["$ref"].removeprefix("#/components/").split("/")
        return strict(API["components"][kind][name])
    closed = {"additionalProperties": False} if part.get("type") == "object" else {}
    return {key: strict(value) for key, value in part.items()} | closed


def responses(path: str) -> dict[str, Any]:
    return strict(API["paths"][path][METHODS[path]]["responses"])


def check(reply: Reply, response: dict[str, Any]) -> None:
    kind = reply.headers["content-type"].partition(";")[0]
    body = reply.json if kind == "application/json" else reply.body.decode()
    jsonschema.validate(body, response["content"][kind]["schema"])


def check_events(stream: HTTPResponse, last: str, schema: str = "Event") -> None:
    """Check each event of a stream, up to the first one of the kind ``last``."""
    fields: dict[str, str] = {}
    for line in stream:
        key, _, value = line.decode().strip().partition(":")
        if key:
            fields[key] = value.strip()
        elif fields:
            jsonschema.validate({**fields, "data": json.loads(fields["data"])}, strict(SCHEMAS[schema]))
            if fields["event"] == last:
                return
            fields = {}
    raise AssertionError(f"the stream ended without the event {last}")


@pytest.fixture
def quorum(tmp_path: Path) -> Iterator[Quorum]:
    with Quorum(tmp_path / "quorum", 1) as made:
        yield made


@pytest.fixture
def sidecars(quorum: Quorum, tmp_path: Path) -> Iterator[Sidecars]:
    with closing(Sidecars(tmp_path, quorum.endpoints)) as made:
        yield made


def test_document_is_valid_openapi() -> None:
    openapi_spec_validator.validate(API)


def test_answer_in_the_manual_matches_but_not_with_an_undocumented_key() -> None:
    answer = json.loads(block("sidecar.md", "json", "is_leader"))
    jsonschema.validate(answer, strict(SCHEMAS["Lease"]))
    with pytest.raises(jsonschema.ValidationError, match="colour"):
        jsonschema.validate({**answer, "colour": "red"}, strict(SCHEMAS["Lease"]))


def test_every_route_and_method_is_documented(sidecars: Sidecars) -> None:
    """The sidecar lists its routes in a 404, and a route's methods in a 405."""
    sidecar = sidecars.start("pod", "billing")
    routes = sidecar.ask("GET", "/unknown").json["error"].partition("valid paths are ")[2].split(", ")
    paths = {re.sub(r"\?.*", "", route).replace("NAME", "{name}").replace("LOCK", "{id}") for route in routes}
    assert paths == METHODS.keys()
    for path, method in METHODS.items():
        reply = sidecar.ask("TRACE", path.format(name="billing", id="0"))
        assert reply.headers["allow"] == {"get": "GET, HEAD, OPTIONS", "post": "POST"}[method]
        check(reply, responses(path)["default"])


def check_shards(quorum: Quorum, sidecars: Sidecars, expect: Callable[..., Any]) -> None:
    with blocking.connect(quorum.endpoints) as client:
        client.declare("test/queues", duration=LONG_LEASE, shards=1)
    owner = sidecars.start("owner", "queues", "--shards", "queues", "--app-port=none")
    (held,) = until("the shard has an owner", lambda: owner.ask("GET", "/v1/shards/queues").json["owners"])
    expect(200, owner.port, SHARDS, name="test/queues")
    expect(404, owner.port, SHARDS)
    expect(400, owner.port, RELEASE, name="queues")
    for status, name in ((200, "queues/0"), (200, "test/queues/0"), (400, "queues/1"), (400, "queues/00")):
        expect(status, owner.port, VERIFY, f"?term={held['term']}", name=name)
    expect(409, owner.port, VERIFY, f"?term={held['term'] + 1}", name="queues/0")
    with closing(HTTPConnection("127.0.0.1", owner.port, timeout=PATIENCE_S)) as connection:
        connection.request("GET", "/v1/events?lease=queues")
        with connection.getresponse() as stream:
            expect(200, owner.port, RELEASE, f"?shard=0&term={held['term']}", name="test/queues")
            check_events(stream, last="released", schema="ShardEvent")


def test_sidecars_give_every_documented_response(quorum: Quorum, sidecars: Sidecars) -> None:
    # sidecar/api/test_locks.py and test_jobs.py compare their answers with the document.
    paths = [path for path in METHODS if not path.startswith(("/v1/locks", "/v1/jobs"))]
    unseen = {(path, int(status)) for path in paths for status in responses(path) if status != "default"}

    def expect(
        status: int, port: int, path: str, query: str = "", *, name: str = "billing", body: str = "", **headers: str
    ) -> None:
        reply = ask(port, METHODS[path].upper(), path.format(name=name) + query, body, **headers)
        assert reply.status == status, (path, reply)
        check(reply, responses(path)[str(status)])
        unseen.discard((path, status))

    # Nobody holds the lease of an unhealthy candidate.
    idle = sidecars.start("idle", "vacant", "--health", "exec:false", "--stale-after", "1s")
    leader = sidecars.start("leader", "billing", "--listen-pod", f"127.0.0.1:{free_ports(1)[0]}")
    leader.until_leader()
    standby = sidecars.start("standby", "billing")
    lock = sidecars.start("lock", "lock", "--duration", "never")
    lock.until_leader()

    for path in ("/", "/leader", "/v1/leases", LEASE, "/livez", "/readyz", "/metrics"):
        expect(200, leader.port, path)
    expect(200, lock.port, LEASE, name="test%2Flock")
    expect(503, standby.port, "/leader")
    for status, term in ((200, "1"), (409, "2"), (400, "x")):
        expect(status, leader.port, VERIFY, f"?term={term}")
    for path in ("/", "/leader", "/v1/events", LEASE, VERIFY, RELEASE, STEP_DOWN, TRANSFER):
        expect(404, leader.port, path, "?lease=unknown", name="unknown")
    for path in (RELEASE, STEP_DOWN, TRANSFER):
        expect(403, leader.pod_port, path)
        expect(409, idle.port, path, "?term=1", name="vacant", body=SUCCESSOR)
    expect(400, leader.port, STEP_DOWN, body="{")
    expect(400, leader.port, TRANSFER)
    for status, port, fields in (
        (200, lock.port, {}),
        (200, idle.port, {"lease": "vacant"}),
        (400, leader.port, {"wait_ms": -1}),
        (403, leader.pod_port, {}),
        (404, leader.port, {"shards": "billing"}),
    ):
        expect(status, port, TERMS, body=json.dumps({"caller": "a", **fields}))
    expect(400, leader.port, "/v1/events", Last_Event_ID="x")

    with closing(HTTPConnection("127.0.0.1", leader.port, timeout=PATIENCE_S)) as connection:
        connection.request("GET", "/v1/events")
        with connection.getresponse() as stream:
            assert stream.headers.get_content_type() in responses("/v1/events")["200"]["content"]
            unseen.remove(("/v1/events", stream.status))
            expect(202, leader.port, STEP_DOWN)
            expect(202, leader.port, TRANSFER, body=SUCCESSOR)
            expect(200, leader.port, RELEASE, "?term=1")
            check_events(stream, last="released")
    holder = until("a sidecar leads again", lambda: next(filter(Sidecar.is_leader, (standby, leader)), None))
    check_shards(quorum, sidecars, expect)

    quorum.nodes[0].kill()
    with ThreadPoolExecutor() as pool:  # Each of these waits for a timeout.
        waiting = [
            pool.submit(expect, 202, holder.port, RELEASE, f"?term={holder.document()['term']}"),
            pool.submit(expect, 504, lock.port, RELEASE, "?term=1", name="lock"),
            pool.submit(expect, 503, idle.port, VERIFY, "?term=1", name="vacant"),
            pool.submit(expect, 503, idle.port, STEP_DOWN, name="vacant"),
            pool.submit(expect, 503, idle.port, TRANSFER, "?successor=standby", name="vacant"),
        ]
    for request in waiting:
        request.result()
    until("the status is stale", lambda: idle.document()["is_stale"])
    expect(503, idle.port, "/")
    assert not unseen
