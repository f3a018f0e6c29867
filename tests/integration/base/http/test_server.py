"""The HTTP server: one client's requests must not block other clients or the rest of the process."""

import asyncio
import itertools
import logging
import socket
import struct
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, cast

import pytest
import uvloop

from leaderlease.base.http import server as http
from leaderlease.base.http.messages import Answer, Request, Response
from leaderlease.base.http.server import Server

GET = b"GET /%d HTTP/1.1\r\nHost: a\r\n\r\n"
HANG_S = 30.0
Connect = Callable[[], Awaitable[tuple[asyncio.StreamReader, asyncio.StreamWriter]]]
Story = Callable[[Connect], Coroutine[Any, Any, None]]


@pytest.fixture(params=[asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
def serve(request: pytest.FixtureRequest) -> Callable[[Callable[[Request], Answer], Story], None]:
    """Run a client scenario against a server, on asyncio (as in the sidecar) and on uvloop (as in the nodes)."""

    async def told(handler: Callable[[Request], Answer], story: Story) -> None:
        server = Server(handler)
        port = await server.listen("127.0.0.1", 0)
        try:
            async with asyncio.timeout(HANG_S):
                await story(lambda: asyncio.open_connection("127.0.0.1", port))
        finally:
            server.close()

    def run(handler: Callable[[Request], Answer], story: Story) -> None:
        with asyncio.Runner(loop_factory=request.param) as runner:
            runner.run(told(handler, story))

    return run


async def body(reader: asyncio.StreamReader) -> bytes:
    """Read one response and return its body."""
    head = await reader.readuntil(b"\r\n\r\n")
    length = next(line for line in head.lower().split(b"\r\n") if line.startswith(b"content-length:"))
    return await reader.readexactly(int(length.partition(b":")[2]))


def test_server_handles_at_most_one_request_per_event_loop_iteration(serve: Callable[..., None]) -> None:
    """Other callbacks must be able to run between requests, even when several connections pipeline many of them."""
    turns: list[int] = []
    turn = itertools.count()
    now = next(turn)

    def answer(request: Request) -> Answer:
        turns.append(now)
        return Response(200, request.path.encode())

    async def story(connect: Connect) -> None:
        def tick() -> None:
            nonlocal now
            now = next(turn)
            loop.call_soon(tick)

        loop = asyncio.get_running_loop()
        loop.call_soon(tick)
        clients = [await connect() for _ in range(4)]
        for _, writer in clients:
            writer.write(b"".join(GET % number for number in range(100)))
        for reader, writer in clients:
            assert [await body(reader) for _ in range(100)] == [b"/%d" % number for number in range(100)]
            writer.close()

    serve(answer, story)
    assert len(turns) == len(set(turns)) == 400


@pytest.mark.slow
def test_server_pauses_responses_while_client_is_not_reading(serve: Callable[..., None]) -> None:
    """Responses do not accumulate in the server. The client receives all of them once it resumes reading."""
    handled: list[str] = []

    def answer(request: Request) -> Answer:
        handled.append(request.path)
        return Response(200, b"x" * (1 << 20 if request.path != "/0" else 1))

    async def story(connect: Connect) -> None:
        reader, writer = await connect()
        # The cast is needed because uvloop's transports do not subclass asyncio's.
        transport = cast(asyncio.ReadTransport, writer.transport)
        transport.pause_reading()
        writer.write(b"".join(GET % number for number in range(1, 101)))
        other, asking = await connect()
        for _ in range(200):
            asking.write(GET % 0)
            assert await body(other) == b"x"
        assert len(handled) - 200 < 50
        transport.resume_reading()
        assert [len(await body(reader)) for _ in range(100)] == [1 << 20] * 100
        writer.close()
        asking.close()

    serve(answer, story)


def test_pending_requests_are_dropped_after_client_disconnects(
    serve: Callable[..., None], caplog: pytest.LogCaptureFixture
) -> None:
    handled: list[str] = []
    began = asyncio.Event()

    def answer(request: Request) -> Answer:
        handled.append(request.path)
        began.set()
        return Response(200, b"x" * 1000)

    async def story(connect: Connect) -> None:
        _, writer = await connect()
        sock = writer.get_extra_info("socket")
        # Close with a reset, like a client that is killed with an unread response.
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        writer.write(b"".join(GET % number for number in range(1, 301)))
        await began.wait()
        writer.transport.abort()
        other, asking = await connect()
        for _ in range(400):
            asking.write(GET % 0)
            await body(other)
        asking.close()

    with caplog.at_level(logging.WARNING):
        serve(answer, story)
    assert len([path for path in handled if path != "/0"]) < 300
    assert not caplog.records


def test_client_receives_all_responses_after_half_close(serve: Callable[..., None]) -> None:
    """Tools such as `nc` close their sending side first. The server closes the connection after the last response."""

    async def story(connect: Connect) -> None:
        reader, writer = await connect()
        writer.write(b"".join(GET % number for number in range(50)))
        writer.write_eof()
        assert [await body(reader) for _ in range(50)] == [b"/%d" % number for number in range(50)]
        assert await reader.read() == b""
        writer.close()

    serve(lambda request: Response(200, request.path.encode()), story)


@pytest.mark.parametrize(("spare", "status"), [(0, b"200"), (1, b"431")])
def test_header_size_limit_applies_even_if_the_request_arrives_in_pieces(
    serve: Callable[..., None], spare: int, status: bytes
) -> None:
    head = b"GET / HTTP/1.1\r\nHost: a\r\nX: %s\r\n\r\n"
    request = head % (b"x" * (http.HEADER_BYTES_MAX + spare - len(head % b"")))

    async def story(connect: Connect) -> None:
        for cut in (len(request), 5000):
            reader, writer = await connect()
            writer.write(request[:cut])
            await writer.drain()
            writer.write(request[cut:])
            assert (await reader.readline()).split()[1] == status
            writer.close()

    serve(lambda request: Response(200, b""), story)


def test_client_receives_413_even_if_it_keeps_sending_oversized_body(serve: Callable[..., None]) -> None:
    """Unread request data must not cause the response to be lost when the connection closes."""

    async def story(connect: Connect) -> None:
        reader, writer = await connect()
        writer.write(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1000000\r\n\r\n" + b"x" * 1_000_000)
        await writer.drain()
        assert (await reader.readline()).split()[1] == b"413"
        writer.close()

    serve(lambda request: Response(200, b""), story)


@pytest.mark.slow
async def test_connection_is_closed_if_client_never_reads_response(monkeypatch: pytest.MonkeyPatch) -> None:
    """If such connections stayed open, clients that never read could exhaust the connection limit."""
    monkeypatch.setattr(http, "SWEEP_S", 0.01)
    monkeypatch.setattr(http, "IDLE_TIMEOUT_S", 0.05)
    server = Server(lambda request: Response(200, b"x" * (64 << 20)))
    port = await server.listen("127.0.0.1", 0)
    for connection in (b"keep-alive", b"close"):
        _, writer = await asyncio.open_connection("127.0.0.1", port, limit=1)
        writer.write(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: %s\r\n\r\n" % connection)
        async with asyncio.timeout(HANG_S):
            while not server.counts or server.connections:  # noqa: ASYNC110 (a connection sets no event)
                await asyncio.sleep(0.01)
        writer.close()
        server.counts.clear()
    server.close()


def _exchange(serve: Callable[..., None], request: bytes) -> bytes:
    """Send one request, and return the server's complete raw response."""
    answers: list[bytes] = []

    async def story(connect: Connect) -> None:
        reader, writer = await connect()
        writer.write(request)
        writer.write_eof()
        answers.append(await reader.read())
        writer.close()

    serve(lambda request: Response(200, request.path.encode()), story)
    return answers[0]


@pytest.mark.parametrize("size", [9_000, 20_000, 60_000])
def test_request_with_large_cookies_is_answered(serve: Callable[..., None], size: int) -> None:
    """Browsers and authenticating proxies add headers that the client does not control."""
    request = b"GET / HTTP/1.1\r\nHost: a\r\nCookie: %s\r\n\r\n" % (b"x" * size)
    assert _exchange(serve, request).startswith(b"HTTP/1.1 200 ")


def test_request_with_too_many_header_lines_is_rejected(serve: Callable[..., None]) -> None:
    """Parsing 15,000 headers would block the event loop and delay lease renewals."""
    request = b"GET / HTTP/1.1\r\nHost: a\r\n%s\r\n" % (b"a:\r\n" * 15_000)
    assert _exchange(serve, request).startswith(b"HTTP/1.1 431 ")


@pytest.mark.parametrize(
    "sent",
    [
        b"GET /?token=hunter2&a=1&a=2 HTTP/1.1\r\nHost: a\r\n\r\n",
        b"GET /?token=hunter2%s HTTP/1.1\r\nHost: a\r\n\r\n" % (b"&a" * 20),
        b"GET /?token=hunter2 and more HTTP/1.1\r\nHost: a\r\n\r\n",
        b"GET https://me:hunter2@a/ HTTP/1.1\r\nHost: a\r\n\r\n",
        b"GET / HTTP/1.1\r\nHost: a\r\nAuthorization : Bearer hunter2\r\n\r\n",
        b"GET / HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer a\nhunter2\r\n\r\n",
        b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\ntoken=hunter2\r\n",
    ],
    ids=["repeated", "many fields", "request line", "absolute", "header name", "wrapped token", "chunk"],
)
def test_response_to_malformed_request_does_not_echo_secrets(serve: Callable[..., None], sent: bytes) -> None:
    answer = _exchange(serve, sent)
    assert answer.startswith(b"HTTP/1.1 ")
    assert b"hunter2" not in answer


def test_server_closes_a_stream_instead_of_blocking_when_the_client_does_not_read(serve: Callable[..., None]) -> None:
    writers: list[Callable[[bytes], None]] = []

    async def story(connect: Connect) -> None:
        reader, writer = await connect()
        writer.write(GET % 0)
        await reader.readuntil(b"\r\n\r\n")
        # The reader shares this event loop, so it reads nothing meanwhile.
        for _ in range(1_000):
            for write in writers:
                write(b"x" * http.STREAM_BUFFER_BYTES_MAX)
        assert writers == []
        writer.close()

    serve(lambda _: http.Stream(writers.append, writers.clear), story)
