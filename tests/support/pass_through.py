"""The endpoint's server in a thread, between a client and an API server that the test scripts byte by byte."""

import asyncio
import contextlib
import fcntl
import json
import logging
import select
import socket
import ssl
import termios
import threading
from collections.abc import Callable, Coroutine, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
import trustme

from leaderlease.endpoint.api.routes import LeaseApi
from leaderlease.endpoint.http.gate import Gate
from leaderlease.endpoint.http.pass_through import PassThrough
from leaderlease.endpoint.http.server import LeaseServer
from leaderlease.endpoint.messages import ElectionStatus, Record, Write
from support.certificates import write
from support.waiting import PATIENCE_S, until_async

LEASE = "/apis/coordination.k8s.io/v1/namespaces/team/leases/controller"
CLAIM = b'{"metadata": {"name": "controller"}, "spec": {"holderIdentity": "one", "leaseDurationSeconds": 15}}'
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"


def request(method: str, target: str, *lines: str, body: bytes = b"") -> bytes:
    """Return a request with these header lines."""
    length = [f"Content-Length: {len(body)}"] if body else []
    return "\r\n".join([f"{method} {target} HTTP/1.1", "Host: 127.0.0.1:4042", *length, *lines, "", ""]).encode() + body


def chunk(data: bytes) -> bytes:
    """Return one chunk of a body. Without data, it is the end of the body."""
    return b"%x\r\n%b\r\n" % (len(data), data)


def logged(records: list[logging.LogRecord], level: int = logging.WARNING) -> list[str]:
    """Return the endpoint's messages from that level up. What an earlier test has left behind may log too."""
    ours = (record for record in records if record.name.startswith("leaderlease.endpoint") and record.levelno >= level)
    return [logging.Formatter().format(record) for record in ours]


@dataclass
class Message:
    """A request or a response. Header names are in lowercase."""

    line: str
    headers: dict[str, str]
    body: bytes = b""

    @property
    def status(self) -> int:
        return int(self.line.split()[1])

    @property
    def json(self) -> Any:
        return json.loads(self.body)


class Wire:
    """One end of a connection. It does not use h11, so that it shares no fault with the product."""

    def __init__(self, connected: socket.socket) -> None:
        self.socket = connected
        self._input = connected.makefile("rb")

    def send(self, data: bytes) -> None:
        self.socket.sendall(data)

    def read(self, count: int = -1) -> bytes:
        """Return that many bytes, or fewer if the input ends. The default is all."""
        return self._input.read(count)

    def head(self) -> Message:
        line = self._input.readline().decode().rstrip()
        assert line, "the connection was closed"
        return Message(line, self._fields())

    def chunk(self) -> bytes:
        return self.read(int(self._input.readline(), 16) + 2)[:-2]

    def message(self) -> Message:
        """Return the next whole message. Its trailers are added to its headers."""
        message = self.head()
        message.body = self.read(int(message.headers.get("content-length", 0)))
        if message.headers.get("transfer-encoding") == "chunked":
            while size := int(self._input.readline(), 16):
                message.body += self.read(size + 2)[:-2]
            message.headers |= self._fields()
        return message

    def ask(self, data: bytes) -> Message:
        self.send(data)
        return self.message()

    def is_closed_by_peer(self) -> bool:
        """Wait for the next input, and return whether it is the end of the connection."""
        try:
            return not self.read(1)
        except ConnectionError, ssl.SSLEOFError:
            return True

    def is_acknowledged(self) -> bool:
        """Return whether the peer's kernel has received all output."""
        return not any(fcntl.ioctl(self.socket, termios.TIOCOUTQ, bytes(4)))

    def end_output(self) -> None:
        socket.socket.shutdown(self.socket, socket.SHUT_WR)

    def send_notice(self) -> None:
        """Send the message by which TLS marks the end of the output."""
        assert isinstance(self.socket, ssl.SSLSocket)
        self.socket.setblocking(False)
        with contextlib.suppress(OSError):
            self.socket.unwrap()
        self.socket.settimeout(PATIENCE_S)

    def close(self) -> None:
        self._input.close()
        self.socket.close()

    def _fields(self) -> dict[str, str]:
        fields: dict[str, str] = {}
        while line := self._input.readline().decode("latin-1").rstrip():
            name, _, value = line.partition(": ")
            name = name.lower()
            fields[name] = f"{fields[name]}, {value}" if name in fields else value
        return fields


class ScriptedApiServer:
    """A TLS port. A connection gets no handshake until the test accepts it."""

    def __init__(self, stack: contextlib.ExitStack, host: str = "127.0.0.1") -> None:
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        self.listener = stack.enter_context(socket.create_server((host, 0), family=family, backlog=2_000))
        self.listener.settimeout(PATIENCE_S)
        self.port: int = self.listener.getsockname()[1]
        self._stack = stack
        self.certify(trustme.CA(), host, "localhost")

    def certify(self, authority: trustme.CA, *names: str) -> None:
        self.authority = authority
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.set_alpn_protocols(["h2", "http/1.1"])
        self.context.options |= getattr(ssl, "OP_IGNORE_UNEXPECTED_EOF", 0)
        # An endpoint that closes before it has read a ticket would reset the connection, where a test expects its end.
        self.context.num_tickets = 0
        authority.issue_cert(*names).configure_cert(self.context)

    def accept(self) -> Wire:
        accepted, _ = self.listener.accept()
        accepted.settimeout(PATIENCE_S)
        accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        wire = Wire(self.context.wrap_socket(accepted, server_side=True))
        self._stack.callback(wire.close)
        return wire

    def has_caller(self) -> bool:
        """Return whether a connection waits to be accepted."""
        return bool(select.select([self.listener], [], [], 0)[0])


@dataclass
class GatedElection:
    """Accepts every write, but only while ``gate`` is set."""

    gate: threading.Event = field(default_factory=threading.Event)
    arrived: list[Write] = field(default_factory=list)
    """The writes, in the order of their arrival."""
    accepted: list[Write] = field(default_factory=list)

    async def read(self) -> Record:
        return Record(holder="", duration_s=1, term=0)

    async def write(self, write: Write) -> Record:
        self.arrived.append(write)
        await until_async(self.gate.is_set)
        self.accepted.append(write)
        return Record(holder=write.holder or "", duration_s=15, term=1)

    def status(self) -> ElectionStatus:
        return ElectionStatus(phase="free")


def point_at(api: ScriptedApiServer, folder: Path, monkeypatch: pytest.MonkeyPatch, host: str = "127.0.0.1") -> Path:
    """Give this process the environment of a pod, and return the directory of its service account."""
    account = folder / "account"
    account.mkdir(exist_ok=True)
    write(account / "ca.crt", api.authority.cert_pem.bytes())
    write(account / "token", b"token-of-the-pod")
    write(account / "namespace", b"team")
    monkeypatch.setenv("LEADERLEASE_SERVICE_ACCOUNT_DIR", str(account))
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", host)
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(api.port))
    return account


class Served:
    """The real server and API of an endpoint, until ``stack`` is closed.

    With ``open_term``, it has a write gate without exempt paths.
    """

    def __init__(
        self,
        stack: contextlib.ExitStack,
        passing: PassThrough | None,
        host: str = "127.0.0.1",
        *,
        open_term: Callable[[], int] | None = None,
    ) -> None:
        self.election = GatedElection()
        self.election.gate.set()
        self.api = LeaseApi(self.election, lease="team/one", serve_as="team/controller", passes_through=bool(passing))
        self.gate = open_term and Gate((), open_term=open_term, on_refusal=self.api.activity.note_refused_write)
        self.server = LeaseServer(self.api, passing, on_connect=lambda: None, gate=self.gate)
        self.loop = stack.enter_context(_loop_in_thread())
        self.host = host
        self.port = self.run(self.server.listen(host, 0, on_bound=lambda port: None))
        stack.callback(self.loop.call_soon_threadsafe, self.server.close)
        self._stack = stack
        self._context = None
        if passing is not None:
            asyncio.run_coroutine_threadsafe(passing.run(), self.loop)
            self._context = ssl.create_default_context(cafile=passing.directory / "ca.crt")
            self._context.verify_flags |= ssl.VERIFY_X509_STRICT
            self._context.options &= ~getattr(ssl, "OP_IGNORE_UNEXPECTED_EOF", 0)
            self._context.set_alpn_protocols(["h2", "http/1.1"])

    def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(work, self.loop).result(PATIENCE_S)

    def call[T](self, function: Callable[[], T]) -> T:
        """Call a function on the server's event loop."""

        async def call() -> T:
            return function()

        return self.run(call())

    def upstream_connections(self) -> int:
        return self.call(self.server.upstream_connections)

    def connect(self, *, has_tls: bool = True) -> Wire:
        connected = socket.create_connection((self.host, self.port), PATIENCE_S)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if has_tls and self._context is not None:
            connected = self._context.wrap_socket(connected, server_hostname=self.host, suppress_ragged_eofs=False)
        wire = Wire(connected)
        self._stack.callback(wire.close)
        return wire


@contextlib.contextmanager
def _loop_in_thread() -> Iterator[asyncio.AbstractEventLoop]:
    runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)
    loop = runner.get_loop()
    failures: list[dict[str, Any]] = []
    loop.set_exception_handler(lambda _, context: failures.append(context))
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    try:
        yield loop
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        # Not on this thread, which may have a running loop.
        closer = threading.Thread(target=runner.close)
        closer.start()
        closer.join()
    assert not failures
