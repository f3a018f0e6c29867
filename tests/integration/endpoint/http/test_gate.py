"""The write gate between a client and a scripted API server, under a term that the test sets (L27)."""

import contextlib
import socket
import struct
from dataclasses import dataclass

import pytest

from leaderlease.endpoint.http import gate
from leaderlease.endpoint.http.channel import Channel
from leaderlease.endpoint.http.pass_through import PassThrough
from support.pass_through import CHUNKED, LEASE, OK, ScriptedApiServer, Served, Wire, chunk, logged, request
from support.waiting import PATIENCE_S, until

PODS = "/api/v1/namespaces/team/pods"
WRITE = request("POST", PODS, body=b"{}")
UPGRADE = ("connection: upgrade", "UPGRADE: websocket")
SWITCHED = b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"


@dataclass
class Term:
    open: int = 7
    reads: int = 0

    def read(self) -> int:
        self.reads += 1
        return self.open


@pytest.fixture
def term() -> Term:
    return Term()


@pytest.fixture
def served(stack: contextlib.ExitStack, passing: PassThrough, term: Term) -> Served:
    return Served(stack, passing, open_term=term.read)


@pytest.fixture
def no_timer(monkeypatch: pytest.MonkeyPatch) -> None:
    """As after a pause of the endpoint, whose sockets can be served before its timers."""
    monkeypatch.setattr(gate, "REVIEW_S", 10 * PATIENCE_S)


def in_flight(served: Served, api: ScriptedApiServer, data: bytes) -> tuple[Wire, Wire]:
    """Return both ends of a request whose head has reached the API server."""
    client = served.connect()
    client.send(data)
    server = api.accept()
    server.head()
    return client, server


def on_a_reused_connection(served: Served, api: ScriptedApiServer, earlier: str, data: bytes) -> tuple[Wire, Wire]:
    """Do as ``in_flight``, after a request with the method ``earlier`` has ended on the same connections."""
    client, server = in_flight(served, api, request(earlier, f"{PODS}/earlier"))
    server.send(OK)
    assert client.message().status == 200
    client.send(data)
    server.head()
    return client, server


@pytest.mark.parametrize(
    "refused",
    [
        WRITE,
        request("POST", f"https://127.0.0.1/api/v1/namespaces/team/events/..{PODS}"),
        request("GET", f"{PODS}/a/exec?watch=true", *UPGRADE),
    ],
    ids=["write", "absolute form", "exec"],
)
def test_l27_refusal_is_a_503_without_retry_after_and_keeps_both_connections(
    served: Served, api: ScriptedApiServer, term: Term, refused: bytes
) -> None:
    term.open = 0
    client, server = in_flight(served, api, request("GET", PODS))
    server.send(OK)
    assert client.message().body == b"ok"

    answer = client.ask(refused)
    assert (answer.status, answer.json["reason"]) == (503, "ServiceUnavailable")
    assert "(NotLeader)" in answer.json["message"]
    assert "retry-after" not in answer.headers
    assert served.api.activity.refused_writes == 1

    assert client.ask(request("GET", LEASE)).status == 200
    client.send(request("GET", "/version"))
    assert server.head().line == "GET /version HTTP/1.1"


def test_l27_refused_body_is_not_read_as_a_request(served: Served, api: ScriptedApiServer, term: Term) -> None:
    term.open = 0
    client, inner = served.connect(), request("GET", PODS)
    assert client.ask(request("POST", PODS, f"Content-Length: {len(inner)}")).headers["connection"] == "close"
    assert client.is_closed_by_peer()
    assert not api.has_caller()


def test_l27_request_in_flight_is_cut_without_a_status(
    served: Served, api: ScriptedApiServer, term: Term, caplog: pytest.LogCaptureFixture
) -> None:
    client, server = in_flight(served, api, request("DELETE", f"{PODS}/a"))
    term.open = 0
    assert server.is_closed_by_peer()
    assert client.is_closed_by_peer()
    [message] = logged(caplog.records)
    assert "write gate" in message


@pytest.mark.parametrize("earlier", ["GET", "DELETE"])
def test_l27_request_on_a_reused_connection_is_cut(
    served: Served, api: ScriptedApiServer, term: Term, earlier: str
) -> None:
    client, server = on_a_reused_connection(served, api, earlier, request("DELETE", f"{PODS}/a"))
    term.open = 0
    assert server.is_closed_by_peer()
    assert client.is_closed_by_peer()


def test_l27_request_is_cut_after_several_reviews_within_its_term(
    served: Served, api: ScriptedApiServer, term: Term
) -> None:
    _, server = in_flight(served, api, request("DELETE", f"{PODS}/a"))
    before = term.reads
    until("the gate has reviewed the request", lambda: term.reads >= before + 3)
    term.open = 0
    assert server.is_closed_by_peer()


@pytest.mark.usefixtures("no_timer")
def test_l27_one_review_cuts_every_request_of_the_ended_term(
    served: Served, api: ScriptedApiServer, term: Term
) -> None:
    servers = [in_flight(served, api, request("DELETE", f"{PODS}/{name}")) for name in "ab"]
    term.open = 0
    assert served.gate is not None
    served.call(served.gate.review)
    assert [server.is_closed_by_peer() for _, server in servers] == [True, True]


def test_l27_request_does_not_outlive_its_term(served: Served, api: ScriptedApiServer, term: Term) -> None:
    _, server = in_flight(served, api, request("DELETE", f"{PODS}/a"))
    term.open += 1
    assert server.is_closed_by_peer()


def test_l27_tunnel_is_cut(served: Served, api: ScriptedApiServer, term: Term) -> None:
    client, server = in_flight(served, api, request("GET", f"{PODS}/a/exec", *UPGRADE))
    server.send(SWITCHED)
    assert client.head().status == 101
    client.send(b"ls")
    assert server.read(2) == b"ls"
    term.open = 0
    assert server.is_closed_by_peer()
    assert client.is_closed_by_peer()


@pytest.mark.usefixtures("no_timer")
@pytest.mark.parametrize("later", [0, 8])
def test_l27_term_is_checked_before_every_send(served: Served, api: ScriptedApiServer, term: Term, later: int) -> None:
    client, server = in_flight(served, api, request("POST", PODS, "Content-Length: 2"))
    term.open = later
    client.send(b"{}")
    assert server.is_closed_by_peer()


@pytest.mark.usefixtures("no_timer")
@pytest.mark.parametrize("earlier", ["GET", "DELETE"])
def test_l27_term_is_checked_before_a_send_on_a_reused_connection(
    served: Served, api: ScriptedApiServer, term: Term, earlier: str
) -> None:
    client, server = on_a_reused_connection(served, api, earlier, request("POST", PODS, "Content-Length: 2"))
    term.open = 0
    client.send(b"{}")
    assert server.is_closed_by_peer()


@pytest.mark.usefixtures("no_timer")
def test_l27_request_that_waited_for_a_connection_is_not_sent_after_its_term(
    served: Served, api: ScriptedApiServer, term: Term
) -> None:
    client = served.connect()
    client.send(WRITE)
    until("the endpoint connects", api.has_caller)
    term.open = 0
    with contextlib.suppress(ConnectionError):  # the reset can overtake the end of the handshake
        assert api.accept().is_closed_by_peer()
    assert client.is_closed_by_peer()


def test_l27_kernel_discards_a_write_if_the_endpoint_dies(
    served: Served, api: ScriptedApiServer, opened: list[Channel]
) -> None:
    in_flight(served, api, WRITE)
    assert opened[0].socket.getsockopt(socket.SOL_SOCKET, socket.SO_LINGER, 8) == struct.pack("ii", 1, 0)


def test_l27_watch_on_the_connection_of_an_earlier_write_survives_the_term(
    served: Served, api: ScriptedApiServer, term: Term
) -> None:
    client, server = in_flight(served, api, request("DELETE", f"{PODS}/a"))
    server.send(OK)
    assert client.message().status == 200
    client.send(request("GET", f"{PODS}?watch=true"))
    server.head()
    term.open = 0
    assert served.gate is not None
    served.call(served.gate.review)
    server.send(CHUNKED + chunk(b"event"))
    client.head()
    assert client.chunk() == b"event"
