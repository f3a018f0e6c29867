"""Tests the HTTP server with slow clients, idle streams and failing handlers."""

import asyncio
from collections.abc import Callable
from contextlib import ExitStack

import pytest

from leaderlease.base.http import server as http
from leaderlease.base.http.messages import Response
from leaderlease.base.http.server import Server
from support.waiting import until_async


async def _ends(writer: asyncio.StreamWriter, reader: asyncio.StreamReader) -> bytes:
    try:
        return await asyncio.wait_for(reader.read(), 10)
    finally:
        writer.close()


async def _connect(stack: ExitStack, port: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    stack.callback(writer.close)
    return reader, writer


async def _ask(stack: ExitStack, port: int, header: bytes = b"") -> bytes:
    """Return the head of the response on a new connection, which stays open."""
    reader, writer = await _connect(stack, port)
    writer.write(b"GET / HTTP/1.1\r\nHost: a\r\nCookie: %b\r\n\r\n" % header)
    return await reader.readuntil(b"\r\n\r\n")


async def test_pool_of_idle_connections_never_fills_the_server() -> None:
    server = Server(lambda request: Response(200, b"{}"))
    port = await server.listen("127.0.0.1", 0)
    with ExitStack() as stack:
        stack.callback(server.close)
        heads = [await _ask(stack, port) for _ in range(2 * http.CONNECTIONS_MAX)]
    assert all(head.startswith(b"HTTP/1.1 200") for head in heads)
    assert sum(b"connection: close" not in head.lower() for head in heads) == http.CROWDED_CONNECTIONS


async def test_spare_connections_serve_small_requests_and_each_limit_is_logged_once(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(http, "REQUEST_TIMEOUT_S", 600)
    server = Server(lambda request: Response(200, b"{}"), http.CONNECTIONS_MAX + 3)
    port = await server.listen("127.0.0.1", 0)
    large = b"x" * http.SPARE_REQUEST_BYTES_MAX
    with ExitStack() as stack:
        stack.callback(server.close)
        assert b" 200 " in await _ask(stack, port, large)
        for _ in range(http.CONNECTIONS_MAX - 1):
            await _connect(stack, port)
        assert b" 200 " in await _ask(stack, port)
        for _ in range(3):
            assert b" 503 " in await _ask(stack, port, large)
        for _ in range(3):
            reader, _ = await _connect(stack, port)
            assert b" 503 " in await reader.read()
    too_large, too_many = caplog.messages
    assert str(http.SPARE_REQUEST_BYTES_MAX) in too_large
    assert str(server.connections_max) in too_many


async def test_incomplete_request_gets_408_and_idle_connection_is_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http, "SWEEP_S", 0.01)
    monkeypatch.setattr(http, "REQUEST_TIMEOUT_S", 0.05)
    server = Server(lambda request: Response(200, b"{}"))
    port = await server.listen("127.0.0.1", 0)
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(b"GET / HTTP/1.1\r\nHost:")
    assert b"408 Request Timeout" in await _ends(writer, reader)
    await until_async(lambda: server._sweeper is None)  # The next connection must start the timer again.
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    assert await _ends(writer, reader) == b""
    server.close()


async def test_handler_exception_returns_500_and_keeps_connection_open(caplog: pytest.LogCaptureFixture) -> None:
    async def broken(request: http.Request) -> Response:
        raise KeyError("bug")

    server = Server(lambda request: broken(request) if request.path == "/bug" else Response(200, b"fine"))
    port = await server.listen("127.0.0.1", 0)
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(b"GET /bug HTTP/1.1\r\nHost: a\r\n\r\nGET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
    answer = await _ends(writer, reader)
    assert b"HTTP/1.1 500" in answer
    assert answer.endswith(b"fine")
    assert "KeyError" in caplog.text
    server.close()


async def test_stream_is_closed_when_client_stops_reading(monkeypatch: pytest.MonkeyPatch) -> None:
    """If the stream stayed open, its send buffer would grow without limit."""
    left = asyncio.Event()
    writes: list[Callable[[bytes], None]] = []
    server = Server(lambda request: http.Stream(writes.append, left.set))
    port = await server.listen("127.0.0.1", 0)
    _, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
    async with asyncio.timeout(20):
        while not left.is_set():
            for write in writes:
                write(b"x" * 10_000)
            await asyncio.sleep(0)
    assert server.streams == 0
    writer.close()
    server.close()


async def test_idle_stream_sends_keepalive_comments(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http, "SWEEP_S", 0.01)
    monkeypatch.setattr(http, "STREAM_COMMENT_S", 0.01)
    server = Server(lambda request: http.Stream(lambda write: write(b"data: x\n\n"), lambda: None))
    port = await server.listen("127.0.0.1", 0)
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
    await asyncio.wait_for(reader.readuntil(b": still here\n\n"), 10)
    writer.close()
    server.close()
