"""Tests for the HTTP endpoints of a real node."""

import asyncio
import http.client
import inspect
import json
import urllib.error
import urllib.request
import uuid
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
import trustme
from msgspec.structs import replace

import leaderlease
from leaderlease.base.http.messages import HttpError, Request
from leaderlease.node.config import NodeConfig
from leaderlease.node.node import Node
from leaderlease.node.web import Web
from support.certificates import issue_files
from support.durations import LONG_LEASE
from support.processes import Quorum
from support.program import free_ports
from support.refusals import names
from support.waiting import PATIENCE_S, until, until_async


@pytest.fixture(scope="module")
def quorum(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Quorum]:
    with Quorum(tmp_path_factory.mktemp("quorum"), 3) as made:
        until("the first node knows that all are connected", lambda: read(made, "/v1/quorum")["can_lose"] == 1)
        yield made


def fetch(quorum: Quorum, path: str) -> tuple[int, str]:
    """Send a GET request to the first node and return the status and body."""
    try:
        with urllib.request.urlopen(
            f"http://127.0.0.1:{quorum.nodes[0].http_port}{path}", timeout=PATIENCE_S
        ) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


def readiness(port: int) -> str:
    """Return the body of ``/readyz``, regardless of the status code."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)
    try:
        connection.request("GET", "/readyz")
        return connection.getresponse().read().decode()
    finally:
        connection.close()


def read(quorum: Quorum, path: str) -> Any:
    """Send a GET request and return the parsed JSON body."""
    return json.loads(fetch(quorum, path)[1])


def test_healthy_node_passes_all_liveness_and_readiness_checks(quorum: Quorum) -> None:
    assert fetch(quorum, "/livez") == (200, "ok\n")
    assert fetch(quorum, "/readyz") == (200, "ok\n")
    status, body = fetch(quorum, "/readyz?verbose")
    assert status == 200
    names = ("bootstrap", "disk", "quorum", "members", "clients", "catch-up")
    assert body.splitlines() == [f"[+] {name}: ok" for name in names]


def _alone(data: Path, listen_http: str) -> NodeConfig:
    return NodeConfig(
        name="a",
        data=data,
        peers=(("a", "127.0.0.1:0"),),
        cluster=str(uuid.uuid4()),
        bootstrap=True,
        listen_s=0,
        listen_client="127.0.0.1:0",
        listen_peer="127.0.0.1:0",
        listen_http=listen_http,
    )


async def test_node_is_not_ready_until_client_port_is_open(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A single node has a majority immediately, but must not report ready before clients can connect."""
    (port,) = free_ports(1)
    node = Node(_alone(tmp_path, f"127.0.0.1:{port}"))
    web = Web(node)
    early: list[str] = []
    listen = node._listen_for_clients

    async def asked_before() -> None:
        early.append(await asyncio.to_thread(readiness, port))
        await listen()

    monkeypatch.setattr(node, "_listen_for_clients", asked_before)
    await web.start()
    try:
        await node.start()
        (reason,) = early
        names(reason, "clients:")
        assert await asyncio.to_thread(readiness, port) == "ok\n"
    finally:
        web.stop()
        await node.stop()


async def _remind(patient: str) -> None:
    """A job that succeeds."""


@pytest.mark.parametrize(
    ("listen", "access", "is_shown"),
    [
        (":0", {"auth": "tokens"}, False),
        ("0.0.0.0:0", {"tls_client_auth": True}, False),
        ("[::]:0", {"tls_client_auth": True, "auth": "open"}, False),
        (":0", {}, False),
        (":0", {"auth": "tokens", "metrics_show_keys": True}, False),
        (":0", {"auth": "open"}, True),
        ("127.0.0.1:0", {"auth": "tokens"}, True),
    ],
)
async def test_port_beyond_loopback_shows_keys_and_holders_only_if_access_is_open(
    tmp_path: Path, listen: str, access: dict[str, Any], is_shown: bool
) -> None:
    """The routes are called directly, so that no port is opened to the network."""
    cert, key, ca = files = issue_files(trustme.CA(), tmp_path / "tls")
    config = replace(_alone(tmp_path / "data", listen), tls_cert=cert, tls_key=key, tls_ca=ca, **access)
    node = Node(config)
    web = Web(node)

    async def get(path: str, **query: str) -> tuple[int, str]:
        try:
            answer = web.handle(Request("GET", path, query, {"host": "localhost:7402"}, b""))
            response = await answer if inspect.isawaitable(answer) else answer
        except HttpError as error:
            return error.status, str(error)
        return response.status, response.body.decode()

    try:
        await node.start()
        endpoint = f"127.0.0.1:{node.listeners.client_port}"
        async with leaderlease.connect(endpoint, tls=files) as client:
            await client.declare("clinic/patients", keys=True, duration=LONG_LEASE)
            await client.acquire("clinic/patients/ann", "doctor")
            leases = [await get("/v1/leases", prefix="clinic/patients/"), await get("/v1/leases/clinic/patients/ann")]
            single = await get("/v1/leases/clinic/nobody")
            others = [await get(path) for path in ("/", "/livez", "/readyz", "/metrics", "/v1/quorum", "/v1/members")]
            job = leaderlease.once_per("1h", "clinic/patients/remind-{patient}", endpoints=endpoint, tls=files)
            await job(_remind)("annsmith")
            _, metrics = await get("/metrics")
    finally:
        await node.stop()
    assert ("annsmith" in metrics) == (is_shown or config.metrics_show_keys)
    assert 'leaderlease_jobs{lease="patients",namespace="clinic",result="succeeded"} 1.0' in metrics
    assert [(status, "doctor" in body) for status, body in leases] == [(200 if is_shown else 403, is_shown)] * 2
    assert single[0] == (404 if is_shown else 403)
    assert [(status, "doctor" in body or "patients/ann" in body) for status, body in others] == [(200, False)] * 6


def test_quorum_endpoint_returns_json_objects_with_named_fields(quorum: Quorum) -> None:
    """The response must not expose wire format details such as positional arrays or request IDs."""
    found = read(quorum, "/v1/quorum")
    assert "request" not in found
    assert (found["members_total"], found["members_healthy"], found["can_lose"], found["epoch"]) == (3, 3, 1, 1)
    assert found["is_quorum_available"] is True
    assert sorted(peer["name"] for peer in found["peers"]) == ["node-1", "node-2"]
    assert all(
        peer["is_reachable"] and set(peer) == {"name", "member", "is_reachable", "round_trip_ms"}
        for peer in found["peers"]
    )


async def test_lease_endpoints_show_holder_but_hide_nonce(quorum: Quorum) -> None:
    """Listing uses one node's data, and fetching one lease uses a quorum read. The metrics omit the nonce too (H19)."""
    async with (
        leaderlease.connect(quorum.endpoints) as client,
        client.lead("shop/billing", "alice", duration=LONG_LEASE) as lease,
    ):
        status, body = fetch(quorum, "/v1/leases/shop/billing")
        one = json.loads(body)
        assert (status, one["state"], one["term"], one["holder"]) == (
            200,
            "held",
            lease.term,
            {"name": "alice", "pod_uid": ""},
        )
        listed = await until_async(lambda: (page := read(quorum, "/v1/leases?prefix=shop/"))["items"] and page)
        assert [item["name"] for item in listed["items"]] == ["shop/billing"]
        await until_async(lambda: read(quorum, "/v1/leases")["is_stale"] is False)
        assert lease.nonce not in body + json.dumps(listed) + fetch(quorum, "/metrics")[1]


@pytest.mark.parametrize(
    ("path", "status", "what"),
    [
        ("/v1/leases/shop/nobody", 404, "shop/nobody"),
        ("/v1/leases/Shop/billing", 400, "'Shop/billing'"),
        ("/v1/leases/shop/jobs/%20a", 400, "'shop/jobs/ a'"),
        ("/v1/leases/shop/jobs/%FF", 400, "512 bytes"),
        ("/v1/leases/shop/%FF/", 404, "prefix=shop/"),
        ("/v1/leases/shop/jobs/", 404, "prefix=shop/jobs/"),
        ("/v2", 404, "'/v2'"),
    ],
)
def test_request_for_an_unknown_or_invalid_resource_returns_a_descriptive_error(
    quorum: Quorum, path: str, status: int, what: str
) -> None:
    found, body = fetch(quorum, path)
    assert found == status
    assert what in body


def test_lease_endpoint_rejects_write_methods(quorum: Quorum) -> None:
    port = quorum.nodes[0].http_port
    for method in ("POST", "PUT", "DELETE"):
        request = urllib.request.Request(f"http://127.0.0.1:{port}/v1/leases/shop/billing", b"{}", method=method)
        with pytest.raises(urllib.error.HTTPError) as refused:
            urllib.request.urlopen(request, timeout=PATIENCE_S)
        with refused.value as answer:
            assert answer.code == 405


@pytest.mark.parametrize(
    ("host", "kind", "body", "status", "what"),
    [
        ("127.0.0.1", "application/json", {"remove": ["node-9"]}, 400, "node-9 is not a member"),
        ("127.0.0.1", "application/json", {"removed": ["node-1"]}, 400, "removed"),
        ("127.0.0.1", "text/plain", {"remove": ["node-1"]}, 415, "application/json"),
        ("evil.example", "application/json", {"remove": ["node-1"]}, 403, "127.0.0.1"),
        ("127.0.0.1", "application/json", {"remove": ["node-1"], "dry_run": True}, 200, '"epoch":1'),
    ],
)
def test_membership_endpoint_rejects_requests_with_invalid_headers_or_body(
    quorum: Quorum, host: str, kind: str, body: dict[str, Any], status: int, what: str
) -> None:
    """The checks on the Host and Content-Type headers prevent a web page from sending this request."""
    connection = http.client.HTTPConnection("127.0.0.1", quorum.nodes[0].http_port, timeout=PATIENCE_S)
    try:
        headers = {"Host": f"{host}:{quorum.nodes[0].http_port}", "Content-Type": kind}
        connection.request("POST", "/v1/members", json.dumps(body), headers)
        answer = connection.getresponse()
        text = answer.read().decode()
    finally:
        connection.close()
    assert (answer.status, what in text) == (status, True), text
    assert read(quorum, "/v1/members")["epoch"] == 1


@pytest.mark.parametrize("query", ["_=1", "_", "=", "limit=5&watch=", "Prefix=x", "%ff=%00"])
@pytest.mark.parametrize("path", ["/", "/livez", "/readyz", "/metrics", "/v1/quorum", "/v1/members", "/v1/leases"])
def test_unknown_query_parameters_are_ignored(quorum: Quorum, path: str, query: str) -> None:
    assert fetch(quorum, f"{path}?{query}")[0] == 200


async def test_prefix_filter_still_applies_with_unknown_parameter(quorum: Quorum) -> None:
    async with (
        leaderlease.connect(quorum.endpoints) as client,
        client.lead("one/a", "x", duration=LONG_LEASE),
        client.lead("two/a", "x", duration=LONG_LEASE),
    ):
        await until_async(lambda: {"one/a", "two/a"} <= {item["name"] for item in read(quorum, "/v1/leases")["items"]})
        assert [item["name"] for item in read(quorum, "/v1/leases?_=1&prefix=one/")["items"]] == ["one/a"]
        assert read(quorum, "/v1/leases/two/a?_=1")["state"] == "held"


@pytest.mark.parametrize(("query", "status"), [("dry_run=true", 400), ("dryRun=All", 400), ("_=1", 200)])
def test_membership_change_rejects_dry_run_query_parameter(quorum: Quorum, query: str, status: int) -> None:
    """A dry run can only be requested in the body, so ignoring the query parameter would apply a real change."""
    connection = http.client.HTTPConnection("127.0.0.1", quorum.nodes[0].http_port, timeout=PATIENCE_S)
    try:
        connection.request("POST", f"/v1/members?{query}", "{}", {"Content-Type": "application/json"})
        assert connection.getresponse().status == status
    finally:
        connection.close()


async def test_s10_concurrent_scrapes_are_rendered_in_separate_loop_iterations(tmp_path: Path) -> None:
    web = Web(cast(Node, SimpleNamespace(config=_alone(tmp_path, ":0"), certificates=None, sessions=None)))
    scrapes = [asyncio.ensure_future(web.handle(Request("GET", "/metrics", {}, {}, b""))) for _ in range(5)]
    finished = [0]
    while finished[-1] < len(scrapes):
        await asyncio.sleep(0)
        finished.append(sum(scrape.done() for scrape in scrapes))
    assert set(finished) == set(range(len(scrapes) + 1))
