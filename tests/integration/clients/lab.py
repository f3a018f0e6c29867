"""What a scenario works with: sidecars, drivers, a rival that uses the Python SDK, and a relay that spoils answers."""

import asyncio
import json
import os
import signal
import socket
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Event, Thread
from typing import Any, NamedTuple
from uuid import uuid4

import leaderlease
from leaderlease import blocking
from leaderlease.client.queries import raise_record
from leaderlease.wire.session.job_records import NO_STEP, JobRecord
from support.durations import LONG_LEASE
from support.program import Program, free_ports
from support.sidecars import Sidecar, Sidecars
from support.waiting import PATIENCE_S, until

ONLY_RELEASE = ("--step-down-grace", "600")
"""With these options, no timer of a sidecar hands over within a test."""


def now_ms() -> float:
    return time.time() * 1000


class Driver(Program):
    """A process that makes one call of a library."""

    def __init__(self, folder: Path, patience_s: float) -> None:
        name = f"driver-{uuid4().hex[:8]}"
        super().__init__(name, folder / f"{name}.log")
        self.gate = folder / f"{name}.gate"
        self._patience_s = patience_s

    def events(self, kind: str, **wanted: object) -> list[dict[str, Any]]:
        lines = self.output.split("\n")[:-1]
        found = (json.loads(line) for line in lines if line.startswith("{"))
        return [one for one in found if one["event"] == kind and wanted.items() <= one.items()]

    def until(self, kind: str, number: int = 1, **wanted: object) -> dict[str, Any]:
        """Wait for the event of this kind with this number, counted from 1."""
        what = f"{self.name} prints {kind} {wanted} {number} times"
        return until(what, lambda: self.events(kind, **wanted)[number - 1 :], self._patience_s)[0]

    def finish(self) -> None:
        """Let the work return, now and in each later term."""
        self.gate.touch()

    def result(self) -> dict[str, Any]:
        """Wait for the end of the call, after which nothing may keep the process alive."""
        returned = self.until("returned")
        assert self.exit_code() == 0
        return returned

    def error(self) -> str | None:
        return self.result().get("error")

    def shut_down(self) -> None:
        self.signal(signal.SIGTERM)


class Won(NamedTuple):
    lease: blocking.Lease
    at_ms: float


class Relay(ThreadingHTTPServer):
    """Passes requests on to a real sidecar.

    Attributes:
        paths: The path of each request.
        delay_s: How long each answer is delayed.
        stalls: Whether the end of each answer is missing, while its connection stays open.
        drops_releases: Whether a release is not passed on.
    """

    def __init__(self, sidecar: Sidecar) -> None:
        super().__init__(("127.0.0.1", 0), _Forward)
        self.sidecar = sidecar
        self.port = self.server_port
        self.paths: list[str] = []
        self.delay_s = 0.0
        self.stalls = self.drops_releases = False
        self.closed = Event()

    def count(self, word: str) -> int:
        return sum(word in path for path in self.paths)


class _Forward(BaseHTTPRequestHandler):
    server: Relay

    def do_POST(self) -> None:
        relay = self.server
        stalls = relay.stalls
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        relay.paths.append(self.path)
        if relay.drops_releases and "/release" in self.path:
            return
        with suppress(OSError):  # The driver or the sidecar may have ended.
            reply = relay.sidecar.ask(self.command, self.path, body)
            relay.closed.wait(relay.delay_s)
            head = b"HTTP/1.1 %d X\r\nConnection: close\r\nContent-Length: %d\r\n\r\n" % (reply.status, len(reply.body))
            self.wfile.write(head + (reply.body[:-2] if stalls else reply.body))
            if stalls:
                relay.closed.wait()

    do_GET = do_POST


class Lab:
    """One scenario. Its lease or set has a name of its own, so that all scenarios can share the nodes.

    Attributes:
        name: The short name of that lease or set.
        client: A client of the nodes.
    """

    def __init__(
        self, command: list[str], sidecars: Sidecars, stack: ExitStack, *, patience_s: float = PATIENCE_S
    ) -> None:
        self.name = f"n{uuid4().hex[:8]}"
        self.full_name = f"test/{self.name}"
        self.sidecars = sidecars
        self._command = command
        self._stack = stack
        self._patience_s = patience_s
        self._threads = stack.enter_context(ThreadPoolExecutor())
        self.client = stack.enter_context(blocking.connect(sidecars.endpoints))
        # Every driver has a proxy, as in some clusters. A request that goes there gets no answer.
        self._proxy = stack.enter_context(socket.create_server(("127.0.0.1", 0)))

    def until[T](self, what: str, look: Callable[[], T]) -> T:
        return until(what, look, self._patience_s)

    def declare(self, duration: str = LONG_LEASE, **rules: Any) -> None:
        self.client.declare(self.full_name, duration=duration, **rules)

    def sidecar(self, *options: str, kind: str = "", identity: str = "", is_started: bool = True) -> Sidecar:
        """Return a sidecar whose port survives a restart. ``kind`` is ``locks`` or ``shards`` for a set."""
        (port,) = free_ports(1)
        options = (*options, "--listen", f"127.0.0.1:{port}", *((f"--{kind}", self.name) if kind else ()))
        sidecar = self.sidecars.make(identity or f"pod-{port}", self.name, *options)
        sidecar.port = port
        self._stack.callback(lambda: print(sidecar.tail()))
        return sidecar.start() if is_started else sidecar

    def relay(self, sidecar: Sidecar) -> Relay:
        relay = self._stack.enter_context(Relay(sidecar))
        Thread(target=relay.serve_forever, args=[0.05]).start()
        self._stack.callback(relay.shutdown)
        self._stack.callback(relay.closed.set)
        return relay

    def start(
        self, at: Sidecar | Relay | str, use: str, *, command: list[str] | None = None, **scenario: Any
    ) -> Driver:
        """Start a driver for a sidecar, a relay or a URL. The name defaults to that of the lease, set or ``key``."""
        driver = Driver(self.sidecars.directory, self._patience_s)
        name = f"{self.name}/key" if use in ("lock", "job") else self.name
        port = self._proxy.getsockname()[1]
        variables = {key: value for key, value in os.environ.items() if not key.lower().endswith("_proxy")} | {
            "LEADERLEASE_URL": at if isinstance(at, str) else f"http://127.0.0.1:{at.port}",
            "LEADERLEASE_ENDPOINTS": self.sidecars.endpoints,
            "HTTP_PROXY": f"http://127.0.0.1:{port}",
            "NODE_USE_ENV_PROXY": "1",
            "JAVA_TOOL_OPTIONS": f"-Dhttp.proxyHost=127.0.0.1 -Dhttp.proxyPort={port} -Dhttp.nonProxyHosts=",
        }
        argument = json.dumps({"use": use, "name": name, "gate": str(driver.gate), **scenario})
        driver.launch([*(command or self._command), argument], variables)
        self._stack.callback(lambda: print(driver.tail(40)))
        self._stack.callback(driver.kill)
        return driver

    def rival(self, key: str = "") -> Future[Won]:
        """Queue another candidate for the lease or a key."""
        name = f"{self.full_name}/{key}" if key else self.full_name

        def acquire() -> Won:
            return Won(self.client.acquire(name, "rival", timeout=self._patience_s), now_ms())

        won = self._threads.submit(acquire)
        self.until("the rival waits", lambda: won.done() or "rival" in self.client.get(name).candidates)
        return won

    def job(self, *, added_s: int = 0) -> JobRecord:
        """Return the record of the job ``key``. If it has none, ``added_s`` is when the job was added."""

        async def read() -> JobRecord:
            async with leaderlease.connect(self.sidecars.endpoints) as client:
                name = f"{self.full_name}/key"
                return await raise_record(client, name, start_s=added_s, step=NO_STEP, timeout_s=PATIENCE_S)

        return asyncio.run(read())

    def miss_a_tick(self) -> None:
        """Make the job older than its latest tick, so that it runs at once."""
        self.job(added_s=1)

    def holder(self, key: str = "") -> str:
        info = self.client.get(f"{self.full_name}/{key}" if key else self.full_name)
        return info.holder.name if info and info.holder else ""
