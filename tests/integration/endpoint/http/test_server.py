"""Requests that the endpoint answers itself, with and without TLS (L11, L13, L14)."""

import contextlib
import socket
import struct
import subprocess
import sys

import pytest

from leaderlease.endpoint.http import limits, server
from leaderlease.endpoint.http.peer import HEAD_BYTES_MAX
from leaderlease.endpoint.http.server import BODY_BYTES_MAX
from support.pass_through import CLAIM, LEASE, Served, chunk, request
from support.waiting import until

PUT = request("PUT", LEASE, body=CLAIM)
GET = request("GET", LEASE)


def test_pipelined_requests_are_answered_in_order(either: Served) -> None:
    client = either.connect()
    client.send(GET + PUT + request("HEAD", LEASE) + request("GET", f"https://example.com{LEASE}?timeout=5s"))
    assert [client.message().json["spec"]["holderIdentity"] for _ in range(2)] == ["", "one"]
    refused = client.head()
    assert (refused.status, "GET" in refused.headers["allow"]) == (405, True)
    assert client.message().status == 200


def test_l11_pipelined_requests_do_not_hold_up_another_connection(either: Served) -> None:
    eager, other = either.connect(), either.connect()
    assert (eager.ask(GET).status, other.ask(GET).status) == (200, 200)
    count = 20

    def send_both() -> None:
        eager.send(PUT * count)
        other.send(PUT.replace(b'"one"', b'"two"'))
        until("both have arrived", lambda: all(client.is_acknowledged() for client in (eager, other)))

    # On the server's loop, so that it finds both at once.
    either.call(send_both)
    assert [client.message().status for client in [eager] * count + [other]] == [200] * (count + 1)
    assert [write.holder for write in either.election.arrived].index("two") < count // 2


def test_l17_escapes_and_a_query_do_not_hide_the_lease(either: Served) -> None:
    target = LEASE.replace("controller", "%63ontroller") + "?timeout=5s&fieldManager=a%2Fb"
    assert either.connect().ask(request("PUT", target, body=CLAIM)).json["spec"]["holderIdentity"] == "one"


def test_chunked_write_gets_100_continue(either: Served) -> None:
    client = either.connect()
    assert client.ask(request("PUT", LEASE, "Transfer-Encoding: chunked", "Expect: 100-continue")).status == 100
    assert client.ask(chunk(CLAIM[:9]) + chunk(CLAIM[9:]) + chunk(b"")).json["spec"]["holderIdentity"] == "one"


def test_offer_of_another_protocol_is_ignored(either: Served) -> None:
    """Java's HttpClient offers h2c with each plain request."""
    client = either.connect()
    for _ in range(2):
        assert client.ask(request("GET", LEASE, "Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c")).status == 200


@pytest.mark.parametrize("query", ["dryRun=All&dryRun=", "dryRun=&dryRun=All"])
def test_l13_repeated_parameter_does_not_hide_a_dry_run(either: Served, query: str) -> None:
    assert either.connect().ask(request("PUT", f"{LEASE}?{query}", body=CLAIM)).status == 400
    assert not either.election.arrived


def test_l13_body_of_the_largest_size_is_accepted(either: Served) -> None:
    assert either.connect().ask(request("PUT", LEASE, body=CLAIM.ljust(BODY_BYTES_MAX))).status == 200


@pytest.mark.parametrize(
    "data",
    [
        request("PUT", LEASE, body=CLAIM.ljust(BODY_BYTES_MAX + 1)),
        request("PUT", LEASE, body=CLAIM.ljust(8 << 20)),
        request("PUT", LEASE, f"Content-Length: {BODY_BYTES_MAX + 1}", "Expect: 100-continue"),
        request("PUT", LEASE, "Transfer-Encoding: chunked") + chunk(CLAIM.ljust(BODY_BYTES_MAX + 1)),
    ],
    ids=["one byte more", "larger than the socket buffers", "announced", "chunked"],
)
def test_l13_larger_body_gets_413(either: Served, data: bytes) -> None:
    answer = either.connect().ask(data)
    assert (answer.status, answer.json["kind"], answer.headers["connection"]) == (413, "Status", "close")
    assert not either.election.arrived


@pytest.mark.parametrize(
    "data",
    [
        b"secret\r\n\r\n",
        request("GET", LEASE, "Authorization : Bearer secret"),
        request("PUT", LEASE, "Transfer-Encoding: gzip"),
        request("PUT", LEASE, "Transfer-Encoding: chunked") + b"secret\r\n",
        request("GET", LEASE).replace(b"HTTP/1.1", b"HTTP/2.0"),
        request("GET", LEASE + "?" + "a=secret&" * 100),
        request("GET", LEASE, "Cookie: " + "secret" * HEAD_BYTES_MAX),
    ],
    ids=["first line", "header", "encoding", "chunk", "version", "query", "long header"],
)
def test_l13_malformed_request_gets_400_and_is_not_quoted(either: Served, data: bytes) -> None:
    answer = either.connect().ask(data)
    assert (answer.status, answer.json["kind"]) == (400, "Status")
    assert b"secret" not in answer.body


def test_l11_complete_write_reaches_the_election_after_its_client_has_left(either: Served) -> None:
    either.election.gate.clear()
    client = either.connect()
    assert client.ask(GET).status == 200

    def send_and_reset() -> None:
        client.send(PUT)
        client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        client.close()

    # On the server's loop, so that the client is gone before the server reads.
    either.call(send_and_reset)
    until("the write arrives", lambda: either.election.arrived)
    until("the end is noticed", lambda: not either.call(either.server.has_clients))
    either.election.gate.set()
    until("the write is not cancelled", lambda: either.election.accepted)


def test_incomplete_write_does_not_reach_the_election(either: Served) -> None:
    client = either.connect()
    client.send(PUT[:-1])
    client.end_output()
    assert client.is_closed_by_peer()
    assert not either.election.arrived


def test_half_closed_client_gets_its_answer(either: Served) -> None:
    client = either.connect()
    client.send(PUT)
    client.end_output()
    assert client.message().status == 200


def test_only_an_unfinished_request_times_out(either: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    idle, *unfinished = (either.connect() for _ in range(3))
    assert [client.ask(GET).status for client in unfinished] + [idle.ask(PUT).status] == [200] * 3
    monkeypatch.setattr(server, "ARRIVAL_MAX_S", 0.05)
    assert idle.ask(GET).status == 200
    for client, part in zip(unfinished, (PUT[:20], PUT[:-1]), strict=True):
        client.send(part)
        assert client.is_closed_by_peer()
    assert either.call(either.server.has_clients)
    idle.close()
    until("the end is noticed", lambda: not either.call(either.server.has_clients))


def test_l11_at_the_limit_an_unused_connection_makes_room(
    stack: contextlib.ExitStack, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "CLIENTS_MAX", 3)
    served = Served(stack, None)
    leader = served.connect()
    assert leader.ask(PUT).status == 200
    unused = [served.connect() for _ in range(5)]
    assert served.connect().ask(GET).status == 200
    assert all(client.is_closed_by_peer() for client in unused[:4])
    assert leader.ask(PUT).status == 200


@pytest.mark.parametrize("descriptors", [64, 256, 1_024, 3_000, 1 << 20])
def test_l11_limits_fit_the_descriptors_and_leave_room_for_the_lease(descriptors: int) -> None:
    fitting = limits.fitting(descriptors)
    assert 0 < fitting.upstream <= fitting.clients // 2
    assert fitting.clients + fitting.upstream < descriptors


def test_l18_soft_limit_of_open_files_is_raised() -> None:
    program = (
        "import resource as r; from leaderlease.endpoint.http.limits import raise_descriptor_limit as up\n"
        "r.setrlimit(r.RLIMIT_NOFILE, (256, 4096)); print(up().upstream, r.getrlimit(r.RLIMIT_NOFILE)[0] > 3000)"
    )
    assert subprocess.check_output([sys.executable, "-c", program], text=True).split() == ["1000", "True"]


def test_close_ends_connections_but_not_a_write(either: Served) -> None:
    either.election.gate.clear()
    idle, writer = either.connect(), either.connect()
    writer.send(PUT)
    until("the write arrives", lambda: either.election.arrived)
    either.call(either.server.close)
    assert idle.is_closed_by_peer()
    either.election.gate.set()
    until("the write is not cancelled", lambda: either.election.accepted)


@pytest.mark.slow
def test_l19_plain_server_loads_nothing_of_the_pass_through() -> None:
    program = "import sys, leaderlease.endpoint.http.server; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert not {"leaderlease.endpoint.http.pass_through", "leaderlease.endpoint.http.relay"} & set(loaded)
