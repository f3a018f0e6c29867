"""An API server that is away, hangs or is busy, and the Lease meanwhile (L16, L17, L18)."""

import asyncio
import contextlib
import socket
import threading
import time
from collections import Counter
from pathlib import Path
from typing import Any

import pytest
import trustme

from leaderlease.endpoint.http import limits, relay, upstream
from leaderlease.endpoint.http.channel import Channel
from leaderlease.endpoint.http.pass_through import PassThrough
from leaderlease.endpoint.http.turns import Turns
from support import messages as said
from support.pass_through import (
    CHUNKED,
    CLAIM,
    LEASE,
    OK,
    ScriptedApiServer,
    Served,
    Wire,
    chunk,
    logged,
    point_at,
    request,
)
from support.waiting import until, until_async

PODS = request("GET", "/api/v1/pods")
PUT = request("PUT", LEASE, body=CLAIM)


def pass_one(client: Wire, api: ScriptedApiServer) -> Wire:
    """Pass a request over a new upstream connection, and return that."""
    client.send(PODS)
    server = api.accept()
    server.head()
    server.send(OK)
    assert client.message().body == b"ok"
    return server


@pytest.mark.parametrize(("named", "host"), [("localhost", "127.0.0.1"), ("::1", "::1"), ("[::1]", "::1")])
def test_upstream_can_be_a_name_or_an_ipv6_address(
    stack: contextlib.ExitStack, tmp_path: Path, state_dir: Path, monkeypatch: pytest.MonkeyPatch, named: str, host: str
) -> None:
    api = ScriptedApiServer(stack, host)
    point_at(api, tmp_path, monkeypatch, named)
    Served(stack, PassThrough(tmp_path / "shared", state_dir, host), host).connect().send(PODS)
    assert api.accept().head().headers["host"] == f"{'[::1]' if ':' in host else named}:{api.port}"


@pytest.mark.parametrize("fault", ["another CA", "another name"])
def test_l16_unverified_upstream_gets_no_request(
    served: Served, api: ScriptedApiServer, fault: str, caplog: pytest.LogCaptureFixture
) -> None:
    api.certify(*((trustme.CA(), "127.0.0.1") if fault == "another CA" else (api.authority, "127.0.0.2")))
    client = served.connect()
    client.send(PODS)
    with pytest.raises(OSError, match=r"alert|reset"):
        api.accept()
    assert client.is_closed_by_peer()
    assert "certificate" in caplog.text


@pytest.mark.usefixtures("api")
def test_l18_refused_connection_closes_the_clients_with_one_warning(
    stack: contextlib.ExitStack,
    tmp_path: Path,
    state_dir: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    # The port stays bound, so that no other process can listen there.
    closed = stack.enter_context(socket.socket())
    closed.bind(("127.0.0.1", 0))
    port = closed.getsockname()[1]
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(port))
    served = Served(stack, PassThrough(tmp_path / "shared", state_dir, "127.0.0.1"))
    leader = served.connect()
    for data in (PODS, request("POST", "/api/v1/pods", body=b"{}")):
        client = served.connect()
        client.send(data)
        assert client.is_closed_by_peer()
        assert leader.ask(PUT).status == 200
    [warning] = logged(caplog.records)
    assert f"127.0.0.1:{port}" in warning
    assert served.upstream_connections() == 0


def test_upstream_that_fails_and_works_in_turns_does_not_flood_the_log(
    served: Served, api: ScriptedApiServer, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(upstream, "WARNING_PAUSE_S", 3_600)
    for _ in range(2):
        client = served.connect()
        client.send(PODS)
        api.listener.accept()[0].close()
        assert client.is_closed_by_peer()
        pass_one(served.connect(), api)
    assert len(logged(caplog.records)) == 1


@pytest.mark.parametrize("has_handshake", [False, True])
def test_upstream_that_closes_without_a_notice_is_not_reported_as_a_tls_failure(
    served: Served, api: ScriptedApiServer, has_handshake: bool, caplog: pytest.LogCaptureFixture
) -> None:
    client = served.connect()
    client.send(PODS)
    with contextlib.closing(api.accept() if has_handshake else Wire(api.listener.accept()[0])) as server:
        server.end_output()
        assert client.is_closed_by_peer()
    assert said.UPSTREAM_CLOSED in caplog.text


def test_l17_request_waits_through_a_hung_handshake_for_a_new_connection(
    served: Served, api: ScriptedApiServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    client, start_tls = served.connect(), Channel.start_tls
    assert client.ask(PUT).status == 200

    async def hang_once(*unused: Any, **options: Any) -> None:
        monkeypatch.setattr(Channel, "start_tls", start_tls)
        monkeypatch.setattr(upstream, "HANDSHAKE_MAX_S", 3_600)
        await asyncio.Event().wait()

    monkeypatch.setattr(Channel, "start_tls", hang_once)
    monkeypatch.setattr(upstream, "HANDSHAKE_MAX_S", 0.05)
    client.send(PODS)
    with contextlib.closing(Wire(api.listener.accept()[0])) as hung:
        assert hung.is_closed_by_peer()
    server = api.accept()
    server.head()
    server.send(OK)
    assert client.message().body == b"ok"


def test_l17_request_is_dropped_if_its_client_gives_up_during_the_handshake(
    served: Served, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(relay, "END_POLL_S", 0.01)
    client = served.connect()
    client.send(request("DELETE", "/api/v1/pods"))
    until("the endpoint connects", served.upstream_connections)
    client.close()
    until("the endpoint gives up too", lambda: not served.upstream_connections())


def test_l18_unanswered_clients_cannot_all_reconnect_at_once(served: Served, api: ScriptedApiServer) -> None:
    clients = [served.connect() for _ in range(10)]
    for client in clients:
        client.send(PODS)
    servers = [api.accept() for _ in clients]
    began_s = time.monotonic()
    for server in servers:
        server.close()
    assert all(client.is_closed_by_peer() for client in clients)
    assert time.monotonic() - began_s > (len(clients) - 1) * relay.FAILURE_PAUSE_S


def test_l8_elector_whose_connection_the_endpoint_closed_counts_as_running_until_it_returns(
    served: Served, api: ScriptedApiServer
) -> None:
    client = served.connect()
    assert client.ask(PUT).status == 200
    client.send(PODS)
    api.accept().close()
    assert client.is_closed_by_peer()
    assert served.call(served.server.has_clients)

    client = served.connect()
    assert client.ask(PUT).status == 200
    client.send(PODS)
    server = api.accept()
    client.close()
    server.read()
    server.close()
    until("the request has ended", lambda: not served.upstream_connections())
    assert not served.call(served.server.has_clients)


def test_l18_hung_name_lookup_closes_the_connection_and_does_not_hold_up_the_lease(
    stack: contextlib.ExitStack,
    api: ScriptedApiServer,
    tmp_path: Path,
    state_dir: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    lookups, may_end, real = [], threading.Event(), socket.getaddrinfo

    def look_up(host: str, *arguments: Any, **options: Any) -> Any:
        if host != "api.invalid" or options.get("flags"):
            return real(host, *arguments, **options)
        lookups.append(host)
        may_end.wait()
        raise socket.gaierror(socket.EAI_AGAIN, "no answer")

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    monkeypatch.setattr(upstream, "CONNECT_MAX_S", 0.2)
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "api.invalid")
    served = Served(stack, PassThrough(tmp_path / "shared", state_dir, "127.0.0.1"))
    stack.callback(may_end.set)
    clients = [served.connect() for _ in range(3)]
    for client in clients:
        client.send(PODS)
    until("the lookup hangs", lambda: lookups)
    assert served.connect().ask(PUT).status == 200
    assert all(client.is_closed_by_peer() for client in clients)
    assert len(lookups) == 1


@pytest.mark.parametrize("last_words", [b"", b"HTTP/1.1 408 Request Timeout\r\n\r\n"], ids=["silently", "with a 408"])
def test_l17_upstream_that_closes_while_idle_does_not_disturb_a_write_on_that_connection(
    served: Served, api: ScriptedApiServer, last_words: bytes
) -> None:
    client = served.connect()
    server = pass_one(client, api)
    served.election.gate.clear()
    client.send(PUT)
    until("the write arrives", lambda: served.election.arrived)
    server.send(last_words)
    server.close()
    until("the close is noticed", lambda: not served.upstream_connections())
    served.election.gate.set()
    assert (client.message().status, served.call(served.server.has_clients)) == (200, True)
    pass_one(client, api)


def test_l17_session_ticket_does_not_end_a_connection(served: Served, api: ScriptedApiServer) -> None:
    api.context.num_tickets = 2
    client = served.connect()
    server = pass_one(client, api)
    client.send(PODS)
    assert server.head().line == "GET /api/v1/pods HTTP/1.1"


def test_l17_unanswered_request_is_not_retried(served: Served, api: ScriptedApiServer) -> None:
    """The client sees what it would see at the API server, and decides itself."""
    client = served.connect()
    client.send(PODS)
    server = api.accept()
    server.head()
    server.close()
    assert client.is_closed_by_peer()
    client = served.connect()
    server = pass_one(client, api)
    client.send(PODS)
    server.head()
    server.close()
    assert client.is_closed_by_peer()
    assert not api.has_caller()


def test_upstream_that_closes_right_after_the_handshake_closes_the_connection(
    served: Served, api: ScriptedApiServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    client, start_tls = served.connect(), Channel.start_tls
    assert client.ask(PUT).status == 200

    async def until_closed(channel: Channel, *arguments: Any, **options: Any) -> None:
        await start_tls(channel, *arguments, **options)
        await until_async(lambda: not channel.is_connected())

    monkeypatch.setattr(Channel, "start_tls", until_closed)
    client.send(PODS)
    server = api.accept()
    server.send_notice()
    server.end_output()
    assert client.is_closed_by_peer()


def test_l18_upstream_connection_has_keepalive_and_a_user_timeout(
    served: Served, api: ScriptedApiServer, opened: list[Channel]
) -> None:
    """``faults/test_endpoint_dead_link.py`` waits for their effect."""
    pass_one(served.connect(), api)
    connection = opened[0].socket
    assert connection.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
    idle_s, timeout_ms = (
        connection.getsockopt(socket.IPPROTO_TCP, name) for name in (socket.TCP_KEEPIDLE, socket.TCP_USER_TIMEOUT)
    )
    assert 0 < idle_s < timeout_ms / 1_000 < 45


@pytest.mark.slow
@pytest.mark.parametrize("most", [3, pytest.param(limits.UPSTREAM_MAX, marks=pytest.mark.slow)])
def test_l18_beyond_the_limit_only_passed_requests_get_503(
    stack: contextlib.ExitStack,
    api: ScriptedApiServer,
    passing: PassThrough,
    monkeypatch: pytest.MonkeyPatch,
    most: int,
) -> None:
    monkeypatch.setattr(limits, "UPSTREAM_MAX", most)
    # This process has both ends of each connection.
    monkeypatch.setattr(limits, "RESERVED", limits.RESERVED + 2 * most)
    served = Served(stack, passing)
    idle = served.connect()
    unused = pass_one(idle, api)
    watches = []
    for _ in range(most):
        client = served.connect()
        client.send(PODS)
        watches.append((client, api.accept()))
    assert unused.is_closed_by_peer()
    refused = idle.ask(PODS)
    assert (refused.status, refused.json["reason"]) == (503, "ServiceUnavailable")
    assert (idle.ask(PUT).status, served.connect().ask(PUT).status) == (200, 200)
    client, server = watches[0]
    server.head()
    server.send(OK)
    assert (client.message().status, client.ask(PUT).status) == (200, 200)
    pass_one(idle, api)
    assert served.upstream_connections() == most


@pytest.mark.slow
def test_l18_busy_watches_share_a_few_reads_in_each_iteration_of_the_loop(
    served: Served, api: ScriptedApiServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    watches = []
    for _ in range(5 * upstream.TURNS_PER_ITERATION):
        client = served.connect()
        client.send(PODS)
        server = api.accept()
        server.head()
        server.send(CHUNKED)
        client.head()
        watches.append((client, server))
    writes: Counter[int] = Counter()
    iteration, write = 0, Channel.write

    async def counting(channel: Channel, data: bytes) -> None:
        writes[iteration] += 1
        await write(channel, data)

    async def burst() -> None:
        nonlocal iteration
        for _, server in watches:
            server.send(chunk(b"event"))
        while writes.total() < len(watches):
            iteration += 1
            await asyncio.sleep(0)

    monkeypatch.setattr(Channel, "write", counting)
    served.run(burst())
    assert max(writes.values()) <= 2 * upstream.TURNS_PER_ITERATION
    assert {client.chunk() for client, _ in watches} == {b"event"}


async def test_turns_are_given_in_order_and_a_cancelled_one_is_not_lost() -> None:
    turns, order = Turns(2), []

    async def work(number: int) -> None:
        for _ in range(2):
            await turns.take()
            order.append(number)

    tasks = [asyncio.create_task(work(number)) for number in range(5)]
    await asyncio.sleep(0)
    tasks[3].cancel()
    await asyncio.wait(tasks)
    assert order == [0, 0, 1, 2, 4, 1, 2, 4]


def test_l18_passed_requests_give_way_to_a_write_but_do_not_stop(
    served: Served, passing: PassThrough, api: ScriptedApiServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    leader, other = served.connect(), served.connect()
    served.election.gate.clear()
    leader.send(PUT)
    until("the write arrives", lambda: served.election.arrived)
    pass_one(other, api)
    monkeypatch.setattr("leaderlease.endpoint.http.turns.SLOWED_PAUSE_S", 3_600)
    count = 5 * upstream.TURNS_PER_ITERATION

    async def ask_for_turns() -> list[asyncio.Task[None]]:
        tasks = [asyncio.create_task(passing.upstream.turns.take()) for _ in range(count)]
        for _ in range(count):
            await asyncio.sleep(0)
        return tasks

    tasks = served.run(ask_for_turns())
    assert sum(task.done() for task in tasks) < count
    served.election.gate.set()
    assert leader.message().status == 200
    until("all have had their turn", lambda: all(task.done() for task in tasks))
