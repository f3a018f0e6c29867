"""The work queue deduplicates keys, processes each key in one worker at a time, and retries failures."""

import asyncio

import pytest

from leaderlease.controller.kube.queue import BACKOFF_FIRST_S, BACKOFF_MAX_S, OVERDUE_MAX, Queue


async def settle() -> None:
    """Let every task run until it blocks."""
    for _ in range(20):
        await asyncio.sleep(0)


async def test_key_added_repeatedly_is_processed_once() -> None:
    queue: Queue[str] = Queue()
    looks: list[str] = []

    async def look(key: str) -> float | None:
        looks.append(key)
        return None

    for _ in range(10):
        queue.add("a")
        queue.add("b")
    worker = asyncio.create_task(queue.work(look))
    await settle()
    assert not worker.done()
    worker.cancel()
    assert looks == ["a", "b"]


async def test_key_added_during_processing_is_processed_again_but_not_concurrently() -> None:
    queue: Queue[str] = Queue()
    busy, looks, gate = 0, 0, asyncio.Event()

    async def look(key: str) -> float | None:
        nonlocal busy, looks
        busy, looks = busy + 1, looks + 1
        assert busy == 1
        await gate.wait()
        busy -= 1
        return None

    workers = [asyncio.create_task(queue.work(look)) for _ in range(3)]
    queue.add("a")
    await settle()
    queue.add("a")
    await asyncio.sleep(0)
    gate.set()
    await settle()
    for worker in workers:
        assert not worker.done()
        worker.cancel()
    assert looks == 2


async def test_urgent_keys_are_processed_before_other_queued_keys() -> None:
    """A key also gets priority if it becomes urgent while it is queued or being processed."""
    queue: Queue[str] = Queue()
    looks: list[str] = []
    gate = asyncio.Event()

    async def look(key: str) -> float | None:
        looks.append(key)
        await gate.wait()
        return None

    worker = asyncio.create_task(queue.work(look))
    for key in "abcd":
        queue.add(key)
    await settle()
    assert looks == ["a"]
    queue.add("a", is_urgent=True)
    queue.add("c", is_urgent=True)
    queue.add("e", is_urgent=True)
    queue.add("e")
    gate.set()
    await settle()
    assert not worker.done()
    worker.cancel()
    assert looks == ["a", "a", "c", "e", "b", "d"]


async def test_adding_a_key_again_skips_its_retry_backoff() -> None:
    """The delay doubles after each failure, up to a limit, and is reset by a success."""
    queue: Queue[str] = Queue()
    pauses = [queue._backoff_s("a") for _ in range(20)]
    assert BACKOFF_FIRST_S / 2 <= pauses[0] <= BACKOFF_FIRST_S
    assert BACKOFF_MAX_S / 2 <= pauses[-1] <= BACKOFF_MAX_S
    looks = 0

    async def look(key: str) -> float | None:
        nonlocal looks
        looks += 1
        return 1000.0 if looks == 1 else None

    worker = asyncio.create_task(queue.work(look))
    queue.add("a")
    await settle()
    assert (looks, len(queue)) == (1, 1)
    queue.add("a")
    await settle()
    assert (looks, len(queue)) == (2, 0)
    assert "a" not in queue._failures
    worker.cancel()
    queue.stop()


async def test_scheduled_routine_check_does_not_count_toward_queue_depth() -> None:
    queue: Queue[str] = Queue()
    queue.add_later("a", 60, is_routine=True)
    queue.add_later("b", 60)
    assert len(queue) == 1
    queue.add("a")
    assert len(queue) == 2
    queue.stop()
    assert len(queue) == 0


@pytest.mark.parametrize("delays_s", [(3_600, 0), (0, 3_600)])
async def test_key_scheduled_twice_uses_the_shorter_delay(delays_s: tuple[float, float]) -> None:
    """The periodic check of a Service name conflict must not delay a handover that is due sooner."""
    queue: Queue[str] = Queue()
    for delay_s in delays_s:
        queue.add_later("a", delay_s, is_routine=True)
    await settle()
    assert len(queue) == 1
    queue.stop()


async def order_of(queue: Queue[str]) -> list[str]:
    """Return the order in which one worker gets the keys."""
    keys: list[str] = []

    async def look(key: str) -> None:
        keys.append(key)

    worker = asyncio.create_task(queue.work(look))
    await settle()
    worker.cancel()
    return keys


async def test_tenants_are_served_round_robin() -> None:
    """A failover does not wait until all the new leases of another tenant are declared."""
    queue: Queue[str] = Queue(lambda key: key[0])
    for key in ("a1", "a2", "a3", "b1"):
        queue.add(key, is_urgent=True)
    assert await order_of(queue) == ["a1", "b1", "a2", "a3"]


@pytest.mark.parametrize(("bound_s", "order"), [(3_600, ["a1", "a2", "b1"]), (0, ["a1", "b1", "a2"])])
async def test_urgent_keys_of_one_tenant_cannot_starve_other_tenants(
    monkeypatch: pytest.MonkeyPatch, bound_s: float, order: list[str]
) -> None:
    """Without a limit, a tenant whose pods keep changing would block status updates for all tenants."""
    monkeypatch.setattr("leaderlease.controller.kube.queue.GIVE_WAY_MAX_S", bound_s)
    queue: Queue[str] = Queue(lambda key: key[0])
    for key in ("a1", "a2", "b1"):
        queue.add(key, is_urgent=key < "b")
    assert queue.must_give_way("b1") == bool(bound_s)
    assert await order_of(queue) == order


async def test_key_that_gives_way_keeps_its_place_but_a_key_that_changed_does_not() -> None:
    queue: Queue[str] = Queue()
    keys: list[str] = []

    async def look(key: str) -> None:
        keys.append(key)
        if keys == ["changes"]:
            queue.add(key)
        elif keys == ["changes", "gives way"]:
            queue.add("urgent", is_urgent=True)
            queue.give_way(key)

    for key in ("changes", "gives way", "last"):
        queue.add(key)
    worker = asyncio.create_task(queue.work(look))
    await settle()
    worker.cancel()
    assert (keys, len(queue)) == (["changes", "gives way", "urgent", "gives way", "last", "changes"], 0)


@pytest.mark.parametrize(("bound_s", "overdue"), [(3_600, 0), (0, OVERDUE_MAX)])
async def test_a_few_workers_process_overdue_keys_while_urgent_keys_wait(
    monkeypatch: pytest.MonkeyPatch, bound_s: float, overdue: int
) -> None:
    """Otherwise, leases that keep changing leader would stop all status updates in their namespace."""
    monkeypatch.setattr("leaderlease.controller.kube.queue.OVERDUE_S", bound_s)
    queue: Queue[str] = Queue()
    taken: list[tuple[str, bool]] = []

    async def look(key: str) -> None:
        taken.append((key.split()[0], queue.must_give_way(key)))
        await asyncio.Event().wait()

    count = OVERDUE_MAX + 2
    for kind in ("quiet", "urgent"):
        for number in range(2 * count):
            queue.add(f"{kind} {number}", is_urgent=kind == "urgent")
    workers = [asyncio.create_task(queue.work(look)) for _ in range(count)]
    await settle()
    for worker in workers:
        worker.cancel()
    assert taken == [("quiet", False)] * overdue + [("urgent", True)] * (count - overdue)
