"""Virtual time for a test's event loop and clients. When all tasks are waiting, the clock jumps to the next timer.

Connections use socket pairs, which deliver data immediately. With TCP, the clock could jump while data was in transit.
"""

import asyncio
import socket
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from leaderlease.base.background.worker import Worker
from leaderlease.base.net import dns
from leaderlease.base.net.dns import Addresses
from leaderlease.client import sdk
from leaderlease.client.core.clock import Instant
from leaderlease.client.lease import WAIT_POLL_S
from leaderlease.paxos.lease import RHO_PPM_DEFAULT
from support.waiting import PATIENCE_S

START_S = 1_000.0
TEST_MAX_S = 600.0
FIRST_PORT = 7400
TURN_S = 1e-7
"""The time that each loop iteration takes, so that rounding cannot keep a deadline from passing."""


def clock() -> Instant:
    """Return an ``Instant`` in which both clocks show the event loop's current time."""
    now_ms = asyncio.get_running_loop().time() * 1000
    return Instant(now_ms, now_ms)


def elapsed_ms() -> int:
    """Return the time since the start of the test."""
    return round(clock().boot_ms - START_S * 1000)


async def settle() -> None:
    """Run all tasks and callbacks that are not waiting for a timer."""
    await asyncio.sleep(500 * TURN_S)


class StoppedClock:
    """The clock of all new clients. It moves only when the test changes ``now_s``, and works in any thread."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now_s = START_S
        monkeypatch.setattr(sdk, "system_clock", lambda: (self._read, RHO_PPM_DEFAULT))

    def _read(self) -> Instant:
        return Instant(self.now_s * 1000, self.now_s * 1000)

    async def advance(self, seconds: float) -> None:
        """Move the clock, and give a client that would act too early the time to do so."""
        self.now_s += seconds
        await asyncio.sleep(2 * WAIT_POLL_S)


class VirtualTime:
    """Replaces the running event loop's clock with virtual time until the loop is closed.

    Attributes:
        now_s: The current virtual time. Increase it to simulate a process pause.
        errors: The unhandled exceptions from callbacks and tasks.
        connect_s: How long it takes to open a connection, or to have it refused.
    """

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now_s = START_S
        self.connect_s = 0.0
        self.errors: list[dict[str, Any]] = []
        self._servers: dict[int, Callable[[], asyncio.Protocol]] = {}
        self._workers: set[Worker] = set()
        submit = Worker.submit
        # Time stands still while a thread writes a file or a log.
        monkeypatch.setattr(Worker, "submit", lambda worker, *job: (self._workers.add(worker), submit(worker, *job)))
        loop: Any = asyncio.get_running_loop()
        self._select, loop._selector.select = loop._selector.select, self._jump
        loop.create_server = self._listen
        monkeypatch.setattr(dns, "start_connection", self._connect)
        loop.time = lambda: self.now_s
        loop.set_exception_handler(lambda _, context: self.errors.append(context))
        monkeypatch.setattr(sdk, "system_clock", lambda: (clock, RHO_PPM_DEFAULT))

    def _jump(self, timeout_s: float | None) -> Any:
        self.now_s += TURN_S
        for worker in self._workers:
            assert worker.join(PATIENCE_S), "a thread hangs"
        if not (ready := self._select(0)) and timeout_s != 0:
            assert timeout_s is not None, "every task waits, and no timer is set"
            assert self.now_s < START_S + TEST_MAX_S, "the test did not finish"
            self.now_s += timeout_s
        return ready

    async def _listen(self, protocol: Callable[[], asyncio.Protocol], host: str, port: int, **options: Any) -> Any:
        port = port or FIRST_PORT + len(self._servers)
        self._servers[port] = protocol
        # As much of a server as a fake node uses.
        return SimpleNamespace(sockets=[SimpleNamespace(getsockname=lambda: (host, port))], close=lambda: None)

    async def _connect(self, addresses: Addresses, **options: Any) -> socket.socket:
        if self.connect_s:
            await asyncio.sleep(self.connect_s)
        _, port = addresses[0][-1]
        protocol = self._servers[port]()  # raises ConnectionRefusedError to refuse
        ours, theirs = socket.socketpair()
        try:
            await asyncio.get_running_loop().create_connection(lambda: protocol, sock=theirs)
        except asyncio.CancelledError:
            ours.close()
            raise
        return ours
