"""When a candidate lists a set of shards again (P18): the real client and whole nodes, in virtual time."""

import asyncio
from collections.abc import AsyncIterator, Sequence

import pytest

from leaderlease import Client, QuorumUnavailable
from leaderlease.client.core.balance import is_at_rest
from leaderlease.client.shards.set_view import SetView
from leaderlease.wire.session import LeaseInfo
from support.served import ServedCluster, endpoint
from support.virtual_time import VirtualTime

NAME = "shop/queues"
SEAT = f"{NAME}/seat-0"
SETTLE_S = 0.1
"""Virtual time that is enough for a transition to arrive, and far less than the period of repairs."""


class Observer:
    """A view of a set with one shard, and the client of the shard's owner."""

    def __init__(self, client: Client, owner: Client) -> None:
        self.client = client
        self.owner = owner
        self.view = SetView(client, NAME, lambda name: None)

    async def seats(self, *, must_list: bool = False) -> list[int]:
        return list((await self.view.read(1, must_list=must_list)).seats)

    async def take_seat(self) -> None:
        await self.owner.acquire(SEAT, "alice")
        await asyncio.sleep(SETTLE_S)


@pytest.fixture
async def observer(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Observer]:
    """The set is at rest, so only a change makes the view list it."""
    time = VirtualTime(monkeypatch)
    cluster = ServedCluster(time)
    await cluster.listen()
    made = Observer(await cluster.client("observer", endpoint("1")), await cluster.client("owner", endpoint("2")))
    await made.owner.declare(NAME, shards=1, duration="1m")
    await made.owner.acquire(f"{NAME}/0", "alice")
    await made.seats()
    await asyncio.sleep(SETTLE_S)
    assert is_at_rest(await made.view.read(1, must_list=False))
    yield made
    made.view.close()
    await cluster.close()
    assert time.errors == []


@pytest.fixture
def late_answer(observer: Observer, monkeypatch: pytest.MonkeyPatch) -> None:
    """A seat is taken after the node has answered the next list, and the watch reports that before the list returns."""
    real = observer.client.list

    async def overtaken(prefix: str, *, recent: bool) -> Sequence[LeaseInfo]:
        monkeypatch.setattr(observer.client, "list", real)
        parts = await real(prefix, recent=recent)
        await observer.take_seat()
        return parts

    monkeypatch.setattr(observer.client, "list", overtaken)


@pytest.mark.usefixtures("late_answer")
async def test_p18_change_during_a_list_causes_another_list(observer: Observer) -> None:
    assert await observer.seats(must_list=True) == []
    assert await observer.seats() == [0]


@pytest.mark.usefixtures("late_answer")
async def test_p13_seat_that_is_granted_during_a_list_is_remembered_until_the_next_list(observer: Observer) -> None:
    assert await observer.seats(must_list=True) == []
    assert observer.view.granted == {SEAT}
    await observer.seats(must_list=True)
    assert observer.view.granted == set()


async def test_p18_change_before_a_failed_list_causes_another_list(
    observer: Observer, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(prefix: str, *, recent: bool) -> Sequence[LeaseInfo]:
        raise QuorumUnavailable("no majority answers")

    await observer.take_seat()
    with monkeypatch.context() as patch:
        patch.setattr(observer.client, "list", fail)
        with pytest.raises(QuorumUnavailable):
            await observer.seats()
    assert await observer.seats() == [0]
