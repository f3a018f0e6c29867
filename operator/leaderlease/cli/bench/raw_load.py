"""A low-overhead load generator that runs many sessions in one process, using the wire protocol directly.

This generator measures node capacity. It avoids the SDK, which would use most of the CPU on a shared machine. Use
``sdk_load`` to measure the performance that an application experiences.
"""

import asyncio
import secrets
import ssl
import time
from collections.abc import Callable, Sequence
from typing import Any, Final, cast

from leaderlease.base.parsing.hosts import parse_address
from leaderlease.paxos.lease import Holder
from leaderlease.wire.codec import CLIENT
from leaderlease.wire.session import (
    AcquireRequest,
    Denied,
    Done,
    Failed,
    Granted,
    Hello,
    KeepAlive,
    KeptAlive,
    ReleaseRequest,
    own_hello,
)

HELD_MS: Final = 60_000
"""Lease duration for leases that must remain held throughout a measurement."""
BATCH: Final = 100
"""Number of concurrent acquire requests during benchmark setup."""


class RawSession(asyncio.Protocol):
    """A minimal client session that passes every message received after the handshake to ``on_message``.

    Attributes:
        ready: A future that completes when the node's hello message arrives.
    """

    def __init__(self) -> None:
        self._decoder = CLIENT.decoder()
        self._out: list[Any] = []
        self._transport: asyncio.Transport | None = None
        self._loop = asyncio.get_running_loop()
        self._request = 0
        self.seq = 0
        self.ready: asyncio.Future[None] = self._loop.create_future()
        self.on_message: Callable[[Any], None] = lambda message: None

    @classmethod
    async def connect(cls, endpoint: str, context: ssl.SSLContext | None = None) -> RawSession:
        """Connect to the node at ``endpoint`` (``host:port``) and wait for its hello.

        Raises:
            ConnectionError: The node refused the connection.
        """
        host, port = parse_address(endpoint, "endpoint")
        session = cls()
        await asyncio.get_running_loop().create_connection(lambda: session, host, port, ssl=context)
        session.send(own_hello("client", name="bench"))
        await session.ready
        return session

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Store the transport for later writes."""
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        """Decode and dispatch the received messages."""
        for message in self._decoder.feed(data):
            if type(message) is KeptAlive and message.asks:
                self.keep_alive()
            elif self.ready.done():
                self.on_message(message)
            elif type(message) is Hello:
                self.ready.set_result(None)
            else:
                self.ready.set_exception(ConnectionError(str(message)))

    def connection_lost(self, exc: Exception | None) -> None:
        """Set an exception on ``ready`` if the connection closed before the handshake completed."""
        self._transport = None
        if not self.ready.done():
            self.ready.set_exception(exc or ConnectionError("the node closed the connection"))

    def send(self, message: Any) -> None:
        """Queue a message, to be sent in one batch on the next event loop iteration."""
        if not self._out:
            self._loop.call_soon(self._flush)
        self._out.append(message)

    def _flush(self) -> None:
        out, self._out = self._out, []
        if self._transport is not None:
            self._transport.write(CLIENT.encode_many(out))

    def acquire(self, name: str, holder: Holder, duration_ms: int, *, is_waiting: bool = False) -> int:
        """Send an acquire request and return its request ID."""
        self._request += 1
        self.seq += 1
        self.send(AcquireRequest(self._request, self.seq, name, holder, duration_ms, is_waiting))
        return self._request

    def release(self, name: str, holder: Holder, term: int) -> int:
        """Send a release request and return its request ID."""
        self._request += 1
        self.send(ReleaseRequest(self._request, name, holder.nonce, term=term))
        return self._request

    def keep_alive(self) -> None:
        """Send a keepalive, which renews all leases of this session."""
        self.seq += 1
        self.send(KeepAlive(self.seq))

    def close(self) -> None:
        """Close the connection."""
        if self._transport is not None:
            self._transport.close()


def quantile(values: Sequence[float], share: float) -> float:
    """Return the quantile ``share`` (between 0 and 1) of ``values``, using the nearest-rank method."""
    ordered = sorted(values)
    return ordered[min(len(ordered) - 1, max(0, -int(-share * len(ordered) // 1) - 1))]


def summary(latencies_s: Sequence[float]) -> dict[str, float]:
    """Return the median and 99th percentile of the latencies in milliseconds, as ``p50_ms`` and ``p99_ms``."""
    return {"p50_ms": 1000 * quantile(latencies_s, 0.5), "p99_ms": 1000 * quantile(latencies_s, 0.99)}


def holder_named(name: str) -> Holder:
    """Create a lease holder with the given name and a new nonce."""
    return Holder(name, "", secrets.token_hex(16))


async def hold_many(session: RawSession, names: Sequence[str], duration_ms: int = HELD_MS) -> None:
    """Acquire all leases in ``names``, with up to ``BATCH`` requests in flight.

    Raises:
        ConnectionError: An acquire was rejected.
    """
    todo = iter(names)
    left = len(names)
    done: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def _next() -> None:
        name = next(todo, None)
        if name is not None:
            session.acquire(name, holder_named("bench"), duration_ms, is_waiting=True)

    def _on_message(message: Any) -> None:
        nonlocal left
        if type(message) is Granted:
            left -= 1
            _next()
            if not left and not done.done():
                done.set_result(None)
        elif type(message) in (Denied, Failed) and not done.done():
            done.set_exception(ConnectionError(str(message)))

    session.on_message = _on_message
    for _ in range(min(BATCH, len(names))):
        _next()
    if names:
        await done


class _Cycler:
    """A client that acquires and releases a lease in a closed loop."""

    def __init__(self, session: RawSession, name: str, latencies: list[float]) -> None:
        self._session = session
        self._name = name
        self._latencies = latencies
        self._started = 0.0
        self._holder = holder_named("bench")
        self.cycles = 0
        self.failures = 0
        self.is_stopped = False
        session.on_message = self._on_message

    def start(self) -> None:
        """Start the next acquire-release cycle."""
        self._started = time.perf_counter()
        self._holder = holder_named("bench")
        self._session.acquire(self._name, self._holder, HELD_MS)

    def _on_message(self, message: Any) -> None:
        if type(message) is Granted:
            self._latencies.append(time.perf_counter() - self._started)
            self._session.release(self._name, self._holder, message.term)
        elif type(message) is Done:
            self.cycles += 1
            if not self.is_stopped:
                self.start()
        elif type(message) in (Denied, Failed):
            self.failures += 1
            if not self.is_stopped:
                self.start()


async def cycles(endpoints: Sequence[str], prefix: str, clients: int, seconds: float) -> dict[str, Any]:
    """Measure acquire-release throughput in a closed loop, with a separate connection and lease for each client.

    Returns: The throughput (``per_second``), the cycle count (``cycles``), this process's CPU time (``cpu_s``), the
    acquire latency (``p50_ms`` and ``p99_ms``), and the number of failed requests (``failures``).
    """
    latencies: list[float] = []
    sessions = [await RawSession.connect(endpoints[i % len(endpoints)]) for i in range(clients)]
    cyclers = [_Cycler(session, f"bench/{prefix}-{i}", latencies) for i, session in enumerate(sessions)]
    for cycler in cyclers:
        cycler.start()
    await asyncio.sleep(seconds / 5)
    latencies.clear()
    print("ready", flush=True)
    before = sum(cycler.cycles for cycler in cyclers)
    started = time.perf_counter()
    cpu_s = time.process_time()
    await asyncio.sleep(seconds)
    count = sum(cycler.cycles for cycler in cyclers) - before
    elapsed = time.perf_counter() - started
    cpu_s = time.process_time() - cpu_s
    print("done", flush=True)
    for cycler in cyclers:
        cycler.is_stopped = True
    await asyncio.sleep(0.1)
    for session in sessions:
        session.close()
    failures = sum(cycler.failures for cycler in cyclers)
    return {
        "per_second": count / elapsed,
        "cycles": count,
        "cpu_s": cpu_s,
        **summary(latencies),
        "failures": failures,
    }


class _Keeper:
    """A benchmark session that renews its leases, either in a closed loop or at a fixed rate."""

    def __init__(self, session: RawSession, leases: int) -> None:
        self._session = session
        self._leases = leases
        self._sent: dict[int, float] = {}
        self.is_looping = False
        self.renewed = 0
        self.failures = 0
        self.latencies: list[float] = []
        session.on_message = self._on_message

    def send(self, due: float | None = None) -> None:
        """Send a keepalive to renew the session's leases.

        Latency is measured from the scheduled time ``due``, if given, so that a lagging generator does not hide delays.
        """
        self._session.keep_alive()
        self._sent[self._session.seq] = time.perf_counter() if due is None else due

    def _on_message(self, message: Any) -> None:
        if type(message) is KeptAlive:
            self.latencies.append(time.perf_counter() - self._sent.pop(message.seq))
            self.renewed += self._leases - len(message.failed)
            self.failures += len(message.failed)
            if self.is_looping:
                self.send()


async def renewals(
    endpoints: Sequence[str], prefix: str, sessions: int, leases: int, seconds: float, pace: float
) -> dict[str, Any]:
    """Measure renewal throughput in a closed loop, and then renewal latency at a fixed rate.

    Args:
        endpoints: The nodes across which the sessions are distributed.
        prefix: The lease name prefix.
        sessions: The number of sessions.
        leases: The number of leases per session.
        seconds: The duration of each phase.
        pace: The total lease renewals per second in the fixed-rate phase.

    Returns: The renewal rate (``per_second``) and count (``renewed``) in the first phase, the keepalive latency
    (``p50_ms`` and ``p99_ms``) in the second phase, and the total number of failed renewals (``failures``).
    """
    raw = [await RawSession.connect(endpoints[i % len(endpoints)]) for i in range(sessions)]
    for i, session in enumerate(raw):
        await hold_many(session, [f"bench/{prefix}-{i}-{j}" for j in range(leases)])
    # All nodes must know the last accepted values, or their renewals would need a repair.
    await asyncio.sleep(0.5)
    keepers = [_Keeper(session, leases) for session in raw]
    print("ready", flush=True)
    started = time.perf_counter()
    for keeper in keepers:
        keeper.is_looping = True
        keeper.send()
    await asyncio.sleep(seconds)
    elapsed = time.perf_counter() - started
    renewed = sum(keeper.renewed for keeper in keepers)
    print("done", flush=True)
    for keeper in keepers:
        keeper.is_looping = False
    await asyncio.sleep(0.5)
    for keeper in keepers:
        keeper.latencies.clear()
    started = time.perf_counter()
    gap = leases / pace
    for k in range(int(seconds / gap)):
        due = started + k * gap
        await asyncio.sleep(max(0.0, due - time.perf_counter()))
        keepers[k % sessions].send(due)
    await asyncio.sleep(0.5)
    for session in raw:
        session.close()
    return {
        "per_second": renewed / elapsed,
        "renewed": renewed,
        **summary([latency for keeper in keepers for latency in keeper.latencies]),
        "failures": sum(keeper.failures for keeper in keepers),
    }


async def hold(endpoints: Sequence[str], prefix: str, sessions: int, leases: int, duration_ms: int) -> None:
    """Hold ``leases`` leases per session until stdin is closed, renewing them three times per lease duration."""
    raw = [await RawSession.connect(endpoints[i % len(endpoints)]) for i in range(sessions)]
    for i, session in enumerate(raw):
        await hold_many(session, [f"bench/{prefix}-{i}-{j}" for j in range(leases)], duration_ms)
    print("ready", flush=True)
    period = duration_ms / 3000
    loop = asyncio.get_running_loop()
    ended = asyncio.Event()
    loop.add_reader(0, ended.set)
    while not ended.is_set():
        for session in raw:
            session.keep_alive()
            # Spread the keepalives over the period, like those of independent clients.
            try:
                async with asyncio.timeout(period / sessions):
                    await ended.wait()
                    break
            except TimeoutError:
                continue
    for session in raw:
        session.close()
