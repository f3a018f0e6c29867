"""What ``lead``, ``elect`` and ``release`` do in both clients. Every test runs once with each of them."""

import asyncio
import copy
import ctypes
import inspect
import threading
import time
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from typing import Any
from unittest import mock

import pytest
import pytest_asyncio

import leaderlease
from leaderlease import blocking
from leaderlease.wire import session as wire
from leaderlease.wire.codec import NODE
from support.fakenode import FakeNode, FakeQuorum
from support.virtual_time import StoppedClock
from support.waiting import POLL_S, until_async

NAME = "shop/billing"
Body = Callable[[Any], Awaitable[Any]]


class Async:
    """Runs the body of a test with the async client."""

    connect: Callable[[str], Any] = staticmethod(leaderlease.connect)

    def __init__(self, endpoint: str) -> None:
        self.client = self.connect(endpoint)

    async def open(self) -> None:
        await self.client.__aenter__()

    async def call(self, method: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
        result = method(*arguments, **options)
        return await result if inspect.isawaitable(result) else result

    async def block(self, context: Any, body: Body) -> Any:
        async with context as lease:
            return await body(lease)

    async def lead(self, body: Body, **options: Any) -> Any:
        return await self.block(self.client.lead(NAME, "alice", **options), body)

    async def hold(self, body: Body, **options: Any) -> Any:
        return await self.block(await self.call(self.client.acquire, NAME, "alice", **options), body)

    async def elect(self, body: Body, **options: Any) -> None:
        await leaderlease.elect(self.client, NAME, "alice", on_started=body, **options)

    def interrupt(self, task: asyncio.Task[Any]) -> None:
        task.cancel()


class Blocking(Async):
    """Runs the blocking client's calls in threads. A block waits there for its body, which runs in the test's loop."""

    connect = staticmethod(blocking.connect)

    async def open(self) -> None:
        self._loop = asyncio.get_running_loop()
        await self.call(self.client.__enter__)

    async def call(self, method: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
        return await asyncio.to_thread(method, *arguments, **options)

    async def block(self, context: Any, body: Body) -> Any:
        def program() -> Any:
            with context as lease:
                return self._run(body, lease)

        return await self.call(program)

    async def elect(self, body: Body, **options: Any) -> None:
        await self.call(blocking.elect, self.client, NAME, "alice", on_started=partial(self._run, body), **options)

    def interrupt(self, task: asyncio.Task[Any]) -> None:
        """Raise an exception in the thread of the block, as a signal handler would."""
        ctypes.pythonapi.PyThreadState_SetAsyncExc(self._thread, ctypes.py_object(asyncio.CancelledError))

    def _run(self, body: Any, lease: blocking.Lease) -> Any:
        self._thread = ctypes.c_ulong(threading.get_ident())
        running = asyncio.run_coroutine_threadsafe(body(lease), self._loop)
        try:
            while not running.done():
                time.sleep(POLL_S)
            return running.result()
        finally:
            running.cancel()


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> StoppedClock:
    return StoppedClock(monkeypatch)


@pytest_asyncio.fixture(params=[Async, Blocking])
async def sdk(request: pytest.FixtureRequest, node: FakeNode, clock: StoppedClock) -> AsyncIterator[Async]:
    made = request.param(node.endpoint)
    await made.open()
    yield made
    await made.call(made.client.close)


async def take_away(quorum: FakeQuorum, lease: Any) -> None:
    """End the term at the node, and wait until the holder knows."""
    quorum.lease(NAME).holder = None
    quorum.nodes[0].push(wire.Lost(NAME, lease.nonce, "another holder has it"))
    await until_async(lease.lost.is_set)


@pytest.mark.parametrize("form", ["lead", "hold", "elect"])
async def test_block_holds_the_lease_and_releases_it_at_once_on_normal_exit(
    sdk: Async, quorum: FakeQuorum, form: str
) -> None:
    leases = []

    async def work(lease: Any) -> None:
        leases.append(lease)
        assert (lease.term, lease.name, lease.identity, lease.duration) == (1, NAME, "alice", 3)
        assert 2 < lease.remaining() < 3
        lease.check(need=2)
        assert await sdk.call(sdk.client.verify, NAME, 1)
        assert quorum.lease(NAME).holder is not None

    await getattr(sdk, form)(work, duration="3s")
    assert (quorum.lease(NAME).holder, leases[0].remaining(), leases[0].is_released) == (None, 0, True)
    with pytest.raises(leaderlease.LeaseLost, match="released"):
        leases[0].check()


async def test_lead_waits_until_elected(sdk: Async, quorum: FakeQuorum) -> None:
    held = await sdk.call(sdk.client.acquire, NAME, "bob")
    waiting = asyncio.create_task(sdk.lead(lambda lease: asyncio.sleep(0, lease.term)))
    await quorum.received(wire.AcquireRequest, 2)
    await sdk.call(held.release)
    assert await waiting == 2


@pytest.mark.parametrize("form", ["lead", "hold", "elect"])
async def test_exception_propagates_after_the_release_and_a_failed_check_delays_nothing(
    sdk: Async, quorum: FakeQuorum, form: str
) -> None:
    async def work(lease: Any) -> None:
        lease.check()
        with pytest.raises(leaderlease.LeaseLost, match=r"100\.000 s"):
            lease.check(need=100)
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        await getattr(sdk, form)(work)
    assert quorum.lease(NAME).holder is None


@pytest.mark.parametrize("form", ["lead", "hold", "elect"])
@pytest.mark.parametrize("duration", ["3s", "never"])
async def test_work_that_releases_its_own_lease_runs_once_and_raises_nothing(
    sdk: Async, quorum: FakeQuorum, form: str, duration: str
) -> None:
    async def work(lease: Any) -> None:
        assert lease.term == 1
        lease.check(need=2)
        assert await sdk.call(lease.release, "bob")
        assert quorum.lease(NAME).holder is None

    await getattr(sdk, form)(work, duration=duration)
    assert [one.successor for _, one in quorum.log if isinstance(one, wire.ReleaseRequest)] == ["bob"]


@pytest.mark.parametrize(
    ("how", "reason"), [("taken", "another holder"), ("late", "in time"), ("closed", "closed"), ("expire", "expire")]
)
async def test_lead_raises_lease_lost_however_the_lease_was_lost(
    sdk: Async, quorum: FakeQuorum, clock: StoppedClock, how: str, reason: str
) -> None:
    async def work(lease: Any) -> None:
        lease.check(need=2)
        match how:
            case "taken":
                await take_away(quorum, lease)
            case "late":
                clock.now_s += lease.duration
            case "closed":
                await sdk.call(sdk.client.close)
            case _:
                await sdk.call(sdk.client.let_expire, lease)

    with pytest.raises(leaderlease.LeaseLost, match=reason):
        await sdk.lead(work)
    await asyncio.sleep(0)  # A cancellation that was meant for the block would arrive here.


async def test_lead_block_does_not_run_if_the_lease_is_lost_with_its_grant(sdk: Async, node: FakeNode) -> None:
    def grant_and_end(connection: Any, request: wire.AcquireRequest) -> None:
        both: list[Any] = []
        connection.push = both.append
        connection.grant(request)
        del connection.push
        connection.transport.write(NODE.encode([*both, wire.Lost(NAME, request.holder.nonce, "gone")]))

    async def work(lease: Any) -> None:
        raise AssertionError("the work began")

    node.answers[wire.AcquireRequest] = grant_and_end
    with pytest.raises(leaderlease.LeaseLost, match=NAME):
        await sdk.lead(work)


@pytest.mark.parametrize("how", ["lost", "asked to step down"])
async def test_elect_starts_the_work_again_after_a_term_has_ended(sdk: Async, quorum: FakeQuorum, how: str) -> None:
    calls: list[Any] = []
    leaders: list[tuple[str, int]] = []

    async def work(lease: Any) -> None:
        calls.append(lease.term)
        if lease.term == 2:
            await until_async(lambda: ("alice", 2) in leaders)
        elif how == "lost":
            await take_away(quorum, lease)
        else:
            await sdk.call(sdk.client.step_down, NAME, "bob")
            await until_async(lease.ending.is_set)

    await sdk.elect(work, on_stopped=lambda: calls.append("stopped"), on_new_leader=lambda *who: leaders.append(who))
    assert calls == [1, "stopped", 2, "stopped"]
    assert (await quorum.received(wire.ReleaseRequest)).successor == ("" if how == "lost" else "bob")


async def test_release_raises_only_for_permanent_locks_when_there_is_no_majority(sdk: Async, node: FakeNode) -> None:
    """A timed lease expires anyway, but a permanent lock stays held, so the caller must be informed."""
    timed = await sdk.call(sdk.client.acquire, NAME, "alice", duration="3s")
    lock = await sdk.call(sdk.client.acquire, "shop/lock", "alice", duration="never")
    node.answers[wire.ReleaseRequest] = lambda connection, message: connection.push(
        wire.Failed(message.request, "quorum", "1 of 3 nodes answers, 2 are needed")
    )
    assert not await sdk.call(timed.release)
    assert timed.remaining() == 0
    with pytest.raises(leaderlease.OutcomeUnknown):
        await sdk.call(lock.release)
    assert (await sdk.call(timed.release), await sdk.call(lock.release)) == (False, False)


async def test_second_release_is_true_once_a_node_has_confirmed_the_first(sdk: Async, node: FakeNode) -> None:
    lease = await sdk.call(sdk.client.acquire, NAME, "alice")
    asked: list[tuple[Any, wire.ReleaseRequest]] = []
    node.answers[wire.ReleaseRequest] = lambda *request: asked.append(request)
    assert not await sdk.call(sdk.client.release, lease, timeout=0.01)
    assert not await sdk.call(lease.release)
    await until_async(lambda: asked)
    connection, request = asked[0]
    connection.push(wire.Done(request.request, lease.term))
    # The node answers in order.
    await sdk.call(sdk.client.get, NAME)
    assert await sdk.call(lease.release)


@pytest.mark.parametrize(
    ("how", "duration", "is_free"),
    [("released", "1h", True), ("let_expire", "1h", False), ("lost", "1h", False), ("lost", "never", True)],
)
async def test_release_is_false_for_a_lease_that_is_left_to_expire(
    sdk: Async, quorum: FakeQuorum, how: str, duration: str, is_free: bool
) -> None:
    lease = await sdk.call(sdk.client.acquire, NAME, "alice", duration=duration)
    if how == "let_expire":
        await sdk.call(sdk.client.let_expire, lease)
    elif how == "lost":
        await take_away(quorum, lease)
    results = [await sdk.call(lease.release), await sdk.call(sdk.client.release, lease)]
    await sdk.call(sdk.client.close)
    assert [*results, await sdk.call(lease.release)] == [is_free] * 3


async def test_another_client_can_release_a_lease_and_a_closed_one_has_nothing_to_release(
    sdk: Async, quorum: FakeQuorum, node: FakeNode
) -> None:
    other = type(sdk)(node.endpoint)
    await other.open()
    first, second = [await other.call(other.client.acquire, name, "alice") for name in (NAME, "shop/second")]
    assert await sdk.call(sdk.client.release, first)
    await other.call(other.client.close)
    assert (await other.call(first.release), await other.call(second.release)) == (True, False)
    assert [lease.holder is None for lease in quorum.leases.values()] == [True, False]


async def interrupted(sdk: Async, form: str, how: str, duration: str = "1h") -> tuple[Any, asyncio.Task[Any]]:
    """Interrupt a block whose checks allow 1 s of work, and return when it waits for that work."""
    leases = []

    async def work(lease: Any) -> None:
        await asyncio.to_thread(lease.check, need=1)
        lease.check(need=0.1)
        leases.append(lease)
        if how == "exception":
            raise ZeroDivisionError
        await asyncio.Event().wait()

    task = asyncio.create_task(getattr(sdk, form)(work, duration=duration))
    (lease,) = await until_async(lambda: leases)
    if how == "cancellation":
        sdk.interrupt(task)
    await until_async(lambda: lease.remaining() == 0)
    assert not lease.is_released
    return lease, task


@pytest.mark.parametrize("form", ["lead", "hold", "elect"])
@pytest.mark.parametrize(("how", "duration"), [("cancellation", "1h"), ("exception", "1h"), ("cancellation", "never")])
async def test_h23_interrupted_block_releases_only_after_the_work_that_was_checked(
    sdk: Async, quorum: FakeQuorum, clock: StoppedClock, form: str, how: str, duration: str
) -> None:
    lease, task = await interrupted(sdk, form, how, duration)
    with pytest.raises(leaderlease.LeaseLost):
        lease.check(need=0.1)
    await clock.advance(0.999)
    assert not lease.is_released
    clock.now_s += 0.002
    with pytest.raises(ZeroDivisionError if how == "exception" else asyncio.CancelledError):
        await task
    assert quorum.lease(NAME).holder is None


@pytest.mark.parametrize("form", ["lead", "hold", "elect"])
async def test_h23_lease_expires_if_the_wait_for_the_work_is_interrupted(
    sdk: Async, quorum: FakeQuorum, node: FakeNode, form: str
) -> None:
    lease, task = await interrupted(sdk, form, "cancellation")
    sdk.interrupt(task)
    with pytest.raises(asyncio.CancelledError):
        await task
    await until_async(lambda: lease.lost.is_set() and not node.connections[0].tenures.nonces)
    assert not await sdk.call(lease.release)
    assert quorum.lease(NAME).holder is not None


async def test_h23_permanent_lock_is_released_later_if_the_wait_is_interrupted(
    sdk: Async, quorum: FakeQuorum, clock: StoppedClock
) -> None:
    lease, task = await interrupted(sdk, "lead", "cancellation", "never")
    clock.now_s += 0.99
    sdk.interrupt(task)
    with pytest.raises(asyncio.CancelledError):
        await task
    await clock.advance(0.009)
    assert not lease.is_released
    clock.now_s += 0.002
    await quorum.received(wire.ReleaseRequest)


@pytest.mark.parametrize("how", ["release", "close"])
async def test_explicit_release_and_close_end_the_wait_for_the_work(sdk: Async, quorum: FakeQuorum, how: str) -> None:
    lease, task = await interrupted(sdk, "lead", "exception")
    await sdk.call(lease.release if how == "release" else sdk.client.close)
    with pytest.raises(ZeroDivisionError):
        await task
    assert (quorum.lease(NAME).holder is None) == (how == "release")


@pytest.mark.parametrize("wrap", [weakref.proxy, copy.copy])
async def test_client_takes_a_proxy_or_a_copy_of_a_lease(sdk: Async, quorum: FakeQuorum, wrap: Any) -> None:
    lease = await sdk.call(sdk.client.acquire, NAME, "alice")
    assert await sdk.call(sdk.client.release, wrap(lease))
    assert quorum.lease(NAME).holder is None
    lease = await sdk.call(sdk.client.acquire, NAME, "alice")
    await sdk.call(sdk.client.let_expire, wrap(lease))
    assert lease.remaining() == 0


@pytest.mark.parametrize("method", ["renew", "release"])
async def test_lease_calls_the_method_of_its_client_which_an_application_may_override(sdk: Async, method: str) -> None:
    lease = await sdk.call(sdk.client.acquire, NAME, "alice")
    with mock.patch.object(sdk.client, method, return_value=False) as replaced:
        assert not await sdk.call(getattr(lease, method))
    assert [call.args for call in replaced.call_args_list] == [(lease,)]
