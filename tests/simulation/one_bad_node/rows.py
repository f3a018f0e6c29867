"""The rows of the matrix: each public call of the SDK, in the situations that it treats differently."""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Callable
from functools import partial
from typing import Any, NamedTuple

from leaderlease import Client, Denied, Lease, LeaseRefused, NotHolder, elect
from leaderlease.client.core.job_decisions import Period
from leaderlease.client.core.ticks import Length
from leaderlease.client.jobs.job_call import Job, JobCall
from leaderlease.client.queries import raise_record, read_record
from leaderlease.wire.session import Transition
from leaderlease.wire.session.job_records import NO_STEP, SUCCEEDED
from simulation.one_bad_node.cells import CALLER, Play, Scene, brief
from support.durations import LONG_LEASE
from support.jobs import START_S
from support.nodes import JWKS, NAME
from support.nonces import resume
from support.served import endpoint

NEVER = "never"
PREFIX = "shop/"
SHARDS = 2
PART = f"{NAME}/0"
"""Both a key and a shard."""
EXPIRING_S = 8
"""Longer than any allowed delay, so that a node that restarts this timer is noticed."""
QUEUE_S = 0.05
"""Time for a candidate to queue, or a watch to start, at a healthy node."""


class Row(NamedTuple):
    """A scenario, the calls that it tests, and its result on a healthy quorum."""

    play: Play
    calls: tuple[str, ...]
    result: Any


ROWS: dict[str, Row] = {}


def row(*calls: str, result: Any = None, **cases: tuple[Any, Any]) -> Callable[[Any], Any]:
    """Add a row, or one for each of ``cases``, which are pairs of an argument and a result."""

    def add(play: Any) -> Any:
        name = play.__name__.removesuffix("_")
        for case, (argument, expected) in cases.items():
            ROWS[f"{name}_{case}"] = Row(partial(_with, play, argument), calls, expected)
        if not cases:
            ROWS[name] = Row(play, calls, result)
        return play

    return add


async def _with(play: Any, argument: Any, scene: Scene) -> Any:
    return await play(scene, argument)


def durations(result: Any) -> dict[str, tuple[str, Any]]:
    """Return the cases of a long lease and a permanent lock."""
    return {"lease": (LONG_LEASE, result), "lock": (NEVER, result)}


async def alice(scene: Scene, duration: str = LONG_LEASE) -> Lease:
    """Return a lease that a client of a healthy node holds."""
    return scene.track(await scene.other.acquire(NAME, "alice", duration=duration))


async def exited(scene: Scene, duration: str | int) -> Lease:
    """Return a lease whose holder has exited without releasing it."""
    client = await scene.elsewhere()
    lease = await client.acquire(NAME, "alice", duration=duration)
    await client.close()
    return lease


async def next_holder(scene: Scene, duration: str = LONG_LEASE) -> asyncio.Task[int]:
    """Let bob queue at a healthy node, and return a task that ends with his term."""
    client = await scene.elsewhere()

    async def wait() -> int:
        return scene.track(await client.acquire(NAME, "bob", duration=duration)).term

    task = scene.start(wait())
    await asyncio.sleep(QUEUE_S)
    return task


async def holding(scene: Scene, duration: str = LONG_LEASE) -> tuple[Client, Lease]:
    """Return the caller and a lease that it holds."""
    client = await scene.connect()
    return client, scene.track(await client.acquire(NAME, CALLER, duration=duration))


def granted(answer: Lease | Denied) -> tuple[str, int]:
    """Return the term that was granted, or the one because of which the lease was denied."""
    return "granted" if answer else "denied", answer.term


# --- states of a lease. Each returns the caller, just before its call ------------------------------------------------


async def held(scene: Scene) -> Client:
    await alice(scene)
    return await scene.ready()


async def expired(scene: Scene) -> Client:
    await exited(scene, EXPIRING_S)
    await asyncio.sleep(EXPIRING_S + 0.5)
    return await scene.ready()


async def released(scene: Scene) -> Client:
    await (await alice(scene)).release()
    return await scene.ready()


async def changed(scene: Scene) -> Client:
    """The lease passes to bob after the fault."""
    lease = await alice(scene)
    client = await scene.ready()
    await lease.release()
    scene.track(await scene.other.acquire(NAME, "bob", duration=LONG_LEASE))
    return client


async def declared_before(scene: Scene) -> Client:
    await scene.other.declare(NAME, duration=30)
    return await scene.ready()


async def declared_again(scene: Scene) -> Client:
    """The declaration changes after the fault."""
    client = await declared_before(scene)
    await scene.other.declare(NAME, duration=40)
    return client


VIEWS = {
    "held": (held, ("alice", 1)),
    "expired": (expired, ("vacant", 1)),
    "released": (released, ("vacant", 1)),
    "changed": (changed, ("bob", 2)),
}

# --- reading ---------------------------------------------------------------------------------------------------------


@row("Client.get", **VIEWS)
async def get(scene: Scene, state: Play) -> Any:
    return brief(await (await state(scene)).get(NAME))


@row("Client.list", **{case: (state, [view]) for case, (state, view) in VIEWS.items()})
async def list_(scene: Scene, state: Play) -> Any:
    return [brief(info) for info in await (await state(scene)).list(PREFIX)]


@row(
    "Client.verify",
    held=(held, (True, 1)),
    expired=(expired, (False, 1)),
    released=(released, (False, 1)),
    changed=(changed, (False, 2)),
)
async def verify(scene: Scene, state: Play) -> Any:
    answer = await (await state(scene)).verify(NAME, 1)
    return answer.is_current, answer.term


@row("Client.verify", **durations((True, 1)))
async def verify_new(scene: Scene, duration: str) -> Any:
    """The term begins after the fault."""
    client = await scene.ready()
    answer = await client.verify(NAME, (await alice(scene, duration)).term)
    return answer.is_current, answer.term


@row("Client.declared", before=(declared_before, {NAME: 30_000}), changed=(declared_again, {NAME: 40_000}))
async def declared(scene: Scene, state: Play) -> Any:
    return {name: spec.duration_ms for name, spec in (await (await state(scene)).declared(PREFIX)).items()}


@row("Client.declaration", result=(40_000, 2))
async def declaration(scene: Scene) -> Any:
    spec, generation = await (await declared_again(scene)).declaration(NAME)
    return spec and spec.duration_ms, generation


@row("Client.carried", result=[])
async def carried(scene: Scene) -> Any:
    return await (await declared_before(scene)).carried()


@row("Client.status", result=(True, 3))
async def status(scene: Scene) -> Any:
    """It may describe any node that has a majority."""
    found = await (await scene.ready()).status()
    return found.is_quorum_available, found.members_total


@row("Quorum.members", result=(1, ["1", "2", "3"]))
async def members(scene: Scene) -> Any:
    found = await (await scene.ready()).quorum.members()
    return found.epoch, [node.name for node in found.nodes]


async def until_leader(watch: AsyncGenerator[Transition], identity: str, term: int = 0) -> int:
    """Read a watch until it names this leader, and return the term. Terms must not fall."""
    async for transition in watch:
        if transition.kind != "resync":
            assert transition.term >= term, transition
            term = transition.term
        if transition.holder is not None and transition.holder.name == identity:
            return term
    raise AssertionError("the watch ended")


@row("Client.watch", result=2)
async def watch_new(scene: Scene) -> Any:
    async with contextlib.aclosing((await changed(scene)).watch(NAME)) as watch:
        return await until_leader(watch, "bob")


@row("Client.watch", name=(NAME, 2), prefix=(PREFIX, 2))
async def watch_running(scene: Scene, name: str) -> Any:
    lease = await alice(scene)
    await next_holder(scene)
    async with contextlib.aclosing((await scene.connect()).watch(name)) as watch:
        term = await until_leader(watch, "alice")
        scene.begin()
        await lease.release()
        return await until_leader(watch, "bob", term)


# --- acquiring -------------------------------------------------------------------------------------------------------


@row("Client.try_acquire", **durations(("granted", 1)))
async def try_acquire_vacant(scene: Scene, duration: str) -> Any:
    return granted(scene.track(await (await scene.ready()).try_acquire(NAME, CALLER, duration=duration)))


@row(
    "Client.try_acquire",
    held=(held, ("denied", 1)),
    expired=(expired, ("granted", 2)),
    released=(released, ("granted", 2)),
)
async def try_acquire(scene: Scene, state: Play) -> Any:
    return granted(scene.track(await (await state(scene)).try_acquire(NAME, CALLER, duration=LONG_LEASE)))


@row("Client.try_acquire", result=("denied", 1))
async def try_acquire_before_holder_releases(scene: Scene) -> Any:
    """A copy of the request that the bad node handles later would find the lock vacant."""
    lock = await alice(scene, NEVER)
    answer = await (await scene.ready()).try_acquire(NAME, CALLER, duration=NEVER)
    await lock.release()
    return granted(answer)


@row("Client.acquire", **durations(1))
async def acquire_vacant(scene: Scene, duration: str) -> Any:
    return scene.track(await (await scene.ready()).acquire(NAME, CALLER, duration=duration)).term


@row("Client.acquire", **durations(2))
async def acquire_queued(scene: Scene, duration: str) -> Any:
    lease = await alice(scene, duration)
    waiting = scene.start((await scene.connect()).acquire(NAME, CALLER, duration=duration))
    await asyncio.sleep(QUEUE_S)
    scene.begin()
    await lease.release()
    return scene.track(await waiting).term


@row("Client.lead", **durations(1))
async def lead(scene: Scene, duration: str) -> Any:
    """A copy of the request that the bad node handles later would find the lease vacant."""
    async with (await scene.ready()).lead(NAME, CALLER, duration=duration) as lease:
        return scene.track(lease).term


@row("elect", result=(2, [("alice", 1), (CALLER, 2)]))
async def elect_(scene: Scene) -> Any:
    lease = await alice(scene)
    leaders: asyncio.Queue[tuple[str, int]] = asyncio.Queue()
    started: asyncio.Queue[Lease] = asyncio.Queue()

    async def work(own: Lease) -> None:
        started.put_nowait(scene.track(own))
        await asyncio.Event().wait()

    client = await scene.connect()
    scene.start(elect(client, NAME, CALLER, on_started=work, on_new_leader=lambda *new: leaders.put(new), duration=60))
    first = await leaders.get()
    await asyncio.sleep(QUEUE_S)
    scene.begin()
    await lease.release()
    return (await started.get()).term, [first, await leaders.get()]


@row(**durations(1))
async def restarted_sidecar(scene: Scene, duration: str) -> Any:
    before = await exited(scene, duration)
    client = await scene.ready()
    return scene.track(await resume(client, NAME, before.nonce, duration=duration, left_s=50)).term


# --- holding and releasing -------------------------------------------------------------------------------------------


@row("Client.renew", "Lease.renew", **durations(True))
async def renew(scene: Scene, duration: str) -> Any:
    _, lease = await holding(scene, duration)
    scene.begin(is_renewal=True)
    return await lease.renew()


@row("Client.release", "Lease.release", **durations((True, 2)))
async def release(scene: Scene, duration: str) -> Any:
    _, lease = await holding(scene, duration)
    bob = await next_holder(scene, duration)
    scene.begin()
    return await lease.release(), await bob


@row("Client.release", "Client.close", **durations((True, 2)))
async def release_and_close(scene: Scene, duration: str) -> Any:
    client, lease = await holding(scene, duration)
    bob = await next_holder(scene, duration)
    scene.begin()
    is_free = await client.release(lease)
    await client.close()
    return is_free, await bob


@row("Client.release", **durations((True, ("granted", 2))))
async def release_and_try_acquire(scene: Scene, duration: str) -> Any:
    client, lease = await holding(scene, duration)
    scene.begin()
    return await lease.release(), granted(scene.track(await client.try_acquire(NAME, CALLER, duration=duration)))


@row("Client.release", **durations((True, ("vacant", 1))))
async def release_and_get(scene: Scene, duration: str) -> Any:
    client, lease = await holding(scene, duration)
    scene.begin()
    return await lease.release(), brief(await client.get(NAME))


@row("Client.release", lease=(LONG_LEASE, False))
async def release_by_name(scene: Scene, duration: str) -> Any:
    lease = await exited(scene, duration)
    return await (await scene.ready()).release(NAME, nonce=lease.nonce)


@row("Client.release_for", **durations((1, 2)))
async def release_for(scene: Scene, duration: str) -> Any:
    lease = await exited(scene, duration)
    bob = await next_holder(scene, duration)
    return await (await scene.ready()).release_for(NAME, lease.nonce), await bob


@row("Client.let_expire", result=2)
async def let_expire(scene: Scene) -> Any:
    client, lease = await holding(scene, "3s")
    bob = await next_holder(scene)
    scene.begin()
    client.let_expire(lease)
    return await bob


# --- operating -------------------------------------------------------------------------------------------------------


@row("Client.step_down", any_term=(None, (1, 2)), with_term=(1, (1, 2)))
async def step_down(scene: Scene, term: int | None) -> Any:
    """The holder releases when the call has returned. No copy of the request may reach the next holder."""
    lease = await alice(scene)
    bob = await next_holder(scene)
    asked = await (await scene.ready()).step_down(NAME, term=term)
    await lease.step_down_requested.wait()
    await lease.release()
    return asked, await bob


@row("Client.step_down", result=(1, 2))
async def step_down_obeyed_at_once(scene: Scene) -> Any:
    """The next term may begin before the request is repeated."""
    lease = await alice(scene)
    bob = await next_holder(scene)

    async def obey() -> None:
        await lease.step_down_requested.wait()
        await lease.release()

    scene.start(obey())
    return await (await scene.ready()).step_down(NAME), await bob


@row("Client.step_down", result=NotHolder)
async def step_down_ended_term(scene: Scene) -> Any:
    return await (await changed(scene)).step_down(NAME, term=1)


@row("Client.revoke", result=(1, 2))
async def revoke(scene: Scene) -> Any:
    lock = await alice(scene, NEVER)
    bob = await next_holder(scene, NEVER)
    term = await (await scene.ready()).revoke(NAME, 1)
    await lock.lost.wait()
    return term, await bob


@row("Client.declare", any_generation=(None, 2), after=(1, 2))
async def declare(scene: Scene, after: int | None) -> Any:
    return await (await declared_before(scene)).declare(NAME, duration=40, after=after)


@row("Client.declare", result=(1, 2))
async def declare_before_another(scene: Scene) -> Any:
    """A copy of the request that the bad node handles later would undo the next declaration."""
    return await (await scene.ready()).declare(NAME, duration=30), await scene.other.declare(NAME, duration=40)


@row("Client.withdraw", any_generation=(None, 2), after=(1, 2))
async def withdraw(scene: Scene, after: int | None) -> Any:
    return await (await declared_before(scene)).withdraw(NAME, after=after)


@row("Client.set_keys", result=(1, 2))
async def set_keys(scene: Scene) -> Any:
    """A copy of the request that the bad node handles later would bring back the old keys."""
    # No call reads the keys, but a write reveals their generation.
    scene.effect = partial(scene.other.set_keys, "issuer", "later", JWKS)
    return await (await scene.ready()).set_keys("issuer", "first", JWKS), await scene.effect()


@row("Quorum.confirm_locks")
async def confirm_locks(scene: Scene) -> Any:
    return await (await scene.ready()).quorum.confirm_locks(0)


# --- sets ------------------------------------------------------------------------------------------------------------


async def set_declared(scene: Scene, **kind: Any) -> None:
    """Declare a set, and make its declaration and one of its parts the effect."""
    await scene.other.declare(NAME, duration=LONG_LEASE, **kind)
    observe_set(scene)


def observe_set(scene: Scene) -> None:
    async def effect() -> Any:
        return await scene.other.declaration(NAME), brief(await scene.other.get(PART))

    scene.effect = effect


@row("Client.declare", keys=({"keys": True}, 1), shards=({"shards": SHARDS}, 1))
async def declare_set(scene: Scene, kind: dict[str, Any]) -> Any:
    observe_set(scene)
    return await (await scene.ready()).declare(NAME, **kind)


@row("Client.declare", omitted=(0, 2), changed=(SHARDS + 1, LeaseRefused))
async def declare_count(scene: Scene, count: int) -> Any:
    await set_declared(scene, shards=SHARDS)
    return await (await scene.ready()).declare(NAME, duration=40, shards=count)


@row("Client.withdraw", keys=({"keys": True}, 2), shards=({"shards": SHARDS}, 2))
async def withdraw_set(scene: Scene, kind: dict[str, Any]) -> Any:
    await set_declared(scene, **kind)
    return await (await scene.ready()).withdraw(NAME)


@row("Client.try_acquire", result=("granted", 1))
async def try_acquire_key_of_new_set(scene: Scene) -> Any:
    """The set is declared after the fault."""
    client = await scene.ready()
    await set_declared(scene, keys=True)
    return granted(await client.try_acquire(PART, CALLER))


@row("Client.acquire", result=2)
async def acquire_key_queued(scene: Scene) -> Any:
    await set_declared(scene, keys=True)
    lease = await scene.other.acquire(PART, "alice")
    waiting = scene.start((await scene.connect()).acquire(PART, CALLER))
    await asyncio.sleep(QUEUE_S)
    scene.begin()
    await lease.release()
    return (await waiting).term


def watch_semaphore(scene: Scene) -> None:
    """Make the holders of all keys the effect, so that a key which the call has left behind shows."""

    async def holders() -> dict[str, str]:
        return {one.name: one.holder.name for one in await scene.other.list(f"{NAME}/") if one.state == "held"}

    scene.effect = holders


@row("Client.slot", result=PART)
async def slot(scene: Scene) -> Any:
    await set_declared(scene, keys=True)
    watch_semaphore(scene)
    async with (await scene.ready()).slot(NAME, 1, CALLER) as lease:
        return lease.name


@row("Client.slot", result=(f"{NAME}/1", 2))
async def slot_queued(scene: Scene) -> Any:
    await set_declared(scene, keys=True)
    watch_semaphore(scene)
    _, lease = [await scene.other.acquire(f"{NAME}/{number}", "alice") for number in range(2)]
    client = await scene.connect()

    async def work() -> tuple[str, int]:
        async with client.slot(NAME, 2, CALLER) as own:
            return own.name, own.term

    waiting = scene.start(work())
    await asyncio.sleep(QUEUE_S)
    scene.begin()
    await lease.release()
    return await waiting


class Owners:
    """The candidates for the shards of one set. The effect is their terms, which reveal any needless move."""

    def __init__(self, scene: Scene) -> None:
        self._scene = scene
        self._leases: set[Lease] = set()
        self._taken = asyncio.Event()
        scene.effect = self._effect

    def join(self, client: Client, identity: str) -> asyncio.Task[Any]:
        """Start a candidate."""
        return self._scene.start(client.shards(NAME, identity, self._work))

    async def until(self, identity: str, count: int) -> list[int]:
        """Wait until a candidate works on this many shards, and return their terms."""
        while len(terms := [one.term for one in self._leases if one.identity == identity]) < count:
            self._taken.clear()
            await self._taken.wait()
        return sorted(terms)

    async def _work(self, shard: int, lease: Lease) -> None:
        self._leases.add(lease)
        self._taken.set()
        try:
            await asyncio.Event().wait()
        finally:
            self._leases.remove(lease)

    async def _effect(self) -> Any:
        return sorted((one.identity, one.term) for one in self._leases)


@row("Client.shards", result=[1, 1])
async def shards_alone(scene: Scene) -> Any:
    await set_declared(scene, shards=SHARDS)
    owners = Owners(scene)
    owners.join(await scene.ready(), CALLER)
    return await owners.until(CALLER, SHARDS)


@row("Client.shards", drained=(False, [2]), cancelled=(True, [2, 2]))
async def shards(scene: Scene, is_cancelled: bool) -> Any:
    """The caller owns all shards when bob joins."""
    await set_declared(scene, shards=SHARDS)
    owners = Owners(scene)
    caller = owners.join(await scene.connect(), CALLER)
    await owners.until(CALLER, SHARDS)
    scene.begin()
    owners.join(scene.other, "bob")
    if is_cancelled:
        caller.cancel()
    return await owners.until("bob", SHARDS if is_cancelled else 1)


# --- scheduled jobs --------------------------------------------------------------------------------------------------


class ConnectedCall(JobCall):
    """The call of a job, through the client that the scene has connected."""

    def __init__(self, job: Job, client: Client) -> None:
        super().__init__(job, Client(endpoint("1")), lambda level, text: None)
        self._client, self._is_connected = client, True
        self.period = Period.of(job.schedule.tick_at(START_S))


@row("once_per", first=(NO_STEP, 1), takeover=(1, 2), done=(SUCCEEDED, None))
async def once_per(scene: Scene, step: int) -> Any:
    """The result is the start under which the job has run. The record is written after the fault, if that is early."""

    async def effect() -> Any:
        return (await read_record(scene.other, NAME)).rank, brief(await scene.other.get(NAME))

    scene.effect = effect
    client = await scene.connect()
    await raise_record(scene.other, NAME, start_s=START_S, step=step, timeout_s=5)
    scene.begin()
    job = Job(name=NAME, identity=CALLER, schedule=Length(60), at_most_once=False, duration=LONG_LEASE)
    call = ConnectedCall(job, client)
    if (lease := await call.begin()) is None:
        return None
    started = call.record.step
    error = await call.finish(lease, is_success=True)
    await lease.release()
    return error or started
