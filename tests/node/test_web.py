"""The HTTP port of a real node, as people and programs read it."""

import asyncio
import http.client
import json
import urllib.error
import urllib.request
import uuid
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

import leaderlease
from leaderlease.http.messages import Request
from leaderlease.local.quorum import LocalQuorum
from leaderlease.node.config import NodeConfig
from leaderlease.node.node import Node
from leaderlease.node.web import Web
from support.program import free_ports
from support.refusals import names


@pytest.fixture(scope="module")
def quorum(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalQuorum]:
    with LocalQuorum(tmp_path_factory.mktemp("quorum"), 3) as made:
        yield made


def fetch(quorum: LocalQuorum, path: str) -> tuple[int, str]:
    """Return status and body of one GET at the first node."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{quorum.nodes[0].http_port}{path}", timeout=10) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


def readiness(port: int) -> str:
    """Return what ``/readyz`` says, ready or not."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    try:
        connection.request("GET", "/readyz")
        return connection.getresponse().read().decode()
    finally:
        connection.close()


def read(quorum: LocalQuorum, path: str) -> Any:
    """Return the JSON of one GET."""
    return json.loads(fetch(quorum, path)[1])


def test_health_says_ok_and_in_detail_why(quorum: LocalQuorum) -> None:
    """``/readyz?verbose`` names each check."""
    assert fetch(quorum, "/livez") == (200, "ok\n")
    assert fetch(quorum, "/readyz") == (200, "ok\n")
    status, body = fetch(quorum, "/readyz?verbose")
    assert status == 200
    names = ("bootstrap", "disk", "quorum", "members", "clients", "catch-up")
    assert body.splitlines() == [f"[+] {name}: ok" for name in names]


async def test_not_ready_before_clients_are_served(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A node alone has its majority at once; what opens a connection after "ready" must find the port open."""
    (port,) = free_ports(1)
    address = f"127.0.0.1:{port}"
    alone = NodeConfig(
        name="a",
        data=tmp_path,
        peers=(("a", "127.0.0.1:0"),),
        cluster=str(uuid.uuid4()),
        bootstrap=True,
        listen_client="127.0.0.1:0",
        listen_peer="127.0.0.1:0",
        listen_http=address,
    )
    node = Node(alone)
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


def test_the_quorum_is_described_by_names_and_not_by_positions(quorum: LocalQuorum) -> None:
    """Peers are objects; there is nothing of the wire in the answer."""
    found = read(quorum, "/v1/quorum")
    assert "request" not in found
    assert (found["members_total"], found["members_healthy"], found["can_lose"], found["epoch"]) == (3, 3, 1, 1)
    assert found["is_quorum_available"] is True
    assert sorted(peer["name"] for peer in found["peers"]) == ["node-1", "node-2"]
    assert all(
        peer["is_reachable"] and set(peer) == {"name", "member", "is_reachable", "round_trip_ms"}
        for peer in found["peers"]
    )


async def test_leases_are_shown_without_what_only_their_holder_may_know(quorum: LocalQuorum) -> None:
    """A list from this node, one lease from a majority, and no nonce anywhere (H19)."""
    async with leaderlease.connect(quorum.endpoints) as client, client.lead("shop/billing", "alice") as lease:
        status, body = fetch(quorum, "/v1/leases/shop/billing")
        one = json.loads(body)
        assert (status, one["state"], one["term"], one["holder"]) == (
            200,
            "held",
            lease.term,
            {"name": "alice", "pod_uid": ""},
        )
        listed = read(quorum, "/v1/leases?prefix=shop/")
        assert [item["name"] for item in listed["items"]] == ["shop/billing"]
        assert lease.nonce not in body + json.dumps(listed) + fetch(quorum, "/metrics")[1]


@pytest.mark.parametrize(
    ("path", "status", "what"),
    [
        ("/v1/leases/shop/nobody", 404, "shop/nobody"),
        ("/v1/leases/Shop/billing", 400, "'Shop/billing'"),
        ("/v2", 404, "'/v2'"),
    ],
)
def test_a_question_without_an_answer_gets_a_sentence(quorum: LocalQuorum, path: str, status: int, what: str) -> None:
    """Which name, and what would be right."""
    found, body = fetch(quorum, path)
    assert found == status
    assert what in body


def test_nothing_can_be_written(quorum: LocalQuorum) -> None:
    """The port is read only."""
    port = quorum.nodes[0].http_port
    for method in ("POST", "PUT", "DELETE"):
        request = urllib.request.Request(f"http://127.0.0.1:{port}/v1/leases/shop/billing", b"{}", method=method)
        with pytest.raises(urllib.error.HTTPError) as refused:
            urllib.request.urlopen(request, timeout=10)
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
def test_members_are_changed_by_who_is_on_this_machine_and_means_it(
    quorum: LocalQuorum, host: str, kind: str, body: dict[str, Any], status: int, what: str
) -> None:
    """A page in a browser can neither send JSON unasked nor come under this name."""
    connection = http.client.HTTPConnection("127.0.0.1", quorum.nodes[0].http_port, timeout=10)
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
def test_unknown_parameters_are_ignored(quorum: LocalQuorum, path: str, query: str) -> None:
    assert fetch(quorum, f"{path}?{query}")[0] == 200


async def test_prefix_applies_beside_an_unknown_parameter(quorum: LocalQuorum) -> None:
    async with leaderlease.connect(quorum.endpoints) as client, client.lead("one/a", "x"), client.lead("two/a", "x"):
        assert [item["name"] for item in read(quorum, "/v1/leases?_=1&prefix=one/")["items"]] == ["one/a"]
        assert read(quorum, "/v1/leases/two/a?_=1")["state"] == "held"


@pytest.mark.parametrize(("query", "status"), [("dry_run=true", 400), ("dryRun=All", 400), ("_=1", 200)])
def test_dry_run_in_the_query_of_a_change_is_refused(quorum: LocalQuorum, query: str, status: int) -> None:
    """Only the body can ask for a dry run, so ignoring the parameter would start a real change."""
    connection = http.client.HTTPConnection("127.0.0.1", quorum.nodes[0].http_port, timeout=10)
    try:
        connection.request("POST", f"/v1/members?{query}", "{}", {"Content-Type": "application/json"})
        assert connection.getresponse().status == status
    finally:
        connection.close()


async def test_s10_large_answers_are_built_in_different_turns_of_the_event_loop() -> None:
    web = Web(cast(Node, SimpleNamespace(certificates=None, sessions=None)))
    scrapes = [asyncio.ensure_future(web.handle(Request("GET", "/metrics", {}, {}, b""))) for _ in range(5)]
    finished = [0]
    while finished[-1] < len(scrapes):
        await asyncio.sleep(0)
        finished.append(sum(scrape.done() for scrape in scrapes))
    assert set(finished) == set(range(len(scrapes) + 1))
