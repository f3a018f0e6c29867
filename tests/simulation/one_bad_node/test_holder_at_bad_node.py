"""Transfers and revocations reach a holder or a successor whose own node is bad, whatever the lease duration."""

import asyncio
import contextlib
from functools import partial
from typing import Any

import pytest

from leaderlease import Client, LeaseLost
from simulation.one_bad_node.cells import ALL_ENDPOINTS, FAULTS, REQUEST, ROUTES, Scene, play
from simulation.one_bad_node.rows import NEVER, QUEUE_S
from support.durations import LONG_LEASE
from support.nodes import NAME

HEALTHY_S = 0.2


async def lead(scene: Scene, client: Client, duration: str) -> None:
    with contextlib.suppress(LeaseLost):
        async with client.lead(NAME, "alice", duration=duration) as lease:
            scene.track(lease)
            await asyncio.Event().wait()


async def wait_for_ending(scene: Scene, client: Client, duration: str) -> None:
    async with scene.track(await client.acquire(NAME, "alice", duration=duration)) as lease:
        await lease.ending.wait()


async def wait_for_request(scene: Scene, client: Client, duration: str) -> None:
    async with scene.track(await client.try_acquire(NAME, "alice", duration=duration)) as lease:
        await lease.step_down_requested.wait()


async def transfer(hold: Any, duration: str, successor: str, is_shared: bool, scene: Scene) -> tuple[int, int]:
    """With ``is_shared``, the candidate and the caller are at the bad node, too."""

    async def connect(name: str) -> Client:
        return await (scene.cluster.client(name, *ROUTES[ALL_ENDPOINTS]) if is_shared else scene.elsewhere())

    scene.start(hold(scene, await scene.connect(), duration))
    await asyncio.sleep(QUEUE_S)
    bob = scene.start((await connect("bob")).acquire(NAME, "bob", duration=duration))
    administrator = await connect("administrator")
    await asyncio.sleep(QUEUE_S)
    scene.begin()
    return await administrator.step_down(NAME, successor), scene.track(await bob).term


@pytest.mark.parametrize("route", ROUTES)
@pytest.mark.parametrize("duration", [LONG_LEASE, NEVER])
@pytest.mark.parametrize("fault", ["frozen", "cut-off"])
@pytest.mark.parametrize("hold", [lead, wait_for_ending, wait_for_request])
def test_holder_is_asked_to_step_down_soon(hold: Any, fault: str, duration: str, route: str) -> None:
    found = play(partial(transfer, hold, duration, "", False), FAULTS[fault], REQUEST, route)
    assert found.result == (1, 2)
    assert found.took_s <= HEALTHY_S + FAULTS[fault].delay_s


@pytest.mark.parametrize("successor", ["", "bob"])
@pytest.mark.parametrize("duration", ["3s", LONG_LEASE, NEVER])
@pytest.mark.parametrize("fault", [name for name, fault in FAULTS.items() if REQUEST in fault.moments])
def test_transfer_succeeds_if_all_parties_are_at_the_bad_node(fault: str, duration: str, successor: str) -> None:
    found = play(partial(transfer, lead, duration, successor, True), FAULTS[fault], REQUEST)
    assert found.result == (1, 2)
    assert found.took_s <= HEALTHY_S + FAULTS[fault].delay_s


@pytest.mark.parametrize("route", ROUTES)
@pytest.mark.parametrize("fault", ["killed", "frozen", "cut-off"])
def test_named_successor_at_the_bad_node_gets_the_lease(fault: str, route: str) -> None:
    async def transfer_to_second_candidate(scene: Scene) -> str:
        scene.start(lead(scene, scene.other, LONG_LEASE))
        await asyncio.sleep(QUEUE_S)
        clients = {"bob": await scene.elsewhere(), "carol": await scene.connect()}
        waiting = [scene.start(client.acquire(NAME, name, duration=LONG_LEASE)) for name, client in clients.items()]
        await asyncio.sleep(HEALTHY_S)
        scene.begin()
        await scene.other.step_down(NAME, "carol")
        done, _ = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
        return done.pop().result().identity

    found = play(transfer_to_second_candidate, FAULTS[fault], REQUEST, route)
    assert found.result == "carol"
    assert found.took_s <= HEALTHY_S + FAULTS[fault].delay_s


@pytest.mark.parametrize("route", ROUTES)
@pytest.mark.parametrize("fault", [name for name, fault in FAULTS.items() if REQUEST in fault.moments])
def test_holder_of_a_permanent_lock_learns_of_a_revocation_soon(fault: str, route: str) -> None:
    async def revoke(scene: Scene) -> bool:
        lock = await (await scene.connect()).acquire(NAME, "alice", duration=NEVER)
        await asyncio.sleep(QUEUE_S)
        scene.begin()
        await scene.other.revoke(NAME, lock.term)
        return await lock.lost.wait()

    found = play(revoke, FAULTS[fault], REQUEST, route)
    assert found.result is True
    assert found.took_s <= HEALTHY_S + FAULTS[fault].delay_s
