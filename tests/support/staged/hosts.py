"""Many hosts in one event loop, with virtual clocks and a network in memory. No socket is opened.

Each task and callback belongs to the host on which it was started. The code that runs there needs no change: it gets
its time from ``time``, and its connections and signals from the loop.
"""

import asyncio
import contextvars
import errno
import itertools
import os
import random
import socket
import time
from asyncio import protocols, sslproto
from collections.abc import Callable, Coroutine
from functools import partial
from types import SimpleNamespace
from typing import Any

import aiohappyeyeballs
import pytest

from leaderlease.base.background import blocking_call
from leaderlease.base.background.worker import Worker
from leaderlease.base.net import dns
from leaderlease.node.connections import listeners
from leaderlease.node.connections.tls_stream import TlsStream
from leaderlease.sidecar import agent
from support.virtual_time import START_S, TURN_S

DELAY_S = 0.000_5
"""How long a packet takes."""

Address = tuple[str, int]

_here: contextvars.ContextVar[Host] = contextvars.ContextVar("host")


def here() -> Host:
    """Return the host of the calling code."""
    return _here.get()


class Host:
    """A machine or a pod, with one process."""

    def __init__(self, loop: Loop, name: str, ip: str) -> None:
        self.name, self.ip = name, ip
        self.ports: dict[int, Callable[[], asyncio.Protocol]] = {}
        self.streams: dict[Stream, None] = {}
        self.signals: dict[int, Callable[[], object]] = {}
        self.is_killed = False
        self._loop = loop
        self.context = contextvars.copy_context()
        self.context.run(_here.set, self)

    def start(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Run a task on this host."""
        return self._loop.create_task(work, context=self.context.copy())

    def signal(self, number: int) -> None:
        """Send a signal to the process."""
        self._loop.call_soon(self.signals[number], context=self.context)

    def unplug(self) -> None:
        """Close all sockets, as the kernel does when a process ends. Nothing that still runs here is heard again."""
        self.is_killed = True
        self.ports.clear()
        for stream in list(self.streams):
            stream.abort()


class Socket:
    """What is left of a socket: its two ends."""

    family = socket.AF_INET
    type = socket.SOCK_STREAM

    def __init__(self, own: Address, peer: Address = ("", 0)) -> None:
        self.own, self.peer = own, peer

    def getsockname(self) -> Address:
        return self.own

    def dup(self) -> Socket:
        return self

    __enter__ = dup

    def _do_nothing(self, *arguments: Any) -> int:
        return 0

    getsockopt = setsockopt = listen = close = __exit__ = _do_nothing


class Stream(asyncio.Transport):
    """One end of a TCP connection. What is sent over a broken link arrives when the link is mended."""

    def __init__(self, loop: Loop, host: Host, sock: Socket, protocol: Any) -> None:
        super().__init__({"socket": sock, "sockname": sock.own, "peername": sock.peer})
        self.host, self.other = host, self
        self._loop, self._protocol = loop, protocol
        self._unsent: list[bytes] = []
        self._unread: list[bytes] = []
        """Both have empty bytes for the end of the stream."""
        self._is_closing = self._is_paused = False
        host.streams[self] = None

    def write(self, data: Any) -> None:
        if data and not self._is_closing:
            self._send(bytes(data))

    def _send(self, data: bytes) -> None:
        if not self._unsent:
            self.transmit_later()
        self._unsent.append(data)

    def transmit_later(self) -> None:
        self._loop.call_later(DELAY_S, self._transmit, context=self.other.host.context)

    def _transmit(self) -> None:
        if self._loop.is_cut(self.host, self.other.host):
            self._loop.held.append(self)
            return
        self.other._unread += self._unsent
        self._unsent = []
        self.other._read()

    def _read(self) -> None:
        while self._unread and not (self._is_closing or self._is_paused):
            if not (data := self._unread.pop(0)):
                if not self._protocol.eof_received():
                    self.close()
            elif isinstance(self._protocol, asyncio.BufferedProtocol):
                protocols._feed_data_to_buffered_proto(self._protocol, data)
            else:
                self._protocol.data_received(data)

    def close(self, error: Exception | None = None) -> None:
        if not self._is_closing:
            self._is_closing = True
            self._send(b"")
            del self.host.streams[self]
            self._loop.call_soon(self._protocol.connection_lost, error, context=self.host.context)

    abort = _force_close = close

    def is_closing(self) -> bool:
        return self._is_closing

    def is_reading(self) -> bool:
        return not self._is_paused

    def pause_reading(self) -> None:
        self._is_paused = True

    def resume_reading(self) -> None:
        if self._is_paused:
            self._is_paused = False
            self._loop.call_soon(self._read, context=self.host.context)

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Do nothing, because a write never waits."""

    def get_write_buffer_size(self) -> int:
        return 0


class Loop(asyncio.BaseEventLoop):
    """The event loop of all hosts. When every task waits, the clock jumps to the next timer.

    Attributes:
        began_at_s: The Unix time at the start. It is the real one, because OpenSSL checks certificates against that.
        errors: The unhandled exceptions of callbacks and tasks.
        held: The streams whose data waits at a broken link.
    """

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__()
        self.began_at_s = int(time.time())
        self.errors: list[dict[str, Any]] = []
        self.held: list[Stream] = []
        self.hosts: dict[str, Host] = {}
        self._now_s = START_S
        self._cut: set[frozenset[str]] = set()
        self._ports = itertools.count(32_768)
        self._selector = SimpleNamespace(select=self._jump)
        self.set_exception_handler(lambda _, context: self.errors.append(context))
        self._replace_clocks(monkeypatch)
        self._replace_system(monkeypatch)

    def host(self, name: str, ip: str) -> Host:
        """Return a new host, which takes over the address."""
        self.hosts[ip] = Host(self, name, ip)
        return self.hosts[ip]

    def cut(self, one: Host, other: Host) -> None:
        """Drop all packets between two hosts."""
        self._cut.add(frozenset((one.ip, other.ip)))

    def mend(self) -> None:
        """Let all packets through again."""
        self._cut.clear()
        while self.held:
            self.held.pop().transmit_later()

    def is_cut(self, one: Host, other: Host) -> bool:
        return bool(self._cut) and frozenset((one.ip, other.ip)) in self._cut

    def end(self) -> None:
        """Cancel everything that still runs, and close the loop."""
        for host in self.hosts.values():
            host.unplug()
        while tasks := asyncio.all_tasks(self):
            for task in tasks:
                task.cancel()
            self.run_until_complete(asyncio.gather(*tasks, return_exceptions=True))
        self.run_until_complete(self.shutdown_asyncgens())
        self.close()

    # --- time ------------------------------------------------------------------------------------------------

    def time(self) -> float:
        return self._now_s

    @property
    def elapsed_s(self) -> float:
        """The time since the start."""
        return self._now_s - START_S

    def _jump(self, timeout_s: float | None) -> None:
        assert timeout_s is not None, "every task waits, and no timer is set"
        self._now_s += timeout_s + TURN_S

    def _replace_clocks(self, monkeypatch: pytest.MonkeyPatch) -> None:
        def steady_ns(clock: int = 0) -> int:
            return int(self._now_s * 1e9)

        clocks = {
            "monotonic": self.time,
            "perf_counter": self.time,
            "thread_time": self.time,
            "monotonic_ns": steady_ns,
            "clock_gettime_ns": steady_ns,
            "clock_gettime": lambda clock: self._now_s,
            "time": lambda: self.began_at_s + self.elapsed_s,
            "time_ns": lambda: self.began_at_s * 10**9 + int(self.elapsed_s * 1e9),
        }
        for name, clock in clocks.items():
            monkeypatch.setattr(time, name, clock)

    # --- threads, chance and signals -------------------------------------------------------------------------

    def _replace_system(self, monkeypatch: pytest.MonkeyPatch) -> None:
        chance = random.Random(1)
        monkeypatch.setattr(random, "random", chance.random)
        monkeypatch.setattr(random, "_urandom", chance.randbytes)
        monkeypatch.setattr(os, "urandom", chance.randbytes)
        monkeypatch.setattr(Worker, "submit", lambda worker, job, key=None: job())
        monkeypatch.setattr(Worker, "is_this_thread", True)
        monkeypatch.setattr(blocking_call, "call_in_thread", self._call_without_thread)
        monkeypatch.setattr(dns, "start_connection", self._connect)
        monkeypatch.setattr(aiohappyeyeballs, "start_connection", self._connect)
        monkeypatch.setattr(listeners, "Handshakes", self._serve_tls)
        # A sidecar would reap the children of pytest.
        monkeypatch.setattr(agent, "reap_orphans", asyncio.Event().wait)

    def _call_without_thread(self, work: Callable[[], Any], *, name: str, on_done: Callable[[Any], object]) -> None:
        self.call_soon(on_done, work())

    async def run_in_executor(self, executor: Any, work: Callable[..., Any], *arguments: Any) -> Any:
        return work(*arguments)

    def add_signal_handler(self, number: int, callback: Callable[[], object]) -> None:
        here().signals[number] = callback

    def remove_signal_handler(self, number: int) -> None:
        del here().signals[number]

    def _process_events(self, events: None) -> None:
        """Do nothing, because there are no sockets."""

    def _write_to_self(self) -> None:
        """Do nothing, because there are no threads."""

    # --- network ---------------------------------------------------------------------------------------------

    async def create_server(self, accept: Any, address: str, port: int, *, ssl: Any = None, **options: Any) -> Any:
        host = here()
        host.ports[port] = accept if ssl is None else lambda: sslproto.SSLProtocol(self, accept(), ssl, None, True)
        return SimpleNamespace(sockets=[Socket((host.ip, port))], close=partial(host.ports.pop, port, None))

    def _serve_tls(
        self, listening: list[Socket], tls: Any, accept: Any, limit_s: float, has_room: Any, on_failed: Any
    ) -> Any:
        """Replace a node's queue of handshakes, which needs real sockets."""
        here().ports[listening[0].own[1]] = lambda: TlsStream(tls, accept(), limit_s, on_failed=on_failed)
        return SimpleNamespace(close=lambda: None)

    async def _connect(self, addr_infos: dns.Addresses, **options: Any) -> Socket:
        ip, port = addr_infos[0][-1]
        await asyncio.sleep(2 * DELAY_S)
        if self.is_cut(here(), self.hosts[ip]):
            await self.create_future()
        self._listener((ip, port))
        return Socket((here().ip, next(self._ports)), (ip, port))

    def _listener(self, address: Address) -> Callable[[], asyncio.Protocol]:
        accept = self.hosts[address[0]].ports.get(address[1])
        if accept is None or here().is_killed:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
        return accept

    async def create_connection(
        self, make: Any, *address: None, sock: Socket, ssl: Any = None, server_hostname: Any = None, **options: Any
    ) -> tuple[Any, Any]:
        server = self.hosts[sock.peer[0]]
        accepted = server.context.copy().run(self._listener(sock.peer))
        protocol = outer = make()
        is_secure = self.create_future()
        if ssl:
            outer = sslproto.SSLProtocol(self, protocol, ssl, is_secure, server_hostname=server_hostname)
        ours, theirs = Stream(self, here(), sock, outer), Stream(self, server, Socket(sock.peer, sock.own), accepted)
        ours.other, theirs.other = theirs, ours
        vars(sock)["send"] = ours.write
        server.context.copy().run(accepted.connection_made, theirs)
        outer.connection_made(ours)
        if not ssl:
            return ours, protocol
        transport = outer._app_transport
        try:
            await is_secure
        except BaseException:
            transport.abort()
            raise
        return transport, protocol
