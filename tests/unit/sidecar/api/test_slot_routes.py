"""``limit`` and ``waited_ms`` of the sidecar's locks, with a real client and whole nodes in virtual time."""

import asyncio
import json
import logging
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from leaderlease import Client
from leaderlease.base.http.messages import HttpError
from leaderlease.base.parsing.names import stored_name
from leaderlease.client.semaphore import SLOTS_MAX
from leaderlease.pod.tasks import Tasks
from leaderlease.sidecar.api.locks import WAITING_MAX, LocksApi
from leaderlease.sidecar.config import SidecarConfig
from leaderlease.sidecar.locks.table import LockTable
from support.served import ServedCluster, endpoint, simulate
from support.virtual_time import clock

SET = "shop/slots"
PROMISE_S = 10


class Pod:
    """The locks of one sidecar."""

    def __init__(self, cluster: ServedCluster, client: Client) -> None:
        self.cluster, self.client = cluster, client
        tasks = Tasks("the sidecar", log=logging.getLogger(__name__), stop=lambda: None)
        self.table = LockTable(client, clock=clock, tasks=tasks, max_remaining_s=PROMISE_S)
        self.api = LocksApi(self.table, client, SidecarConfig((), locks=(SET, "shop/other"), identity="pod"))

    async def ask(self, name: str = "slots", **fields: object) -> dict[str, Any]:
        try:
            response = await self.api.acquire(json.dumps({"name": name, **fields}).encode())
        except HttpError as error:
            response = error.response()
        return {"status": response.status, **json.loads(response.body)}

    async def held(self) -> list[str]:
        await asyncio.sleep(0.1)
        return [info.name for info in await self.client.list(f"{SET}/") if info.holder is not None]


def play(scenario: Callable[[Pod], Awaitable[None]]) -> None:
    async def run(cluster: ServedCluster) -> None:
        client = await cluster.client("pod", endpoint("1"))
        await client.declare(SET, keys=True, duration="60s")
        pod = Pod(cluster, client)
        try:
            await scenario(pod)
        finally:
            pod.table.close()

    simulate(run)


def test_simultaneous_requests_get_all_slots_and_no_more() -> None:
    async def scenario(pod: Pod) -> None:
        answers = await asyncio.gather(*(pod.ask(limit=3, wait="0ms") for _ in range(5)))
        assert [(one["status"], one.get("slot")) for one in answers] == [
            (200, 0),
            (200, 1),
            (200, 2),
            *[(423, None)] * 2,
        ]
        assert (await pod.ask(limit=3, wait="1500ms"))["status"] == 423
        waiting = asyncio.create_task(pod.ask(limit=3, wait="5s"))
        await asyncio.sleep(1)
        assert (await pod.api.release(answers[1]["id"])).status == 200
        assert (await waiting)["slot"] == 1
        assert await pod.held() == [f"{SET}/{number}" for number in range(3)]

    play(scenario)


@pytest.mark.parametrize("fields", [{"name": "slots/0"}, {"limit": 1}], ids=["key", "slot"])
def test_deadline_after_a_long_wait_is_usable_and_not_after_the_promise(fields: dict[str, Any]) -> None:
    async def scenario(pod: Pod) -> None:
        other = await pod.client.acquire(f"{SET}/0", "other")
        asked_ms = clock().boot_ms
        waiting = asyncio.create_task(pod.ask(wait="60s", **fields))
        await asyncio.sleep(5 * PROMISE_S + 0.0007)  # The fraction would be rounded up.
        await other.release()
        lock = await waiting
        left_ms = asked_ms + lock["waited_ms"] + lock["remaining_ms"] - clock().boot_ms
        assert isinstance(lock["waited_ms"], int)
        assert PROMISE_S * 1000 - 2 < left_ms <= PROMISE_S * 1000
        await asyncio.sleep(left_ms / 1000 - 0.0001)
        assert pod.api.refresh(lock["id"]).status == 200

    play(scenario)


@pytest.mark.parametrize(
    ("name", "key"),
    [("shop/slots", "0"), ("slots/tenant-7", "tenant-7/0"), ("shop/slots/ann@example.org", "ann@example.org/0")],
)
def test_slot_is_the_key_with_its_number(name: str, key: str) -> None:
    async def scenario(pod: Pod) -> None:
        assert (await pod.ask(name, limit=1))["slot"] == 0
        assert await pod.held() == [stored_name(f"{SET}/{key}")]

    play(scenario)


def test_bad_requests_for_a_slot_are_refused() -> None:
    async def scenario(pod: Pod) -> None:
        for limit in (0, -1, 1.5, SLOTS_MAX + 1, 10**30, "3", True, [3]):
            answer = await pod.ask(limit=limit)
            assert answer["status"] == 400
            assert all(part in answer["error"] for part in ("limit", repr(limit), str(SLOTS_MAX)))
        for name, status in {"": 400, "slots/": 400, "slots/" + "k" * 507: 400, "no": 404, "no/key": 404}.items():
            assert (await pod.ask(name, limit=1))["status"] == status, name
        assert (await pod.ask("other", limit=1))["status"] == 403
        await pod.client.declare("shop/other", shards=4)
        assert (await pod.ask("other", limit=1, wait=5))["status"] == 403

    play(scenario)


@pytest.mark.slow
def test_waiters_for_a_slot_are_limited_and_leave_nothing_when_they_disconnect() -> None:
    async def scenario(pod: Pod) -> None:
        other = await pod.client.acquire(f"{SET}/0", "other")
        waiting = [asyncio.create_task(pod.ask(limit=1, wait=60)) for _ in range(WAITING_MAX)]
        await asyncio.sleep(10)
        assert (await pod.ask(limit=1, wait=1))["status"] == 429
        assert all(task.cancel() for task in waiting)
        await other.release()
        assert not await pod.held()
        assert pod.api.is_unused

    play(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("wait", [0, 1, 5])
def test_request_for_a_slot_without_a_majority_is_unavailable(wait: int) -> None:
    async def scenario(pod: Pod) -> None:
        for member in "23":
            pod.cluster.crash(member)
        asked_ms = clock().boot_ms
        assert (await pod.ask(limit=3, wait=wait))["status"] == 503
        assert clock().boot_ms - asked_ms < (wait + 10) * 1000

    play(scenario)
