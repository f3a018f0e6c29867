"""The request, response and error types used by HTTP handlers."""

from collections.abc import Awaitable, Callable, Generator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec

QUOTED_CHARS_MAX: Final = 80
"""Maximum number of characters from a request that are quoted in an error message."""


@dataclass(slots=True)
class Request:
    """A fully received HTTP request."""

    method: str
    path: str
    query: dict[str, str]
    headers: Mapping[str, str]
    body: bytes


@dataclass(slots=True)
class Response:
    """An HTTP response. The content type defaults to JSON.

    A response to a HEAD request includes Content-Length only if the corresponding GET response would.
    """

    status: int
    body: bytes
    content_type: bytes = b"application/json"
    headers: list[tuple[bytes, bytes]] = field(default_factory=list)
    has_length: bool = True


@dataclass(slots=True)
class Stream:
    """A streaming response. ``start`` receives a write function, and ``stop`` is called when the stream ends."""

    start: Callable[[Callable[[bytes], None]], None]
    stop: Callable[[], None]


@dataclass(slots=True)
class WhileConnected:
    """A response that may take long, and is cancelled if the client disconnects.

    Meanwhile its connection does not count toward the server's limit, so the handler must limit these responses.
    """

    response: Awaitable[Response]

    def __await__(self) -> Generator[Any, None, Response]:
        return self.response.__await__()


Answer = Response | Stream
Handler = Callable[[Request], Answer | Awaitable[Answer]]


class HttpError(Exception):
    """An error that the server returns to the client, with a status and a reason."""

    def __init__(self, status: int, text: str, headers: list[tuple[bytes, bytes]] | None = None) -> None:
        super().__init__(text)
        self.status = status
        self.headers = headers or []

    def response(self) -> Response:
        """Convert this error to an HTTP response."""
        response = error_response(self.status, str(self))
        response.headers += self.headers
        return response


def text_response(status: int, text: str) -> Response:
    """Return a plain-text HTTP response."""
    return Response(status, text.encode(), content_type=b"text/plain; charset=utf-8")


def json_response(status: int, content: Any) -> Response:
    """Return a response with ``content`` encoded as JSON."""
    return Response(status, msgspec.json.encode(content) + b"\n")


def error_response(status: int, text: str, *, details: Mapping[str, object] | None = None) -> Response:
    """Return a JSON error response with the body ``{"error": text, "status": status}``, and the keys of ``details``."""
    return json_response(status, {**(details or {}), "error": text, "status": status})
