"""Makes leases vacant and lets writes compete in a slow quorum, and returns how long each took to be decided."""

import asyncio
import itertools
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any, NamedTuple

import leaderlease
from leaderlease.client.queries import raise_record
from leaderlease.paxos.messages import Accept
from leaderlease.paxos.register import LEASE
from simulation.slow.profiles import Profile, SlowCluster
from support.jobs import START_S
from support.served import endpoint, simulate

WAIT_MAX_S = 120.0
"""A longer wait counts as infinite."""
SUCCESSOR = "c3"


class Waits(NamedTuple):
    """The seconds from a vacancy until the next holder knows of its grant."""

    new: float
    released: float
    expired: float


def now_s() -> float:
    """Return the virtual time."""
    return asyncio.get_running_loop().time()


def play[T](scene: Callable[[SlowCluster], Awaitable[T]], profile: Profile, seed: int) -> T:
    """Run a scene in a new quorum."""

    async def run(cluster: SlowCluster) -> T:
        try:
            return await scene(cluster)
        finally:
            cluster.speed_up()

    return simulate(run, partial(SlowCluster, profile, seed))


async def clients_at(cluster: SlowCluster, members: Iterable[str]) -> list[leaderlease.Client]:
    """Return a client for each of the members. Each knows only its own."""
    return [await cluster.client(f"c{number}", endpoint(member)) for number, member in enumerate(members)]


async def vacancies(cluster: SlowCluster, *, is_spread: bool = True) -> Waits:
    """Let candidates compete for a new lease, then after its release, and then after its holder has vanished.

    Args:
        is_spread: Whether the candidates wait at all nodes, or at one.
    """
    name, profile = "shop/lock", cluster.profile
    clients = await clients_at(cluster, [*cluster.running, *cluster.running[:2]] if is_spread else ["1"] * 3)
    duration_s = cluster.chance.choice([profile.shortest_lease_s, max(15, profile.shortest_lease_s)])
    await clients[0].declare(name, duration=duration_s)
    await cluster.slow_down()
    apart_s = cluster.chance.choice([0, 1, 2]) * profile.trip_s

    async def ask(number: int, client: leaderlease.Client) -> leaderlease.Lease:
        await asyncio.sleep(cluster.chance.uniform(0, apart_s) if number else 0)
        return await client.acquire(name, f"c{number}")

    async def next_holder(vacant_s: float) -> leaderlease.Lease:
        done, _ = await asyncio.wait(waiting, timeout=WAIT_MAX_S, return_when=asyncio.FIRST_COMPLETED)
        if not done:
            raise TimeoutError
        waits.append(now_s() - vacant_s)
        waiting.difference_update(done)
        lease = done.pop().result()
        await asyncio.sleep(profile.ideal_s + profile.shortest_lease_s * (1 + cluster.chance.random()))
        lease.check()
        return lease

    waits: list[float] = []
    async with running(itertools.starmap(ask, enumerate(clients))) as waiting:
        with suppress(TimeoutError):
            first = await next_holder(now_s())
            async with running([first.release()]):
                second = await next_holder(now_s())
            vanish(cluster, second.identity)
            await next_holder(await until_vacant(cluster, name))
    return Waits(*waits, *[math.inf] * (len(Waits._fields) - len(waits)))


async def half_written(cluster: SlowCluster) -> float:
    """Let rivals at all other nodes ask just before the first candidate's Accept reaches them."""
    name = "shop/lock"
    first, *rivals = await clients_at(cluster, cluster.running)
    await first.declare(name, duration=60)
    await cluster.slow_down()
    is_proposed = asyncio.Event()
    cluster.before_travel = lambda message: is_proposed.set() if type(message) is Accept else None

    async def outbid(number: int, client: leaderlease.Client) -> leaderlease.Lease:
        await is_proposed.wait()
        return await client.acquire(name, f"c{number}")

    began_s = now_s()
    async with running([first.acquire(name, "c0"), *itertools.starmap(outbid, enumerate(rivals, 1))]) as waiting:
        done, _ = await asyncio.wait(waiting, timeout=WAIT_MAX_S, return_when=asyncio.FIRST_COMPLETED)
        return now_s() - began_s if done else math.inf


async def declarations(cluster: SlowCluster) -> float:
    """Let a client at each node replace the same declaration. Return when the last one knows whether it has won."""
    name = "shop/lock"
    clients = await clients_at(cluster, cluster.running)
    await clients[0].declare(name, duration=60)
    await cluster.slow_down()
    began_s = now_s()
    writes = (client.declare(name, duration=70 + number, after=1) for number, client in enumerate(clients))
    ends = await asyncio.gather(*writes, return_exceptions=True)
    is_decided = ends.count(2) == 1 and all(end == 2 or type(end) is leaderlease.LeaseRefused for end in ends)
    return now_s() - began_s if is_decided else math.inf


async def job_records(cluster: SlowCluster) -> float:
    """Let a caller at each node record the start of the same job. Return when the last one has its answer."""
    name = "shop/job"
    clients = await clients_at(cluster, cluster.running)
    await clients[0].declare(name, duration=60)
    await cluster.slow_down()
    began_s = now_s()
    writes = (raise_record(client, name, start_s=START_S, step=1, timeout_s=WAIT_MAX_S) for client in clients)
    ends = await asyncio.gather(*writes, return_exceptions=True)
    return math.inf if any(isinstance(end, Exception) for end in ends) else now_s() - began_s


async def new_member(cluster: SlowCluster) -> float:
    """Let a client at each node add the same learner while a lease is held. Return when the last one has its answer."""
    clients = await clients_at(cluster, cluster.running)
    lease = await clients[0].acquire("shop/lock", "c0", duration=60)
    await cluster.slow_down()
    learner = str(cluster.profile.members + 1)
    cluster.add_learner(learner)
    await asyncio.sleep(5)
    began_s = now_s()
    changes = (client.quorum.add(learner, timeout=WAIT_MAX_S) for client in clients)
    ends = await asyncio.gather(*changes, return_exceptions=True)
    lease.check()
    return math.inf if any(isinstance(end, Exception) for end in ends) else now_s() - began_s


async def transfer(cluster: SlowCluster, duration: str) -> str:
    """Transfer a lease to ``SUCCESSOR`` while a candidate waits at each node. Return who gets it."""
    name = "shop/lock"
    holder, *others = await clients_at(cluster, cluster.running)
    await holder.declare(name, duration=duration)
    lease = await holder.acquire(name, "c0")
    await cluster.slow_down()
    async with running(one.acquire(name, f"c{number}") for number, one in enumerate(others, 1)) as waiting:
        await asyncio.sleep(5)
        await others[0].step_down(name, successor=SUCCESSOR)
        await lease.step_down_requested.wait()
        await holder.release(lease, successor=lease.successor, timeout=WAIT_MAX_S)
        return (await next(asyncio.as_completed(waiting))).identity


async def preference(cluster: SlowCluster) -> str:
    """Let a lease expire while a candidate waits at each node, and ``SUCCESSOR`` has the highest priority."""
    name = "shop/lock"
    holder, *others = await clients_at(cluster, cluster.running)
    await holder.declare(name, duration=15, preference="Priority")
    await holder.acquire(name, "c0")
    await cluster.slow_down()
    named = {f"c{number}": client for number, client in enumerate(others, 1)}
    named[SUCCESSOR] = leaderlease.connect(endpoint("4"), priority=1)
    async with named[SUCCESSOR], running(one.acquire(name, identity) for identity, one in named.items()) as waiting:
        vanish(cluster, "c0")
        return (await next(asyncio.as_completed(waiting))).identity


@asynccontextmanager
async def running[T](calls: Iterable[Coroutine[Any, Any, T]]) -> AsyncIterator[set[asyncio.Task[T]]]:
    """Run calls as tasks, and cancel those that are left at the end."""
    tasks = set(map(asyncio.create_task, calls))
    try:
        yield tasks.copy()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


def vanish(cluster: SlowCluster, client: str) -> None:
    """Lose all that a client sends from now on, also on new connections."""
    cluster.is_mute = lambda wire: wire.client == client


async def until_vacant(cluster: SlowCluster, name: str) -> float:
    """Wait for the last renewal to arrive, and return when the timers of a majority end."""
    await asyncio.sleep(2 * cluster.profile.trip_s)
    ends_ms = sorted(cluster[member].register(LEASE + name).expires_ms for member in cluster.running)
    return ends_ms[cluster.profile.members // 2] / 1000
