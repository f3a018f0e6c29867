"""What passes between a client and the API server (L14, L16, L17)."""

import asyncio
import contextlib
import gzip
import hashlib
import logging
import random
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor

import pytest

from leaderlease.endpoint.http import liveness, relay
from leaderlease.endpoint.http.channel import READ_BYTES_MAX, Channel
from support.pass_through import CHUNKED, CLAIM, LEASE, OK, ScriptedApiServer, Served, Wire, chunk, request
from support.tables import first_in_ci
from support.waiting import until

PODS = "/api/v1/pods"
UPGRADE = ("Connection: Upgrade", "Upgrade: websocket")
SWITCH = b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
FLOOD_BYTES = 256 << 20
"""Far more than the kernel's buffers of two connections can hold."""


def begin(served: Served, api: ScriptedApiServer, data: bytes) -> tuple[Wire, Wire]:
    """Send a request, and return the client and the API server, which has read the headers."""
    client = served.connect()
    client.send(data)
    server = api.accept()
    server.head()
    return client, server


def tunnel(served: Served, api: ScriptedApiServer) -> tuple[Wire, Wire]:
    client, server = begin(served, api, request("GET", PODS, *UPGRADE))
    server.send(SWITCH)
    assert client.head().status == 101
    return client, server


def test_l17_each_request_of_a_connection_is_routed_by_its_path(served: Served, api: ScriptedApiServer) -> None:
    client = served.connect()
    assert client.ask(request("PUT", LEASE, body=CLAIM)).status == 200
    assert not api.has_caller()
    others = [f"{LEASE}-2", f"{LEASE}/status", f"{LEASE.rpartition('/')[0]}?watch=1", "/api/a%2Fb?x=%20&x=+"]
    client.send(b"".join(request("GET", target) + request("GET", LEASE) for target in others))
    server = api.accept()
    for target in others:
        assert server.message().line == f"GET {target} HTTP/1.1"
        server.send(OK)
        assert client.message().body == b"ok"
        assert client.message().json["kind"] == "Lease"
    assert not api.has_caller()


def test_l17_both_sides_speak_only_http_1_1(served: Served, api: ScriptedApiServer) -> None:
    for wire in begin(served, api, request("GET", PODS)):
        assert isinstance(wire.socket, ssl.SSLSocket)
        assert wire.socket.selected_alpn_protocol() == "http/1.1"


def test_l16_credentials_pass_unchanged_and_are_neither_added_nor_logged(
    served: Served, api: ScriptedApiServer, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG)
    client = served.connect()
    client.send(request("GET", PODS))
    server = api.accept()
    assert server.message().headers == {"host": f"127.0.0.1:{api.port}"}
    server.send(OK)
    client.message()
    client.send(
        request("GET", f"{PODS}?secret", "Authorization: Bearer secret", *(f"Impersonate-Group: {n}" for n in "yx"))
    )
    seen = server.message().headers
    assert (seen["authorization"], seen["impersonate-group"]) == ("Bearer secret", "y, x")
    server.send(b"secret\r\n\r\n")
    assert client.is_closed_by_peer()
    assert "secret" not in caplog.text


def test_l16_absolute_target_does_not_choose_the_upstream(served: Served, api: ScriptedApiServer) -> None:
    served.connect().send(request("GET", f"https://elsewhere.invalid:1{PODS}?limit=1"))
    seen = api.accept().message()
    assert (seen.line, seen.headers["host"]) == (f"GET {PODS}?limit=1 HTTP/1.1", f"127.0.0.1:{api.port}")


def test_l16_connect_is_refused(served: Served, api: ScriptedApiServer) -> None:
    assert served.connect().ask(request("CONNECT", "elsewhere.invalid:443")).status == 405
    assert not api.has_caller()


@pytest.mark.parametrize(
    "data",
    [
        request("GET", PODS).replace(b"127.0.0.1", b"example.invalid"),
        request("GET", PODS, "Origin: https://example.invalid"),
        request("GET", PODS, "Sec-Fetch-Site: cross-site"),
    ],
    ids=["Host", "Origin", "Sec-Fetch-Site"],
)
def test_l14_foreign_request_is_not_passed(served: Served, api: ScriptedApiServer, data: bytes) -> None:
    assert served.connect().ask(data).status == 403
    assert not api.has_caller()


def test_l17_hop_by_hop_headers_stay_on_their_connection(served: Served, api: ScriptedApiServer) -> None:
    hops = ("Keep-Alive: timeout=5", "Proxy-Authorization: x", "Upgrade: h2c", "X-Hop: 1", "X-End: 1")
    client = served.connect()
    client.send(request("POST", PODS, "Connection: X-Hop, Content-Length", *hops, body=b"body"))
    server = api.accept()
    seen = server.message()
    assert (set(seen.headers), seen.body) == ({"host", "content-length", "x-end"}, b"body")
    server.send(OK.replace(b"OK\r\n", b"OK\r\nConnection: close, X-Hop\r\nX-Hop: 1\r\nRetry-After: 1\r\n"))
    assert client.message().headers == {"content-length": "2", "retry-after": "1"}
    assert server.is_closed_by_peer()
    assert client.ask(request("GET", LEASE)).status == 200


def test_l17_chunked_bodies_stream_both_ways_with_their_trailers(served: Served, api: ScriptedApiServer) -> None:
    client = served.connect()
    client.send(request("POST", PODS, "Transfer-Encoding: chunked", "Content-Length: 3") + chunk(b"first"))
    server = api.accept()
    assert "content-length" not in server.head().headers
    assert server.chunk() == b"first"
    end = b"0\r\nX-Sum: 7\r\n\r\n"
    client.send(end)
    assert server.read(len(end)) == end
    server.send(CHUNKED)
    assert client.head().status == 200
    for event in (b"added", b"deleted"):
        server.send(chunk(event))
        assert client.chunk() == event
    server.send(chunk(b"x") * 1_000 + end)
    assert client.read(6_000 + len(end)) == chunk(b"x") * 1_000 + end


def test_compressed_body_is_untouched(served: Served, api: ScriptedApiServer) -> None:
    packed = gzip.compress(b"pods" * 1_000)
    client, server = begin(served, api, request("GET", PODS, "Accept-Encoding: gzip"))
    server.send(CHUNKED.replace(b"OK\r\n", b"OK\r\nContent-Encoding: gzip\r\n") + chunk(packed) + chunk(b""))
    answer = client.message()
    assert (answer.headers["content-encoding"], answer.body) == ("gzip", packed)


@pytest.mark.parametrize(
    ("method", "head"),
    [
        ("HEAD", OK[:-2]),
        ("HEAD", CHUNKED),
        ("DELETE", b"HTTP/1.1 204 No Content\r\n\r\n"),
        ("GET", b"HTTP/1.1 304 Not Modified\r\nContent-Length: 9\r\n\r\n"),
    ],
    ids=["HEAD", "chunked HEAD", "204", "304"],
)
def test_response_without_a_body_ends_at_its_headers(
    served: Served, api: ScriptedApiServer, method: str, head: bytes
) -> None:
    client, server = begin(served, api, request(method, PODS) + request("GET", PODS))
    server.send(head)
    assert server.message().line == f"GET {PODS} HTTP/1.1"
    server.send(OK)
    assert client.read(len(head + OK)) == head + OK


def test_api_server_decides_about_100_continue(served: Served, api: ScriptedApiServer) -> None:
    client = served.connect()
    head = request("POST", PODS, "Content-Length: 4", "Expect: 100-continue")
    client.send(head)
    server = api.accept()
    assert server.head().headers["expect"] == "100-continue"
    server.send(b"HTTP/1.1 100 Continue\r\n\r\n")
    assert client.head().status == 100
    client.send(b"body")
    assert server.read(4) == b"body"
    server.send(OK)
    assert client.message().status == 200
    client.send(head)
    server.head()
    server.send(OK.replace(b"200 OK", b"401 Unauthorized"))
    answer = client.message()
    assert (answer.status, answer.headers["connection"]) == (401, "close")
    assert server.is_closed_by_peer()


@pytest.mark.parametrize("closes", [False, True], ids=["stops reading", "closes"])
def test_l17_early_answer_reaches_a_client_that_is_still_sending(
    served: Served, api: ScriptedApiServer, closes: bool
) -> None:
    body = bytes(32 << 20)
    client, server = begin(served, api, request("POST", PODS, f"Content-Length: {len(body)}"))
    with ThreadPoolExecutor() as pool:
        sending = pool.submit(client.send, body)
        server.read(1 << 20)
        server.send(OK.replace(b"200 OK", b"413 Too Large"))
        if closes:
            server.close()
        sending.result()
    assert client.message().status == 413


def test_malformed_body_gets_400_and_does_not_look_complete_upstream(served: Served, api: ScriptedApiServer) -> None:
    client, server = begin(served, api, request("POST", PODS, "Transfer-Encoding: chunked") + chunk(b"first"))
    assert client.ask(b"not a chunk\r\n").status == 400
    assert server.read() == chunk(b"first")


@pytest.mark.parametrize(
    "part",
    [CHUNKED + chunk(b"first"), OK.replace(b": 2", b": 9"), b"HTTP/1.1 200 OK\r\n\r\nfirst"],
    ids=["chunked", "with a length", "until the close"],
)
def test_l17_truncated_body_does_not_look_complete(served: Served, api: ScriptedApiServer, part: bytes) -> None:
    client, server = begin(served, api, request("GET", PODS))
    server.send(part)
    server.close()
    is_chunked = "transfer-encoding" in client.head().headers
    assert (client.chunk() if is_chunked else client.read(2)) in (b"first", b"ok")
    with pytest.raises(ssl.SSLEOFError):
        client.read(1)


def test_body_that_ends_with_its_connection_does_not_end_the_clients(served: Served, api: ScriptedApiServer) -> None:
    client, server = begin(served, api, request("GET", PODS))
    server.send(b"HTTP/1.1 200 OK\r\n\r\nwhole")
    server.send_notice()
    assert client.message().body == b"whole"
    assert client.ask(request("GET", LEASE)).status == 200


@pytest.mark.parametrize("is_whole", [True, False], ids=["whole", "truncated"])
def test_http_1_0_client_can_tell_whether_the_body_is_whole(
    served: Served, api: ScriptedApiServer, is_whole: bool
) -> None:
    client, server = begin(served, api, b"GET /api HTTP/1.0\r\n\r\n")
    server.send(b"HTTP/1.1 103 Early Hints\r\n\r\n" + CHUNKED + chunk(b"first"))
    assert (client.head().status, client.read(5)) == (200, b"first")
    if is_whole:
        server.send(b"0\r\nX-Sum: 7\r\n\r\n")
        assert client.read() == b""
    else:
        server.send_notice()
        # Below TLS: many such clients ignore a missing end of TLS.
        with pytest.raises(ConnectionResetError):
            socket.socket.recv(client.socket, 1)


@pytest.mark.parametrize(("method", "protocol"), [("GET", "websocket"), ("POST", "SPDY/3.1")])
def test_l17_after_a_101_bytes_are_copied_beginning_with_those_that_follow_at_once(
    served: Served, api: ScriptedApiServer, method: str, protocol: str
) -> None:
    client = served.connect()
    client.send(request(method, PODS, "Connection: keep-alive, Upgrade", f"Upgrade: {protocol}") + b"early")
    server = api.accept()
    seen = server.head().headers
    assert (seen["connection"], seen["upgrade"]) == ("Upgrade", protocol)
    server.send(SWITCH.replace(b"websocket", protocol.encode()) + b"greeting")
    assert client.head().headers == {"connection": "Upgrade", "upgrade": protocol}
    assert (client.read(8), server.read(5)) == (b"greeting", b"early")
    client.send(lease := request("GET", LEASE))
    assert server.read(len(lease)) == lease


def test_l17_after_a_refused_upgrade_requests_are_still_routed(served: Served, api: ScriptedApiServer) -> None:
    client, server = begin(served, api, request("GET", PODS, *UPGRADE) + request("PUT", LEASE, body=CLAIM))
    server.send(OK.replace(b"200 OK", b"403 Forbidden"))
    assert client.message().status == 403
    assert client.message().json["spec"]["holderIdentity"] == "one"
    client.close()
    assert server.read() == b""


def test_101_that_nobody_asked_for_closes_the_connection(served: Served, api: ScriptedApiServer) -> None:
    client, server = begin(served, api, request("GET", PODS))
    server.send(SWITCH)
    assert client.is_closed_by_peer()


@pytest.mark.parametrize("first", ["client", "API server"])
def test_l17_half_close_passes_through_a_tunnel(served: Served, api: ScriptedApiServer, first: str) -> None:
    closer, other = tunnel(served, api)[:: 1 if first == "client" else -1]
    closer.send(b"question")
    closer.send_notice()
    assert other.read(8) == b"question"
    assert socket.socket.recv(other.socket, 1) == b""
    other.send(b"answer")
    assert closer.read(6) == b"answer"
    other.close()
    until("both are closed", lambda: not served.upstream_connections())


def test_l17_half_closed_client_gets_the_api_servers_answer(served: Served, api: ScriptedApiServer) -> None:
    client, server = begin(served, api, request("GET", PODS))
    client.end_output()
    assert server.read() == b""
    server.send(OK)
    assert client.message().body == b"ok"


@pytest.mark.parametrize("answer", [b"", CHUNKED, OK, SWITCH], ids=["waiting", "watching", "idle", "tunnel"])
def test_l17_closing_the_client_closes_its_upstream_even_if_that_hangs(
    served: Served, api: ScriptedApiServer, monkeypatch: pytest.MonkeyPatch, answer: bytes
) -> None:
    monkeypatch.setattr(relay, "HALF_CLOSED_S", 0.05)
    before = served.call(asyncio.all_tasks)
    client, server = begin(served, api, request("GET", PODS, *UPGRADE))
    server.send(answer)
    assert len(client.read(len(answer))) == len(answer)
    assert served.upstream_connections() == 1
    client.close()
    assert server.is_closed_by_peer()
    until("the connection is closed", lambda: not served.upstream_connections())
    until("its tasks have ended", lambda: len(served.call(asyncio.all_tasks)) <= len(before))


def test_l17_closing_the_client_closes_its_upstream_although_its_next_request_is_unread(
    served: Served, api: ScriptedApiServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(relay, "HALF_CLOSED_S", 0.05)
    monkeypatch.setattr(relay, "END_POLL_S", 0.01)
    client, server = begin(served, api, request("GET", PODS) + request("POST", PODS, body=bytes(READ_BYTES_MAX)))
    client.close()
    assert server.is_closed_by_peer()


@pytest.mark.parametrize("way", first_in_ci(["response", "request", "tunnel down", "tunnel up"]))
def test_l17_slow_reader_stops_the_sender_and_loses_nothing(served: Served, api: ScriptedApiServer, way: str) -> None:
    length = f"Content-Length: {FLOOD_BYTES}"
    if way.startswith("tunnel"):
        client, server = tunnel(served, api)
    elif way == "request":
        client, server = begin(served, api, request("POST", PODS, length))
    else:
        client, server = begin(served, api, request("GET", PODS))
        server.send(f"HTTP/1.1 200 OK\r\n{length}\r\n\r\n".encode())
        client.head()
    sender, reader = (client, server) if way in ("request", "tunnel up") else (server, client)
    noise, sent, count = random.Random(17).randbytes(8 << 10), hashlib.sha256(), 0
    sender.socket.settimeout(0.2)
    while count < FLOOD_BYTES:
        try:
            sender.send(block := b"%d" % count + noise)
        except TimeoutError:
            break
        sent.update(block)
        count += len(block)
    assert count < FLOOD_BYTES // 2
    assert served.connect().ask(request("GET", LEASE)).status == 200
    assert hashlib.sha256(reader.read(count)).digest() == sent.digest()


@pytest.mark.slow
def test_l17_back_pressure_suspends_the_timeout_for_dead_connections(
    served: Served, api: ScriptedApiServer, opened: list[Channel], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(liveness, "UNACKNOWLEDGED_MAX_MS", 600_000)
    monkeypatch.setattr(liveness, "REVIEW_S", 0.05)
    client, server = tunnel(served, api)

    def timeout_ms() -> int:
        return opened[0].socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT)

    data = bytes(16 << 20)
    with ThreadPoolExecutor() as pool:
        sending = pool.submit(client.send, data)
        until("the timeout is suspended", lambda: not timeout_ms())
        assert server.read(len(data)) == data
        sending.result()
    assert until("the timeout applies again", timeout_ms) == 600_000


@pytest.mark.slow
def test_l17_back_pressure_outlasts_the_timeout_for_dead_connections(
    served: Served, api: ScriptedApiServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(liveness, "UNACKNOWLEDGED_MAX_MS", 2_000)
    monkeypatch.setattr(liveness, "REVIEW_S", 0.05)
    client, server = tunnel(served, api)
    client.socket.settimeout(3)
    count = 0
    with contextlib.suppress(TimeoutError):
        while count < FLOOD_BYTES:
            count += client.socket.send(bytes(8 << 10))
    assert len(server.read(count)) == count
