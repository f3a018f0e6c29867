"""A proxy between an elector and its endpoint that records requests, and lets a test answer or delay them."""

import contextlib
import json
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Self

from support.sidecars import Reply, ask

_FORWARDED = ("Content-Type", "Accept", "User-Agent")


@dataclass(frozen=True)
class Request:
    """A request of the elector."""

    method: str
    path: str
    headers: dict[str, str]
    body: bytes

    @property
    def json(self) -> Any:
        """The body, parsed as JSON."""
        return json.loads(self.body)


@dataclass(frozen=True)
class Exchange:
    """A request with its reply, and the time of the reply."""

    request: Request
    reply: Reply
    at_s: float


def failure(code: int) -> Reply:
    """Return an error as the API server would send it."""
    status = {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "code": code}
    return Reply(code, {"content-type": "application/json"}, json.dumps(status).encode())


class Tap:
    """Serves plain HTTP on loopback.

    Attributes:
        answer: Gives the reply to each request. A test may replace it, and call :meth:`forward` itself.
        exchanges: Everything that has been answered.
    """

    def __init__(self, endpoint_port: int) -> None:
        self.answer: Callable[[Request], Reply] = self.forward
        self.exchanges: list[Exchange] = []
        self._endpoint_port = endpoint_port
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), self._handler())
        self.port = self._server.server_port

    def __enter__(self) -> Self:
        threading.Thread(target=self._server.serve_forever, name="tap", daemon=True).start()
        return self

    def __exit__(self, *unused: object) -> None:
        self._server.shutdown()
        self._server.server_close()

    def forward(self, request: Request) -> Reply:
        """Return the endpoint's reply."""
        return ask(self._endpoint_port, request.method, request.path, request.body or None, **request.headers)

    def accepted_writes(self) -> list[Exchange]:
        """Return the writes that were answered with 200."""
        return [one for one in self.exchanges if one.request.method != "GET" and one.reply.status == 200]

    def renewals(self) -> list[Exchange]:
        """Return the accepted writes without the release."""
        return [one for one in self.accepted_writes() if one.reply.json["spec"]["holderIdentity"]]

    def _handler(self) -> type[BaseHTTPRequestHandler]:
        tap = self

        class Handler(BaseHTTPRequestHandler):
            def relay(self) -> None:
                headers = {name: self.headers[name] for name in _FORWARDED if name in self.headers}
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                request = Request(self.command, self.path, headers, body)
                self.close_connection = True  # without a reply, the elector would otherwise wait for its timeout
                with contextlib.suppress(ConnectionError):  # either side may have been killed
                    reply = tap.answer(request)
                    tap.exchanges.append(Exchange(request, reply, time.monotonic()))
                    self.send_response_only(reply.status)
                    self.send_header("Content-Type", reply.headers["content-type"])
                    self.send_header("Content-Length", str(len(reply.body)))
                    self.send_header("Connection", "close")
                    self.end_headers()
                    self.wfile.write(reply.body)

            do_GET = do_PUT = do_PATCH = do_POST = relay
            protocol_version = "HTTP/1.1"

        return Handler
