"""Generates load in a separate process: ``python -m leaderlease.cli.bench.sdk_load KIND '{"argument": ...}'``.

The process prints status lines for its parent, followed by the result as one line of JSON. Timestamps come from
CLOCK_MONOTONIC, which is shared by all processes on a machine.
"""

import asyncio
import contextlib
import itertools
import json
import sys
import time
from asyncio import sslproto
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final

import leaderlease
from leaderlease.base.event_loop import choose_loop
from leaderlease.cli.bench import raw_load as load_raw
from leaderlease.cli.bench import session_load
from leaderlease.client.lease import Lease
from leaderlease.errors import LeaderLeaseError

PREPARED: Final = 40
"""Number of leases per batch in the ``prepared`` workload.

The leases are released together, left idle for a moment, and then acquired one by one.
"""
PREPARED_PAUSE_S: Final = 0.08
"""The delay between batches, in which the releases reach all members."""
TLS_READ_BYTES: Final = 16 << 10
"""The buffer of each TLS connection on asyncio's loop. It is resident, so the default takes 2.5 GiB for 10,000."""


async def acquire(endpoints: Sequence[str], prefix: str, count: int) -> dict[str, Any]:
    """Measure acquire latency when a lease is reacquired immediately, with the promises from its last grant."""
    latencies = []
    async with leaderlease.connect(endpoints) as client:
        for i in range(-count // 10, count):
            started = time.perf_counter()
            lease = await client.acquire(f"bench/{prefix}", "bench", duration="60s")
            if i >= 0:
                latencies.append(time.perf_counter() - started)
            await lease.release()
    return load_raw.summary(latencies)


async def prepared(endpoints: Sequence[str], prefix: str, count: int) -> dict[str, Any]:
    """Measure acquire latency for leases that have been vacant for a moment. Their next ballots skip phase 1."""
    latencies: list[float] = []
    async with leaderlease.connect(endpoints) as client:
        for turn in range(1 + -(-count // PREPARED)):
            leases = []
            for i in range(PREPARED):
                started = time.perf_counter()
                leases.append(await client.acquire(f"bench/{prefix}-{i}", "bench", duration="60s"))
                if turn:
                    latencies.append(time.perf_counter() - started)
            for lease in leases:
                await lease.release()
            await asyncio.sleep(PREPARED_PAUSE_S)
    return load_raw.summary(latencies)


async def handover(endpoints: Sequence[str], prefix: str, count: int) -> dict[str, Any]:
    """Measure the time from a lease's release until it is granted to a candidate waiting at another node."""
    latencies = []
    rotated = [*endpoints[1:], *endpoints[:1]]
    async with leaderlease.connect(endpoints) as a, leaderlease.connect(rotated) as b:
        clients = itertools.cycle([b, a])
        lease = await a.acquire(f"bench/{prefix}", "bench", duration="3s")
        for client in itertools.islice(clients, count):
            waiting = asyncio.create_task(client.acquire(f"bench/{prefix}", "bench", duration="3s"))
            await asyncio.sleep(0.02)
            started = time.perf_counter()
            _, (lease, granted) = await asyncio.gather(lease.release(), _await_with_time(waiting))
            latencies.append(granted - started)
        await lease.release()
    return load_raw.summary(latencies)


async def _await_with_time(task: asyncio.Task[Lease]) -> tuple[Lease, float]:
    lease = await task
    return lease, time.perf_counter()


async def holder(endpoints: Sequence[str], name: str, duration_ms: int) -> None:
    """Hold one lease until the process is killed or stdin is closed."""
    async with leaderlease.connect(endpoints) as client:
        lease = await client.acquire(name, "holder", duration=duration_ms / 1000)
        print("ready", flush=True)
        ended = asyncio.Event()
        asyncio.get_running_loop().add_reader(0, ended.set)
        await ended.wait()
        await lease.release()


async def candidates(endpoints: Sequence[str], names: Sequence[str], duration_ms: int) -> dict[str, Any]:
    """Wait to acquire each lease in ``names``, and return the time at which each was granted."""
    granted: dict[str, float] = {}

    async def one(client: leaderlease.Client, name: str) -> None:
        lease = await client.acquire(name, "candidate", duration=duration_ms / 1000)
        granted[name] = time.monotonic()
        await lease.release()

    async with leaderlease.connect(endpoints) as client:
        tasks = [asyncio.create_task(one(client, name)) for name in names]
        # One round trip after sending the requests ensures that all of them are queued.
        await client.status()
        print("ready", flush=True)
        await asyncio.gather(*tasks)
    return {"granted": granted}


async def steady(endpoints: Sequence[str], prefix: str, clients: int, held: int) -> dict[str, Any]:
    """Run a steady workload against every node until stdin is closed.

    Each client holds ``held`` leases, and repeatedly acquires and releases one additional lease.

    Returns: The numbers of lost leases (``lost``), failed acquires (``failed``) and cycles (``cycles``). In addition,
    ``pauses_ms`` maps each endpoint index to the longest gap between successful acquires of any client that started at
    that endpoint.
    """
    ended = asyncio.Event()
    pauses = dict.fromkeys(range(len(endpoints)), 0.0)
    counts = {"lost": 0, "failed": 0, "cycles": 0}
    reasons: list[str] = []
    have_begun = asyncio.Semaphore(0)

    async def one(number: int) -> None:
        at = number % len(endpoints)
        async with leaderlease.connect([*endpoints[at:], *endpoints[:at]]) as client:
            names = [f"bench/{prefix}-{number}-{j}" for j in range(held)]
            leases = [await client.acquire(name, "bench", duration="3s") for name in names]
            have_begun.release()
            latest = time.perf_counter()
            while not ended.is_set():
                try:
                    lease = await client.acquire(f"bench/{prefix}-{number}", "bench", duration="3s", timeout=5)
                except (LeaderLeaseError, TimeoutError) as error:
                    counts["failed"] += 1
                    reasons.append(str(error))
                    continue
                now = time.perf_counter()
                pauses[at] = max(pauses[at], now - latest)
                latest = now
                counts["cycles"] += 1
                await lease.release()
                await asyncio.sleep(0.002)
            counts["lost"] += sum(lease.lost.is_set() or lease.remaining() <= 0 for lease in leases)
            reasons.extend(lease.reason for lease in leases if lease.lost.is_set())

    tasks = [asyncio.create_task(one(number)) for number in range(clients)]
    for _ in tasks:
        await have_begun.acquire()
    print("ready", flush=True)
    asyncio.get_running_loop().add_reader(0, ended.set)
    await asyncio.gather(*tasks)
    return {**counts, "pauses_ms": {at: 1000 * pause for at, pause in pauses.items()}, "reasons": reasons[:10]}


async def crowd(endpoints: Sequence[str], prefix: str, clients: int, leases: int, duration_ms: int) -> dict[str, Any]:
    """Hold ``leases`` leases per client until stdin is closed, and return the number of lost leases as ``lost``."""
    held: list[Lease] = []
    async with contextlib.AsyncExitStack() as stack:
        for number in range(clients):
            at = number % len(endpoints)
            client = await stack.enter_async_context(leaderlease.connect([*endpoints[at:], *endpoints[:at]]))
            names = [f"bench/{prefix}-{number}-{j}" for j in range(leases)]
            held += await asyncio.gather(
                *(client.acquire(name, "bench", duration=duration_ms / 1000) for name in names)
            )
        print("ready", flush=True)
        await asyncio.to_thread(sys.stdin.read)
        return {"lost": sum(lease.lost.is_set() or lease.remaining() <= 0 for lease in held)}


KINDS: Final[dict[str, Callable[..., Awaitable[dict[str, Any] | None]]]] = {
    "acquire": acquire,
    "prepared": prepared,
    "handover": handover,
    "holder": holder,
    "candidates": candidates,
    "steady": steady,
    "crowd": crowd,
    "cycles": load_raw.cycles,
    "renewals": load_raw.renewals,
    "hold": load_raw.hold,
    "sessions": session_load.sessions,
}


async def _run(kind: str, arguments: dict[str, Any]) -> dict[str, Any] | None:
    return await KINDS[kind](**arguments)


def main() -> None:
    """Run the workload named on the command line and print its result as JSON."""
    sslproto.SSLProtocol.max_size = TLS_READ_BYTES
    kind = sys.argv[1]
    arguments = json.loads(sys.argv[2])
    with asyncio.Runner(loop_factory=choose_loop().factory) as runner:
        result = runner.run(_run(kind, arguments))
    print(json.dumps(result), flush=True)


if __name__ == "__main__":
    main()
