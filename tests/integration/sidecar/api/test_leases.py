"""Tests of a real sidecar's local API: responses, errors, event streams, limits and malformed HTTP."""

import json
import random
import re
import socket
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from leaderlease.base.http import server
from support.processes import Quorum
from support.refusals import refused
from support.sidecars import Sidecar, Sidecars, ask
from support.waiting import PATIENCE_S, until


@pytest.fixture(scope="module")
def leader(nodes: Quorum, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sidecar]:
    """A sidecar that holds the leases "first" and "second" and also listens on a pod address."""
    sidecars = Sidecars(tmp_path_factory.mktemp("api"), nodes.endpoints)
    try:
        made = sidecars.start("pod-a", "first", "--lease", "second", "--listen-pod", "127.0.0.1:0")
        for lease in ("first", "second"):
            until(lease, lambda: made.document(lease)["is_leader"])  # noqa: B023
        yield made
    finally:
        sidecars.close()


class Raw:
    """A raw TCP connection for sending requests that an HTTP library would not produce."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=PATIENCE_S)

    def __enter__(self) -> Raw:
        return self

    def __exit__(self, *error: object) -> None:
        self.socket.close()

    def send(self, data: bytes) -> None:
        """Send the data, ignoring a connection that the server has already closed."""
        try:
            self.socket.sendall(data)
        except BrokenPipeError, ConnectionResetError:
            return

    def read_until(self, mark: bytes) -> bytes:
        """Read until ``mark`` appears."""
        found = b""
        while mark not in found:
            data = self.socket.recv(65_536)
            assert data, f"{mark!r} did not come: {found!r}"
            found += data
        return found

    def read_all(self) -> bytes:
        """Read until the server closes the connection."""
        found = b""
        try:
            while data := self.socket.recv(65_536):
                found += data
        except ConnectionResetError:
            return found
        return found


def test_root_endpoint_returns_the_leader_name_and_the_lease_status(leader: Sidecar) -> None:
    """``name`` is provided for compatibility with the legacy leader-elector sidecar."""
    document = leader.document()
    assert (document["name"], document["leader"], document["is_leader"]) == ("pod-a", "pod-a", True)
    assert document["token"] == document["term"] >= 1
    assert 0 < document["remaining_ms"] < 60_000
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z", document["as_of"])
    assert document["age_ms"] < 60_000
    assert not document["is_stale"]
    assert leader.document("second")["lease"] == "test/second"
    assert leader.ask("GET", "/v1/leases/second").json["lease"] == "test/second"


@pytest.mark.parametrize("path", ["/", "/leader", "/v1/leases", "/v1/leases/first", "/livez", "/readyz", "/metrics"])
@pytest.mark.parametrize("method", ["GET", "HEAD", "OPTIONS"])
def test_get_head_and_options_requests_return_the_same_status_code(leader: Sidecar, path: str, method: str) -> None:
    """Some load balancers use HEAD or OPTIONS for health checks."""
    reply = leader.ask(method, path)
    assert reply.status == 200
    assert bool(reply.body) is (method != "HEAD")
    assert reply.headers["cache-control"] == "no-store"


@pytest.mark.parametrize("path", ["/", "/leader", "/v1/leases", "/v1/leases/first", "/livez", "/readyz", "/metrics"])
def test_unknown_parameters_are_ignored(leader: Sidecar, path: str) -> None:
    assert leader.ask("GET", f"{path}?_=1&verbose").status == 200


def test_verify_returns_200_for_current_term_and_409_otherwise(leader: Sidecar) -> None:
    term = leader.document()["term"]
    yes = leader.ask("GET", f"/v1/leases/first/verify?term={term}")
    no = leader.ask("GET", f"/v1/leases/first/verify?term={term + 1}")
    assert (yes.status, yes.json) == (200, {"lease": "test/first", "is_current": True, "term": term})
    assert (no.status, no.json) == (409, {"lease": "test/first", "is_current": False, "term": term})


@pytest.mark.parametrize(
    ("method", "path", "body", "status", "what"),
    [
        ("GET", "/nowhere", "", 404, ("'/nowhere'", "/leader")),
        ("GET", "/v1/leases/other", "", 404, "'other'"),
        ("GET", "/v1/leases/shop/other", "", 404, "'shop/other'"),
        ("POST", "/v1/leases/shop/other/release", "", 404, "'shop/other'"),
        ("POST", "/v1/leases/other/release", "", 404, "'other'"),
        ("GET", "/?lease=other", "", 404, "'other'"),
        ("GET", "/v1/leases/first/nothing", "", 404, "'/v1/leases/first/nothing'"),
        ("GET", "/v1/leases/first/verify/more", "", 404, "'/v1/leases/first/verify/more'"),
        ("POST", "/", "", 405, ("POST", "'/'", "GET", "HEAD", "OPTIONS")),
        ("DELETE", "/leader", "", 405, "DELETE"),
        ("GET", "/v1/leases/first/release", "", 405, "POST"),
        ("GET", "/v1/leases/first/verify", "", 400, ("term", "''")),
        ("GET", "/v1/leases/first/verify?term=0", "", 400, ("term", "'0'", str(2**53 - 1))),
        ("GET", "/v1/leases/first/verify?term=-1", "", 400, ("term", "'-1'")),
        ("GET", "/v1/leases/first/verify?term=9007199254740992", "", 400, ("term", "'9007199254740992'")),
        ("GET", "/v1/leases/first/verify?term=%C2%B2", "", 400, ("term", "'²'")),
        ("GET", "/?lease", "", 404, "''"),
        ("GET", "/?lease=first&lease=second", "", 400, "'lease'"),
        ("GET", "/?" + "&".join(f"a{i}=1" for i in range(17)), "", 400, "16"),
        ("POST", "/v1/leases/first/release", "", 400, "?term="),
        ("POST", "/v1/leases/first/release?term=null", "", 400, ("term", "'null'")),
        ("POST", "/v1/leases/first/release?term=2&term=1", "", 400, "'term'"),
        ("POST", "/v1/leases/first/transfer", "", 400, "successor"),
        ("POST", "/v1/leases/first/transfer", '{"successor": " "}', 400, "successor"),
        ("POST", "/v1/leases/first/transfer?successor=%20", "", 400, "successor"),
        ("POST", "/v1/leases/first/transfer", "pod-b", 400, "JSON"),
        ("POST", "/v1/leases/first/transfer", b'{"succ\xd4": 1}', 400, "JSON"),
        ("POST", "/v1/leases/first/transfer", "[" * 4000, 400, "JSON"),
        ("POST", "/v1/leases/first/transfer", '{"succesor": "pod-b"}', 400, "`succesor`"),
        ("POST", "/v1/leases/first/transfer", '{"successor": 7}', 400, "`str`"),
        ("POST", "/v1/leases/first/step-down", '["pod-b"]', 400, "`object`"),
        ("POST", "/v1/leases/first/transfer", '{"successor": "' + "x" * 254 + '"}', 400, ("successor", "253")),
        ("POST", "/v1/leases/first/release", "x" * (server.BODY_BYTES_MAX + 1), 413, "4096"),
    ],
    ids=lambda value: value[:40] if isinstance(value, str) else None,
)
def test_sidecar_returns_json_error_and_keeps_lease_after_bad_request(
    leader: Sidecar, method: str, path: str, body: str | bytes, status: int, what: str | tuple[str, ...]
) -> None:
    reply = leader.ask(method, path, body or None)
    refused(reply, status, what)
    assert reply.json["status"] == status
    assert leader.is_leader()


@pytest.mark.parametrize(
    ("data", "status", "words"),
    [
        (b"hello\r\n\r\n", 400, "HTTP/1.1"),
        (b"GET / HTTP/1.1\r\n\r\n", 400, "Host"),
        (b"GET / HTTP/2.0\r\nHost: a\r\n\r\n", 505, "HTTP/2.0"),
        (b"GET / HTTP/1.1\r\nHost: a\r\nA: " + b"x" * server.HEADER_BYTES_MAX, 431, "HTTP/1.1"),
        (b"GET /" + b"x" * server.HEADER_BYTES_MAX, 431, "HTTP/1.1"),
        (b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: x\r\n\r\n", 400, "Content-Length"),
        (b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n", 400, "Content-Length"),
        (b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: gzip\r\n\r\n", 501, "Transfer-Encoding"),
        (b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n", 400, "chunk"),
        (b"GET / HTTP/1.1\r\nHost: a\r\n continued: b\r\n\r\nGET / BROKEN\r\n\r\n", 400, "HTTP/1.1"),
        (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03", 400, "HTTP/1.1"),
    ],
    ids=lambda value: repr(value[:30]) if isinstance(value, bytes) else None,
)
def test_malformed_http_returns_error_and_closes_connection(
    leader: Sidecar, data: bytes, status: int, words: str
) -> None:
    with Raw(leader.port) as raw:
        raw.send(data)
        answer = raw.read_all()
    head, _, body = answer.rpartition(b"\r\n\r\n")
    assert f"HTTP/1.1 {status} ".encode() in head
    assert words.lower() in json.loads(body)["error"].lower()


def test_sidecar_keeps_serving_and_leading_after_fuzzed_requests(leader: Sidecar) -> None:
    rng = random.Random(4040)
    sound = b"POST /v1/leases/nobody/release?x=1 HTTP/1.1\r\nHost: a\r\nContent-Length: 4\r\n\r\n{} \n"
    term = leader.document()["term"]
    for _ in range(400):
        if rng.random() < 0.3:
            data = rng.randbytes(rng.randrange(1, 600))
        else:
            damaged = bytearray(sound * rng.randrange(1, 4))
            for _ in range(rng.randrange(1, 8)):
                at = rng.randrange(len(damaged))
                damaged[at : at + rng.randrange(3)] = rng.randbytes(rng.randrange(3))
            data = bytes(damaged)
        with Raw(leader.port) as raw:
            raw.send(data)
            if rng.random() < 0.5:
                raw.socket.shutdown(socket.SHUT_WR)
                raw.read_all()
    document = leader.document()
    assert (document["is_leader"], document["term"]) == (True, term)
    assert "Traceback" not in leader.log.read_text()


def test_pipelined_requests_are_answered_in_order(leader: Sidecar) -> None:
    """The responses must stay in order even though the second request has to wait for the quorum."""
    paths = ("/livez", "/v1/leases/first/verify?term=999999", "/v1/leases/nobody", "/leader")
    with Raw(leader.port) as raw:
        last = len(paths) - 1
        for number, path in enumerate(paths):
            close = "Connection: close\r\n" if number == last else ""
            raw.send(f"GET {path} HTTP/1.1\r\nHost: a\r\n{close}\r\n".encode())
        answer = raw.read_all()
    assert re.findall(rb"HTTP/1.1 (\d+)", answer) == [b"200", b"409", b"404", b"200"]


def test_server_sends_100_continue_when_the_client_expects_it(leader: Sidecar) -> None:
    """Without the interim response, curl waits one second before sending the body."""
    with Raw(leader.port) as raw:
        raw.send(b"POST /v1/leases/no/release HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\n")
        raw.read_until(b"HTTP/1.1 100 ")
        raw.send(b"{}")
        assert b"HTTP/1.1 404 " in raw.read_until(b"\r\n\r\n")


def test_api_is_read_only_when_accessed_through_pod_address(leader: Sidecar) -> None:
    for path in ("/", "/leader", "/readyz", "/metrics"):
        assert ask(leader.pod_port, "GET", path).status == 200
    for action in ("release", "step-down", "transfer"):
        reply = ask(leader.pod_port, "POST", f"/v1/leases/first/{action}")
        refused(reply, 403, action)
    assert leader.is_leader()


def test_connections_beyond_limit_are_rejected_until_others_close(leader: Sidecar) -> None:
    raws = [Raw(leader.port) for _ in range(server.CONNECTIONS_MAX)]
    try:
        with Raw(leader.port) as raw:
            assert b"too many open connections (limit 128)" in raw.read_all()
    finally:
        for raw in raws:
            raw.socket.close()
    until("it serves again", lambda: leader.ask("GET", "/livez").status == 200)


def test_metrics_are_valid_prometheus_text_and_cover_each_lease(leader: Sidecar) -> None:
    families = {
        family.name: family for family in text_string_to_metric_families(leader.ask("GET", "/metrics").body.decode())
    }
    assert all(family.documentation and family.type in ("gauge", "counter") for family in families.values())
    leads = families["leaderlease_is_leader"].samples
    assert [(sample.labels["lease"], sample.labels["namespace"], sample.value) for sample in leads] == [
        ("first", "test", 1),
        ("second", "test", 1),
    ]
    for name in ("term", "lease_remaining_seconds", "lease_fresh", "elected", "transitions", "connected", "build_info"):
        assert all(sample.value > 0 for sample in families[f"leaderlease_{name}"].samples), name
    assert families["process_resident_memory_bytes"].samples[0].value > 1e6


class Events:
    """A client that reads server-sent events from a sidecar one at a time."""

    def __init__(self, port: int, path: str = "/v1/events", last_id: str = "") -> None:
        self.raw = Raw(port)
        header = f"Last-Event-ID: {last_id}\r\n" if last_id else ""
        self.raw.send(f"GET {path} HTTP/1.1\r\nHost: a\r\n{header}\r\n".encode())
        self._rest = self.raw.read_until(b"\r\n\r\n").split(b"\r\n\r\n", 1)[1]

    def next(self) -> tuple[str, str, dict[str, object]]:
        """Return the type, ID and data of the next event."""
        pattern = re.compile(rb"id: (.*)\nevent: (.*)\ndata: (.*)\n\n")
        while (match := pattern.search(self._rest)) is None:
            data = self.raw.socket.recv(65_536)
            assert data, "the stream ended"
            self._rest += data
        self._rest = self._rest[match.end() :]
        return match[2].decode(), match[1].decode(), json.loads(match[3])

    def until(self, *kinds: str) -> list[tuple[str, str]]:
        """Read until these event kinds have arrived in order. Return the kind and ID of every event read."""
        found = []
        for kind in kinds:
            while not found or found[-1][0] != kind:
                found.append(self.next()[:2])
        return found


@pytest.fixture
def listen() -> Iterator[Callable[..., Events]]:
    """A factory for event streams, which are closed after the test."""
    opened: list[Events] = []

    def listened(port: int, path: str = "/v1/events", last_id: str = "") -> Events:
        opened.append(Events(port, path, last_id))
        return opened[-1]

    yield listened
    for events in opened:
        events.raw.socket.close()


def test_event_stream_sends_initial_state_then_leadership_changes(
    sidecars: Sidecars, listen: Callable[..., Events]
) -> None:
    """The ID of each event is its term."""
    first = sidecars.start("pod-a", "events", "--max-remaining", "1")
    first.until_leader()
    second = sidecars.start("pod-b", "events", "--step-down-grace", "60")
    until("it knows the leader", lambda: second.document()["leader"] == "pod-a")
    events = listen(second.port)
    kind, number, data = events.next()
    assert (kind, number, data["leader"], data["is_leader"]) == ("state", "1", "pod-a", False)
    first.stop()
    assert ("elected", "2") in events.until("elected")
    second.ask("POST", "/v1/leases/events/step-down")
    second.release("events")
    assert [event for event in events.until("stopping", "released") if event[0] != "acquired"] == [
        ("stopping", "2"),
        ("released", "2"),
    ]


@pytest.mark.slow
def test_event_stream_resumes_from_last_event_id(sidecars: Sidecars, listen: Callable[..., Events]) -> None:
    """If the missed events are no longer available, the stream starts with a ``resync`` event."""
    sidecar = sidecars.start("pod-a", "resume")
    sidecar.until_leader()
    events = listen(sidecar.port)
    assert events.next()[:2] == ("state", "1")
    events.raw.socket.close()
    sidecar.release("resume")
    sidecar.until_saved(sidecar.until_leader()["term"])
    again = listen(sidecar.port, last_id="1")
    missed = again.until("state")
    assert ("released", "1") in missed
    assert ("elected", "2") in missed
    assert missed[-1] == ("state", "2")
    assert "resync" not in dict(missed)
    sidecar.kill()
    sidecar.start()
    sidecar.until_leader()
    restarted = listen(sidecar.port, last_id="1").until("state")
    assert ("elected", "2") in restarted
    sidecar.release("resume")
    sidecar.until_saved(sidecar.until_leader()["term"])
    sidecar.kill()
    sidecar.start()
    sidecar.until_leader()
    assert listen(sidecar.port, last_id="1").until("state")[0][0] == "resync"


def test_event_id_contains_the_term_of_every_lease_in_the_stream(
    leader: Sidecar, listen: Callable[..., Events]
) -> None:
    kind, number, _ = listen(leader.port).next()
    assert kind == "state"
    assert re.fullmatch(r"first=\d+,second=\d+", number)
    assert listen(leader.port, last_id=number).next()[0] in ("elected", "state")
    assert listen(leader.port, "/v1/events?lease=second").next()[1].isdigit()
    for bad in ("x", "first=", "third=1", "first=1;second=2", "first=99999999999999999999"):
        refused(leader.ask("GET", "/v1/events", last_event_id=bad), 400, ("Last-Event-ID", repr(bad)))


def test_event_streams_beyond_limit_are_rejected(leader: Sidecar, listen: Callable[..., Events]) -> None:
    streams = [listen(leader.port) for _ in range(server.STREAMS_MAX)]
    refused(leader.ask("GET", "/v1/events"), 503, str(server.STREAMS_MAX))
    for stream in streams:
        stream.raw.socket.close()

    def is_free() -> bool:
        text = leader.ask("GET", "/metrics").body
        return b"leaderlease_event_streams 0\n" in text

    until("the places are free", is_free)


@pytest.mark.slow
def test_release_and_step_down_requests_return_409_if_lease_is_not_held(
    sidecars: Sidecars, leader: Sidecar, tmp_path: Path
) -> None:
    standby = sidecars.start("pod-z", "first")
    until("it knows the leader", lambda: standby.document()["leader"] == "pod-a")
    refused(standby.release("first"), 409, "test/first")
    idle = sidecars.start("pod-y", "idle", "--health", f"exec:test -e {tmp_path}/never")
    idle.until_state("unhealthy")
    refused(idle.ask("POST", "/v1/leases/idle/step-down"), 409, "test/idle")
