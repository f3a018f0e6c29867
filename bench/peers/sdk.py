"""LeaderLease's load generator: ``python -m peers.sdk KIND JSON`` does through the SDK what ``load/`` does in Go.

Names are declared before, and a new name is a new key of a declared set, as in production. An undeclared name would add
a read of its declaration, but only every few seconds.
"""

import asyncio
import contextlib
import itertools
import json
import os
import ssl
import sys
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final

import msgspec
import uvloop

import leaderlease
from leaderlease import Client
from leaderlease.cli.bench import sdk_load
from leaderlease.client.lease import Lease
from leaderlease.errors import LeaderLeaseError

LONG_S: Final = 60.0
SHORT_S: Final = 3.0
PLACES: Final = 3
"""The number of servers at which latencies are measured."""
HANDOVER_PAUSE_S: Final = 0.02
CONNECTING_MAX: Final = 20
CONNECT_MAX_S: Final = 20.0
STEADY_PAUSE_S: Final = 0.002

Result = dict[str, Any]


class Work(msgspec.Struct, frozen=True):
    """The arguments of all kinds of load."""

    endpoints: list[str]
    prefix: str = ""
    ca: str = ""
    clients: int = 0
    tasks: int = 0
    sessions: int = 0
    seconds: float = 0
    duration_ms: int = 0
    queue_ms: int = 0
    rest_ms: int = 0


class Clients(contextlib.AsyncExitStack):
    """Opens clients, and closes them at the end."""

    def __init__(self, work: Work) -> None:
        super().__init__()
        self._work = work
        self._tls = ssl.create_default_context(cafile=work.ca) if work.ca else None

    async def connect(self, number: int) -> Client:
        """Spread clients over the nodes by their number."""
        endpoints = self._work.endpoints
        first = number % len(endpoints)
        return await self.enter_async_context(
            leaderlease.connect([*endpoints[first:], *endpoints[:first]], tls=self._tls, wait=CONNECT_MAX_S)
        )

    def name(self, number: int) -> str:
        return f"bench/{self._work.prefix}-{number}"

    async def declare(self, client: Client, number: int, duration_s: float) -> str:
        await client.declare(self.name(number), duration=duration_s)
        return self.name(number)


async def again(work: Work, clients: Clients) -> Result:
    for place in range(PLACES):
        await clients.declare(await clients.connect(place), place, LONG_S)
    return await _latencies(work, clients, lambda place, _: clients.name(place))


async def new(work: Work, clients: Clients) -> Result:
    client = await clients.connect(0)
    await client.declare(clients.name(0), duration=LONG_S, keys=True)
    return await _latencies(work, clients, lambda place, turn: f"{clients.name(0)}/{PLACES * turn + place}")


async def _latencies(work: Work, clients: Clients, name: Callable[[int, int], str]) -> Result:
    """Time the acquires of one client at each node in turn, each after its rest. The first tenth is a warm-up."""
    places = []
    for place in range(PLACES):
        client = await clients.connect(place)
        took: list[float] = []
        end = time.monotonic() + work.seconds / PLACES
        while len(took) < 2 or time.monotonic() < end:
            if work.rest_ms:
                await asyncio.sleep(work.rest_ms / 1000)
            took.append(await _cycle(client, name(place, len(took))))
        places.append(took[1 + len(took) // 10 :])
    return {"took_ms": places}


async def _cycle(client: Client, name: str) -> float:
    """Acquire and release, and return the milliseconds that the acquire took."""
    start = time.perf_counter()
    lease = await client.acquire(name, "bench", duration=LONG_S)
    took_ms = 1000 * (time.perf_counter() - start)
    await lease.release()
    return took_ms


async def handovers(work: Work, clients: Clients) -> Result:
    """Pass one lease back and forth between each ordered pair of nodes, one lease at a time."""

    async def wait(client: Client, name: str) -> tuple[Lease, float]:
        return await client.acquire(name, "bench"), time.perf_counter()

    pairs = list(itertools.permutations([await clients.connect(place) for place in range(PLACES)], 2))
    names = [await clients.declare(holder, i, SHORT_S) for i, (holder, _) in enumerate(pairs)]
    leases = [await holder.acquire(name, "bench") for (holder, _), name in zip(pairs, names, strict=True)]
    took: list[list[float]] = [[] for _ in pairs]
    end = time.monotonic() + work.seconds
    while not took[0] or time.monotonic() < end:
        waiting = [asyncio.create_task(wait(other, name)) for (_, other), name in zip(pairs, names, strict=True)]
        await asyncio.sleep(work.queue_ms / 1000)
        for i, candidate in enumerate(waiting):
            start = time.perf_counter()
            await leases[i].release()
            leases[i], granted = await candidate
            took[i].append(1000 * (granted - start))
            await asyncio.sleep(HANDOVER_PAUSE_S)
        pairs = [(other, holder) for holder, other in pairs]
    return {"took_ms": took}


async def library(work: Work, clients: Clients) -> Result:
    """Give each task a lease of its own, and spread the tasks over the clients."""
    connected = [await clients.connect(i) for i in range(work.clients)]
    used = [connected[task % work.clients] for task in range(work.tasks)]
    names = await asyncio.gather(*(clients.declare(client, task, LONG_S) for task, client in enumerate(used)))
    return await _throughput(work, used, names)


async def turns(work: Work, clients: Clients) -> Result:
    """Let all clients compete for one key."""
    connected = [await clients.connect(i) for i in range(work.clients)]
    await connected[0].declare(clients.name(0), duration=LONG_S, keys=True)
    return await _throughput(work, connected, [f"{clients.name(0)}/key"] * work.clients)


async def _throughput(work: Work, connected: Sequence[Client], names: Sequence[str]) -> Result:
    """Acquire and release in closed loops, after a warm-up. Cycles that have begun are awaited and counted."""

    async def repeat(seconds: float) -> Result:
        start = time.monotonic()
        took: list[float] = []

        async def loop(client: Client, name: str) -> None:
            while time.monotonic() < start + seconds:
                took.append(await _cycle(client, name))

        await asyncio.gather(*map(loop, connected, names, strict=True))
        return {"per_second": len(took) / (time.monotonic() - start), "took_ms": [took]}

    await repeat(work.seconds / 5)
    return await repeat(work.seconds)


async def sessions(work: Work, clients: Clients) -> Result:
    """Hold one lease in each session until the end of input, and fail if one was lost."""
    connecting = asyncio.Semaphore(CONNECTING_MAX)

    async def hold(number: int) -> Lease:
        async with connecting:
            client = await clients.connect(number)
            return await client.acquire(clients.name(number), "bench", duration=work.duration_ms / 1000)

    leases = await asyncio.gather(*map(hold, range(work.sessions)))
    await _announce_ready().wait()
    if lost := [lease for lease in leases if lease.lost.is_set() or lease.remaining() <= 0]:
        sys.exit(f"{len(lost)} of {len(leases)} leases were lost: {lost[0].reason}")
    await asyncio.gather(*(lease.release() for lease in leases))
    return {}


async def failover(work: Work, clients: Clients) -> Result:
    """Report the longest time between two acquires of each client. A pause is measured to its end."""
    connected = [await clients.connect(i) for i in range(work.clients)]
    names = [await clients.declare(client, i, SHORT_S) for i, client in enumerate(connected)]
    ended = _announce_ready()

    async def loop(client: Client, name: str) -> float:
        longest = 0.0
        latest = time.monotonic()
        while True:
            with contextlib.suppress(LeaderLeaseError, TimeoutError):
                lease = await client.acquire(name, "bench")
                longest = max(longest, time.monotonic() - latest)
                latest = time.monotonic()
                if ended.is_set():
                    return 1000 * longest
                await lease.release()
            await asyncio.sleep(STEADY_PAUSE_S)

    return {"pauses_ms": await asyncio.gather(*map(loop, connected, names, strict=True))}


def _announce_ready() -> asyncio.Event:
    """Print "ready", and return an event for the end of input."""
    loop = asyncio.get_running_loop()
    ended = asyncio.Event()

    def end() -> None:
        loop.remove_reader(0)
        ended.set()

    loop.add_reader(0, end)
    print("ready", flush=True)
    return ended


def wrapper(endpoints: Sequence[str], name: str, duration_ms: int, command: Sequence[str]) -> None:
    """Become ``leaderlease run``."""
    options = (f"--endpoints={','.join(endpoints)}", f"--lease={name}", f"--duration={duration_ms}ms")
    os.execv(sys.executable, [sys.executable, "-P", "-m", "leaderlease", "run", *options, "--", *command])


KINDS: Final[dict[str, Callable[[Work, Clients], Awaitable[Result]]]] = {
    kind.__name__: kind for kind in (again, new, handovers, library, turns, sessions, failover)
}


async def _run(kind: str, work: Work) -> Result:
    async with Clients(work) as clients:
        return await KINDS[kind](work, clients)


def main() -> None:
    """Run the kind that the command line names. The kinds of ``leaderlease bench`` are passed on to it."""
    kind, arguments = sys.argv[1:]
    if kind == "wrapper":
        wrapper(**json.loads(arguments))
    elif kind in KINDS:
        print(json.dumps(uvloop.run(_run(kind, msgspec.json.decode(arguments, type=Work)))), flush=True)
    else:
        sdk_load.main()


if __name__ == "__main__":
    main()
