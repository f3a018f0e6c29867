"""Tests the HTTP server with slow clients, idle streams and failing handlers."""

import asyncio
from collections.abc import Callable

import pytest

from leaderlease.http import server as http
from leaderlease.http.messages import Response
from leaderlease.http.server import Server


async def _ends(writer: asyncio.StreamWriter, reader: asyncio.StreamReader) -> bytes:
    try:
        return await asyncio.wait_for(reader.read(), 10)
    finally:
        writer.close()


async def test_incomplete_request_gets_408_and_idle_connection_is_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http, "SWEEP_S", 0.01)
    monkeypatch.setattr(http, "REQUEST_TIMEOUT_S", 0.05)
    server = Server(lambda request: Response(200, b"{}"))
    port = await server.listen("127.0.0.1", 0)
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(b"GET / HTTP/1.1\r\nHost:")
    assert b"408 Request Timeout" in await _ends(writer, reader)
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
