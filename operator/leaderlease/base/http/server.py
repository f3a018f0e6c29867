"""An HTTP/1.1 server built on asyncio and h11 that limits every resource a client can consume.

- An invalid request receives one error response, and its connection is closed. Other connections are unaffected.
- A request that needs the quorum runs as a task. A connection runs at most one task at a time, and stops reading until
  that task finishes. For a ``WhileConnected`` response, it reads on, to notice a client that disconnects.
- A streaming response continues until the client disconnects or reads too slowly.
- At most one request is handled per event loop iteration, so that requests cannot starve other work.
- A crowded server closes each connection with its response, so pools of idle connections never fill it. Closing an
  idle connection instead could fail a request that is already on its way.
- The next request on a connection is not handled until the client has read the previous response.
- Error messages never quote a header line or a whole query string, because these can contain tokens.

With aiohttp instead, a running sidecar needs 42.6 MiB, not 30.0, which is above its memory request, and twice the CPU
time to start.
"""

import asyncio
import logging
import re
import socket
from collections import deque
from collections.abc import Awaitable
from http import HTTPStatus
from typing import Any, Final, cast
from urllib.parse import parse_qsl, unquote

import h11

from leaderlease.base.http.messages import (
    QUOTED_CHARS_MAX,
    Answer,
    Handler,
    HttpError,
    Request,
    Response,
    Stream,
    WhileConnected,
    error_response,
)
from leaderlease.base.http.overload import Overloads
from leaderlease.base.net.listening import bind_address, set_backlog

HEADER_BYTES_MAX: Final = 64 << 10
"""Maximum size of the request line and headers, with room for the cookies and tokens that browsers and proxies add."""
HEADER_LINES_MAX: Final = 3_000
"""Maximum number of lines in an incomplete header block. This limits the time spent on parsing."""
READ_BYTES_MAX: Final = 16 << 10
"""Maximum size of one read from a connection."""
BODY_BYTES_MAX: Final = 4 << 10
CONNECTIONS_MAX: Final = 128
"""The usual maximum number of open connections. Further ones get a 503 response and are closed."""
CROWDED_CONNECTIONS: Final = CONNECTIONS_MAX // 2
"""Above this number, every response closes its connection."""
SPARE_REQUEST_BYTES_MAX: Final = 8 << 10
"""Maximum size of a request while a server has more than ``CONNECTIONS_MAX`` connections. It bounds their memory."""
STREAMS_MAX: Final = 32
"""Maximum number of open streams. They also count toward ``CONNECTIONS_MAX``."""
STREAM_BUFFER_BYTES_MAX: Final = 64 << 10
"""Maximum number of bytes buffered for a streaming response before the server closes the connection."""
REQUEST_TIMEOUT_S: Final = 5.0
"""A request must be complete within this time of its first byte."""
IDLE_TIMEOUT_S: Final = 75.0
"""Timeout for an idle connection, and for a response that the client does not read."""
SWEEP_S: Final = 1.0
STREAM_COMMENT_S: Final = 15.0
"""Interval between keepalive comments on an idle event stream.

The comments prevent proxies from closing the stream, and let the server detect disconnected clients.
"""
QUERY_FIELDS_MAX: Final = 16
RESPONSE_START: Final = b"HTTP/1.1 "
BUG: Final = "internal error; see the log of this server"

_QUOTED_BYTES: Final = re.compile(r""":? (bytearray\(|b['"]).*""", re.DOTALL)
"""Matches the part of an h11 error message that quotes the request."""

log = logging.getLogger("leaderlease.wire.http")  # users filter logs by this name


class Server:
    """An HTTP server that passes every request to a single handler.

    Args:
        connections_max: The limit of ``load``.

    Attributes:
        counts: The number of responses sent, by status code.
        streams: The number of open streaming responses.
        waiting: The connections that wait for a ``WhileConnected`` response.
    """

    def __init__(self, handler: Handler, connections_max: int = CONNECTIONS_MAX) -> None:
        self.handler = handler
        self.connections_max = connections_max
        self.overloads = Overloads()
        self.counts: dict[int, int] = {}
        self.streams = 0
        self.connections: set[_Connection] = set()
        self.waiting: set[_Connection] = set()
        self.buffer = bytearray(READ_BYTES_MAX)
        self._ready: deque[_Connection] = deque()
        self._servers: list[asyncio.Server] = []
        self._sweeper: asyncio.TimerHandle | None = None

    @property
    def load(self) -> int:
        """The number of connections that count toward the limit."""
        return len(self.connections) - len(self.waiting)

    async def listen(self, host: str, port: int) -> int:
        """Start listening, and return the port. An empty host or ``::`` means all addresses.

        Raises:
            OSError: The address cannot be used.
        """
        loop = asyncio.get_running_loop()
        # In one iteration, asyncio accepts up to `backlog` connections, but only one request is handled. A burst
        # should wait in the kernel, where it takes no place from others.
        server = await loop.create_server(lambda: _Connection(self, loop), *bind_address(host, port), backlog=1)
        set_backlog(server, socket.SOMAXCONN)
        self._servers.append(server)
        bound: int = server.sockets[0].getsockname()[1]
        return bound

    async def finish_answers(self, timeout_s: float) -> None:
        """Wait until the requests that are in progress have been answered."""
        if tasks := [connection.task for connection in self.connections if connection.task is not None]:
            await asyncio.wait(tasks, timeout=timeout_s)

    def close(self) -> None:
        """Stop listening and close all connections."""
        for server in self._servers:
            server.close()
        if self._sweeper is not None:
            self._sweeper.cancel()
        for connection in list(self.connections):
            connection.close()

    def admit(self, connection: _Connection) -> None:
        """Register a connection. Timeouts are checked only while there is one, so an unused server never wakes."""
        self.connections.add(connection)
        if self._sweeper is None:
            self._sweeper = asyncio.get_running_loop().call_later(SWEEP_S, self._sweep)

    def take_turn(self, connection: _Connection) -> None:
        """Queue a connection for processing. One connection is processed per event loop iteration."""
        self._ready.append(connection)
        if len(self._ready) == 1:
            asyncio.get_running_loop().call_soon(self._turn)

    def _turn(self) -> None:
        try:
            self._ready[0].advance()
        finally:
            self._ready.popleft()
            if self._ready:
                asyncio.get_running_loop().call_soon(self._turn)

    def _sweep(self) -> None:
        loop = asyncio.get_running_loop()
        self._sweeper = loop.call_later(SWEEP_S, self._sweep) if self.connections else None
        now = loop.time()
        for connection in list(self.connections):
            connection.sweep(now)


class _Connection(asyncio.BufferedProtocol):
    """One client's HTTP connection."""

    def __init__(self, server: Server, loop: asyncio.AbstractEventLoop) -> None:
        self._server = server
        self._loop = loop
        self._http = h11.Connection(h11.SERVER, max_incomplete_event_size=HEADER_BYTES_MAX)
        self._transport: asyncio.Transport | None = None
        self._head: h11.Request | None = None
        self._body = bytearray()
        self._request_bytes = 0
        self.task: asyncio.Task[None] | None = None
        self._stream: Stream | None = None
        self._deadline = loop.time() + REQUEST_TIMEOUT_S
        self._is_idle = True
        self._is_in_turn = False
        self._is_unread = False
        self._is_leaving = False
        self._has_eof = False
        self._sent_ahead = b""

    @property
    def _is_open(self) -> bool:
        return self._transport is not None and not self._transport.is_closing() and not self._is_leaving

    @property
    def _is_free(self) -> bool:
        """Whether the connection is ready to process its next request."""
        return self._is_open and self.task is None and self._stream is None and not self._is_unread

    # --- asyncio ---------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Accept the connection, or reject it with status 503 if the connection limit has been reached."""
        # A cast: uvloop's transports do not inherit from asyncio's.
        self._transport = cast(asyncio.Transport, transport)
        self._transport.set_write_buffer_limits(0)
        if self._server.load >= (limit := self._server.connections_max):
            self._refuse(self._server.overloads.refusal(503, f"too many open connections (limit {limit})"))
            return
        self._server.admit(self)

    def get_buffer(self, sizehint: int) -> bytearray:
        """Return the shared read buffer. Sharing is safe because the data is copied out before the next read."""
        return self._server.buffer

    def buffer_updated(self, nbytes: int) -> None:
        """Process received bytes. Input is ignored during a streaming response or after an error."""
        if self._stream is not None or not self._is_open or self._http.our_state is h11.ERROR:
            return
        self._request_bytes += nbytes
        if self._request_bytes > SPARE_REQUEST_BYTES_MAX and self._server.load > CONNECTIONS_MAX and self._is_free:
            limit = f"with over {CONNECTIONS_MAX} open connections, a request may have {SPARE_REQUEST_BYTES_MAX} bytes"
            self._refuse(self._server.overloads.refusal(503, limit))
            return
        self._http.receive_data(bytes(memoryview(self._server.buffer)[:nbytes]))
        if self._is_in_turn or not self._is_free:
            self._pause()
        else:
            self._take_turn()

    def eof_received(self) -> bool:
        """Keep a half-closed connection open until its pending responses are sent. Streaming connections are closed."""
        if self._stream is not None or not self._is_open:
            return False
        self._has_eof = True
        self._http.receive_data(b"")
        if self._is_free:
            self._take_turn()
        self._cancel_if_gone()
        return True

    def pause_writing(self) -> None:
        """Stop processing requests until the client has read the pending response."""
        self._is_unread = True

    def resume_writing(self) -> None:
        """Resume processing requests now that the client has read the response."""
        self._is_unread = False
        self._go_on()

    def connection_lost(self, exc: Exception | None) -> None:
        """Unregister the connection, and stop its streaming response or running request handler."""
        self._transport = None
        self._server.connections.discard(self)
        self._server.waiting.discard(self)
        self._end_stream()
        if self.task is not None:
            self.task.cancel()

    def sweep(self, now: float) -> None:
        """Close the connection if it has timed out, or send a keepalive comment if its event stream is idle."""
        self._cancel_if_gone()
        if self._transport is None or self.task is not None or self._is_in_turn or now < self._deadline:
            return
        if self._stream is not None:
            self._write(b": still here\n\n")
        elif self._is_unread or not self._is_open:
            # A client that does not read would keep the connection indefinitely.
            self._transport.abort()
        elif self._is_idle:
            self.close()
        else:
            self._refuse(HttpError(408, f"timed out after {REQUEST_TIMEOUT_S:g} s waiting for the complete request"))

    def close(self) -> None:
        """Close the connection once the buffered data is sent."""
        self._end_stream()
        self._deadline = self._loop.time() + IDLE_TIMEOUT_S
        if self._transport is not None:
            self._transport.close()

    # --- one request after the other -------------------------------------------------------------------------

    def _go_on(self) -> None:
        """Proceed to the next request. Input that is already buffered is parsed in a later event loop iteration."""
        if self._is_free:
            if self._has_eof or self._http.trailing_data[0]:
                self._take_turn()
            else:
                self._resume()

    def _take_turn(self) -> None:
        if not self._is_in_turn:
            self._is_in_turn = True
            self._server.take_turn(self)

    def _pause(self) -> None:
        if self._transport is not None and self._transport.is_reading():
            self._transport.pause_reading()

    def _resume(self) -> None:
        if self._transport is not None and not self._has_eof and not self._transport.is_reading():
            self._transport.resume_reading()

    def advance(self) -> None:
        """Parse the buffered input and handle at most one request."""
        self._is_in_turn = False
        try:
            while self._is_free:
                if self._is_idle and self._http.trailing_data[0]:
                    self._is_idle = False
                    self._deadline = self._loop.time() + REQUEST_TIMEOUT_S
                if not self._take_event():
                    break
        except h11.RemoteProtocolError as error:
            if self._has_eof:
                # A client that disconnected in the middle of a request needs no answer.
                self.close()
            else:
                self._refuse(HttpError(error.error_status_hint, describe_malformed(error)))

    def _take_event(self) -> bool:
        """Handle the next h11 event, and return whether parsing should continue in this event loop iteration."""
        size = len(self._http.trailing_data[0])
        event = self._http.next_event()
        if event is h11.NEED_DATA:
            if self._http.trailing_data[0].count(b"\n") > HEADER_LINES_MAX:
                self._refuse(HttpError(431, f"the request has more than {HEADER_LINES_MAX} header lines"))
                return False
            if self._http.they_are_waiting_for_100_continue:
                self._send(h11.InformationalResponse(status_code=100, headers=[]))
            self._resume()
            return False
        if isinstance(event, h11.Request):
            # h11 enforces its size limit only on headers that arrive in pieces.
            if size - len(self._http.trailing_data[0]) > HEADER_BYTES_MAX:
                self._refuse(HttpError(431, f"the request line and headers exceed {HEADER_BYTES_MAX} bytes"))
                return False
            self._head = event
            self._body.clear()
        elif isinstance(event, h11.Data):
            self._body += event.data
            if len(self._body) > BODY_BYTES_MAX:
                self._refuse(HttpError(413, f"the request body exceeds {BODY_BYTES_MAX} bytes"))
                return False
        elif isinstance(event, h11.EndOfMessage):
            self._answer()
            return False
        else:
            # PAUSED: the answer closes the connection; ConnectionClosed: the client has disconnected.
            self.close()
            return False
        return True

    def _answer(self) -> None:
        assert self._head is not None
        if problem := describe_version(self._head):
            self._refuse(HttpError(505, problem))
            return
        answer: Answer | Awaitable[Answer]
        try:
            answer = self._server.handler(_request(self._head, bytes(self._body)))
        except Exception as error:  # noqa: BLE001
            answer = _response_to(error)
        if isinstance(answer, Response | Stream):
            self._respond(answer)
            return
        self.task = self._loop.create_task(self._finish(answer))
        if isinstance(answer, WhileConnected) and not self._http.trailing_data[0]:
            self._resume()
        else:
            self._pause()

    def _cancel_if_gone(self) -> None:
        """Cancel a ``WhileConnected`` response if the client has closed its socket, and not only finished sending.

        Both look alike until the server sends something, which a closed socket answers with a reset. So the bytes
        with which every response begins are sent ahead, one at each sweep: Java finishes sending, can still read a
        byte, and only then closes. If the reset is not immediate, the next sweep finds it.
        """
        if not (self._has_eof and self._is_open and self in self._server.waiting):
            return
        assert self._transport is not None
        assert self.task is not None
        if byte := RESPONSE_START.removeprefix(self._sent_ahead)[:1]:
            self._sent_ahead += byte
            self._transport.write(byte)
        if self._transport.get_extra_info("socket").getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            self.task.cancel()
            self._transport.abort()

    async def _finish(self, answering: Awaitable[Answer]) -> None:
        if isinstance(answering, WhileConnected):
            # Not earlier: a task that is cancelled before it starts would never await the handler.
            self._server.waiting.add(self)
            self._cancel_if_gone()
        try:
            answer = await answering
        except Exception as error:  # noqa: BLE001
            answer = _response_to(error)
        self.task = None
        self._server.waiting.discard(self)
        if self._is_open:
            self._respond(answer)

    def _respond(self, answer: Answer) -> None:
        if isinstance(answer, Stream):
            if self._server.streams < STREAMS_MAX:
                self._open_stream(answer)
                return
            answer = self._server.overloads.refusal(503, f"{STREAMS_MAX} streams are already open").response()
        self._server.counts[answer.status] = self._server.counts.get(answer.status, 0) + 1
        is_head = self._head is not None and self._head.method == b"HEAD"
        headers = [
            (b"content-type", answer.content_type),
            *([(b"content-length", b"%d" % len(answer.body))] if answer.has_length else []),
            (b"cache-control", b"no-store"),
            *([(b"connection", b"close")] if self._server.load > CROWDED_CONNECTIONS else []),
            *answer.headers,
        ]
        reason = reason_phrase(answer.status)
        events: list[Any] = [h11.Response(status_code=answer.status, headers=headers, reason=reason)]
        if not is_head:
            events.append(h11.Data(data=answer.body))
        self._send(*events, h11.EndOfMessage())
        self._is_idle = True
        self._request_bytes = 0
        self._deadline = self._loop.time() + IDLE_TIMEOUT_S
        if self._http.our_state is not h11.DONE or self._http.their_state is not h11.DONE:
            self.close()
            return
        self._http.start_next_cycle()
        self._go_on()

    def _open_stream(self, stream: Stream) -> None:
        headers = [(b"content-type", b"text/event-stream"), (b"cache-control", b"no-store")]
        self._server.counts[200] = self._server.counts.get(200, 0) + 1
        self._send(h11.Response(status_code=200, headers=headers, reason=b"OK"))
        self._stream = stream
        self._server.streams += 1
        self._resume()
        stream.start(self._write)

    def _write(self, data: bytes) -> None:
        if self._stream is None or self._transport is None or not self._is_open:
            return
        self._deadline = self._loop.time() + STREAM_COMMENT_S
        self._send(h11.Data(data=data))
        if self._transport.get_write_buffer_size() > STREAM_BUFFER_BYTES_MAX:
            self._end_stream()
            self._transport.abort()

    def _end_stream(self) -> None:
        stream, self._stream = self._stream, None
        if stream is not None:
            self._server.streams -= 1
            stream.stop()

    def _refuse(self, error: HttpError) -> None:
        """Send an error response and close the connection."""
        if self._transport is None or not self._is_open:
            return
        answer = error.response()
        self._server.counts[error.status] = self._server.counts.get(error.status, 0) + 1
        head = f"HTTP/1.1 {error.status} {HTTPStatus(error.status).phrase}\r\n".encode()
        lines = (b"content-type: application/json", b"content-length: %d" % len(answer.body), b"connection: close")
        self._transport.write(head + b"\r\n".join(lines) + b"\r\n\r\n" + answer.body)
        if self._has_eof or self not in self._server.connections:
            self._transport.close()
            return
        # Read and discard further input. Closing with unread data would make the kernel drop the response.
        self._is_leaving = True
        try:
            self._transport.write_eof()
        except OSError:
            # The client has left without waiting for the response.
            self._transport.abort()
            return
        self._deadline = self._loop.time() + REQUEST_TIMEOUT_S
        self._resume()

    def _send(self, *events: Any) -> None:
        if self._transport is None or not self._is_open:
            return
        parts = [data for event in events if (data := self._http.send(event))]
        self._transport.write(b"".join(parts).removeprefix(self._sent_ahead))
        self._sent_ahead = b""


def _response_to(error: Exception) -> Response:
    if isinstance(error, HttpError):
        return error.response()
    # A bug in a handler must not cause this process to lose its lease.
    log.error("a request failed", exc_info=error)
    return error_response(500, BUG)


def reason_phrase(status: int) -> bytes:
    """Return the text that follows the status code in a response."""
    return HTTPStatus(status).phrase.encode()


def describe_malformed(error: h11.RemoteProtocolError) -> str:
    """Return what is wrong with a request, without quoting it."""
    reason = _QUOTED_BYTES.sub("", str(error))
    return f"not a valid HTTP/1.1 request: {reason}"


def describe_version(head: h11.Request) -> str:
    """Return why the HTTP version of a request is not supported, or an empty string."""
    version = head.http_version.decode()
    return "" if version in ("1.0", "1.1") else f"HTTP/{version} is not supported; use HTTP/1.1"


def parse_head(head: h11.Request) -> tuple[Request, str]:
    """Return a request that still lacks its query and its body, and its target as ``path?query``."""
    target = head.target.decode("ascii")
    if target.lower().startswith(("http://", "https://")):
        # The absolute form, meant for proxies, which every server must accept (RFC 9112, 3.2.2).
        authority, slash, rest = target.partition("://")[2].partition("/")
        target = slash + rest if slash else "/" + "".join(authority.partition("?")[1:])
    headers = {name.decode("ascii").lower(): value.decode("latin-1") for name, value in head.headers.raw_items()}
    path = unquote(target.partition("?")[0], errors="surrogateescape")  # replacing a byte could name another key
    return Request(method=head.method.decode("ascii"), path=path, query={}, headers=headers, body=b""), target


def parse_query(target: str, fields_max: int) -> list[tuple[str, str]]:
    """Return the parameters in a request's target, or raise ``HttpError`` if there are too many."""
    try:
        return parse_qsl(target.partition("?")[2], keep_blank_values=True, max_num_fields=fields_max)
    except ValueError:
        raise HttpError(400, f"the query string must have at most {fields_max} parameters") from None


def _request(head: h11.Request, body: bytes) -> Request:
    request, target = parse_head(head)
    fields = parse_query(target, QUERY_FIELDS_MAX)
    names = [name for name, _ in fields]
    for name in names:
        if names.count(name) > 1:
            raise HttpError(400, f"query parameter {name[:QUOTED_CHARS_MAX]!r} was specified more than once")
    request.query = dict(fields)
    request.body = body
    return request
