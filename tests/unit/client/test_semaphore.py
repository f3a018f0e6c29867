"""``Client.slot``, with real clients and whole nodes in virtual time."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from typing import Any

import pytest

from leaderlease import Client, ConfigError, ConnectionFailed, Lease, LeaseLost, LeaseRefused
from leaderlease.base.parsing.names import stored_name
from leaderlease.client.campaigner import Campaigner
from leaderlease.client.jobs.recorder import loop_s
from leaderlease.client.semaphore import PASSING_LOOK_S, SLOTS_MAX
from leaderlease.wire.session import Waits
from support.refusals import names, raises
from support.served import ServedCluster, endpoint, simulate

SET = "shop/slots"
QUEUE = f"{SET}/queue"
LIMIT = 3
SLOTS = [f"{SET}/{number}" for number in range(LIMIT)]


class Scene:
    """Two clients at different nodes. The leases outlast each test, so a leak does not expire."""

    def __init__(self, cluster: ServedCluster, client: Client, other: Client) -> None:
        self.cluster, self.client, self.other = cluster, client, other
        self.blocks = AsyncExitStack()

    async def use(self, name: Any = SET, limit: Any = LIMIT, timeout: float | None = None) -> str:
        """Enter a block, leave it at once, and return its slot."""
        async with self.client.slot(name, limit, "alice", timeout=timeout) as slot:
            return slot.name

    async def fill(self) -> list[Lease]:
        return [await self.other.acquire(name, "bob") for name in SLOTS]

    async def waiter(self) -> asyncio.Task[str]:
        task = asyncio.create_task(self.use())
        await asyncio.sleep(1)
        assert not task.done()
        return task

    async def held(self) -> list[str]:
        await asyncio.sleep(1)
        return [info.name for info in await self.other.list(f"{SET}/") if info.holder is not None]


def play(scenario: Callable[[Scene], Awaitable[None]]) -> None:
    async def run(cluster: ServedCluster) -> None:
        scene = Scene(cluster, await cluster.client("alice", endpoint("1")), await cluster.client("bob", endpoint("2")))
        await scene.client.declare(SET, keys=True, duration="10m")
        async with scene.blocks:
            await scenario(scene)
        assert not Campaigner.of(scene.client).provisional

    simulate(run)


def test_caller_beyond_the_limit_waits_and_gets_the_first_free_slot_without_polling() -> None:
    async def scenario(scene: Scene) -> None:
        taken = await scene.fill()
        for timeout in (0, 0.5, 5):
            began_s = loop_s()
            with raises(TimeoutError, SET, "3"):
                await scene.use(timeout=timeout)
            assert loop_s() - began_s == pytest.approx(timeout, abs=0.05)
        waiter = await scene.waiter()
        began_s = loop_s()
        await taken[1].release()
        assert await waiter == SLOTS[1]
        assert loop_s() - began_s < 0.05
        assert await scene.held() == [SLOTS[0], SLOTS[2]]

    play(scenario)


@pytest.mark.parametrize("timeout", [0, pytest.param(0.001, marks=pytest.mark.slow)])
@pytest.mark.parametrize(("limit", "delay_ms"), [(3, 1), pytest.param(40, 10, marks=pytest.mark.slow)])
def test_simultaneous_callers_that_do_not_wait_fill_all_slots(timeout: float, limit: int, delay_ms: int) -> None:
    async def scenario(scene: Scene) -> None:
        scene.cluster.delay(delay_ms)
        calls = [one.slot(SET, limit, "x", timeout=timeout) for one in (scene.client, scene.other) * (limit // 2 + 2)]
        found = await asyncio.gather(*map(scene.blocks.enter_async_context, calls), return_exceptions=True)
        slots = sorted(one.name for one in found if isinstance(one, Lease))
        assert slots == sorted(f"{SET}/{number}" for number in range(limit)) == await scene.held()
        assert sum(isinstance(one, TimeoutError) for one in found) == len(calls) - limit

    play(scenario)


def test_bad_limit_or_name_is_refused() -> None:
    async def scenario(scene: Scene) -> None:
        for limit in (0, -1, 2.5, SLOTS_MAX + 1, "3", True, None):
            with raises(ConfigError, "limit", repr(limit), str(SLOTS_MAX)):
                await scene.use(limit=limit)
        for name in ("slots", f"{SET}/", f"{SET}/{'k' * 507}", None):
            with raises(ConfigError, "lease name"):
                await scene.use(name)
        await scene.client.declare("shop/single")
        await scene.client.declare("shop/shards", shards=4)
        for name in ("shop/single", "shop/shards", "shop/shards/0"):
            for timeout in (0, None):
                with raises(LeaseRefused, name.removesuffix("/0"), "semaphore", "keys"):
                    await scene.use(name, timeout=timeout)

    play(scenario)


def test_closing_the_client_of_a_waiter_releases_the_queue() -> None:
    async def scenario(scene: Scene) -> None:
        await scene.fill()
        waiter = await scene.waiter()
        await scene.client.close()
        with pytest.raises(ConnectionFailed):
            await waiter
        assert await scene.held() == SLOTS

    play(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("key", ["tenant-7", "ann@example.org", "k" * 506])
def test_key_has_a_semaphore_of_its_own(key: str) -> None:
    async def scenario(scene: Scene) -> None:
        await scene.fill()
        await scene.other.acquire(f"{SET}/{key}/0", "bob")
        assert await scene.use(f"{SET}/{key}", SLOTS_MAX, timeout=0) == stored_name(f"{SET}/{key}/1")
        assert await scene.other.get(f"{SET}/{key}/queue") is not None

    play(scenario)


@pytest.mark.slow
def test_name_may_be_in_the_own_namespace(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(scene: Scene) -> None:
        assert await scene.use("./slots") == SLOTS[0]

    monkeypatch.setenv("LEADERLEASE_NAMESPACE", "shop")
    play(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("is_full", [False, True])
@pytest.mark.parametrize("after_ms", range(20))
def test_cancellation_at_any_moment_leaves_no_key_held(after_ms: int, is_full: bool) -> None:
    async def scenario(scene: Scene) -> None:
        if is_full:
            taken = await scene.fill()
            task = await scene.waiter()
            await asyncio.gather(*(slot.release() for slot in taken))
        else:
            task = asyncio.create_task(scene.use())
        await asyncio.sleep(after_ms / 1000)
        task.cancel()
        await asyncio.wait({task})
        assert not await scene.held()

    play(scenario)


@pytest.mark.slow
def test_caller_that_does_not_wait_lets_an_earlier_one_take_the_last_slot() -> None:
    async def scenario(scene: Scene) -> None:
        turn = await scene.other.acquire(QUEUE, "bob")
        late = asyncio.create_task(scene.use(limit=1, timeout=0))
        await asyncio.sleep(3 * PASSING_LOOK_S)
        slot = await scene.other.acquire(SLOTS[0], "bob", timeout=0)
        with pytest.raises(TimeoutError):
            await late
        await slot.release()
        assert await scene.use(limit=1, timeout=0) == SLOTS[0]  # This time bob stays in the queue.
        await turn.release()
        assert not await scene.held()

    play(scenario)


@pytest.mark.slow
def test_caller_that_loses_the_queue_still_gets_a_slot() -> None:
    async def scenario(scene: Scene) -> None:
        taken = await scene.fill()
        waiter = await scene.waiter()
        (turn,) = Campaigner.of(scene.client).leases.values()
        scene.client.let_expire(turn)
        await taken[2].release()
        assert await waiter == SLOTS[2]

    play(scenario)


@pytest.mark.slow
def test_pause_refuses_a_waiter_and_frees_the_queue() -> None:
    async def scenario(scene: Scene) -> None:
        await scene.fill()
        waiter = await scene.waiter()
        await scene.other.declare(SET, duration="10m", mode="Paused")
        with raises(LeaseRefused, SET):
            await waiter
        assert await scene.held() == SLOTS

    play(scenario)


@pytest.mark.slow
def test_block_is_cancelled_when_its_slot_is_asked_to_step_down() -> None:
    async def scenario(scene: Scene) -> None:
        with pytest.raises(LeaseLost):  # noqa: PT012
            async with scene.client.slot(SET, 1, "alice") as slot:
                await scene.other.step_down(slot.name)
                await asyncio.sleep(60)
        assert not await scene.held()

    play(scenario)


@pytest.mark.slow
def test_wait_outlasts_an_outage_and_a_timeout_does_not() -> None:
    async def scenario(scene: Scene) -> None:
        for member in "23":
            scene.cluster.crash(member)
        for timeout in (0, 0.5, 5):
            with raises(TimeoutError, SET):
                await scene.use(timeout=timeout)
        waiter = await scene.waiter()
        await asyncio.sleep(30)
        for member in "23":
            scene.cluster.restart(member)
        assert await waiter == SLOTS[0]

    play(scenario)


@pytest.mark.slow
@pytest.mark.parametrize(("cause", "level"), [("full", "INFO"), ("own", "WARNING"), ("blocked", "WARNING")])
def test_waiter_says_why_once(cause: str, level: str, caplog: pytest.LogCaptureFixture) -> None:
    async def scenario(scene: Scene) -> None:
        for name in SLOTS:
            await (scene.client if cause == "own" else scene.other).acquire(name, "bob")
        waiter = await scene.waiter()
        if cause == "blocked":  # as after a recovery that has lost the declaration
            campaigns = Campaigner.of(scene.client).requester.core.campaigns
            for request in campaigns.at_node.asks:
                campaigns.on_waits(Waits(request, f"{SET} waits for an administrator"))
        await asyncio.sleep(120)
        assert waiter.cancel()
        await asyncio.wait({waiter})

    caplog.set_level(logging.INFO, "leaderlease.lease")
    play(scenario)
    (record,) = (one for one in caplog.records if one.name == "leaderlease.lease" and one.pathname.count("/client/"))
    assert record.levelname == level
    names(record.getMessage(), SET)
