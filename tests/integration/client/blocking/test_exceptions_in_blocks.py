"""An exception leaves a blocking block: the time that ``check`` has allowed goes to no other holder."""

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Callable
from typing import Any

import gevent
import pytest

from leaderlease import Elector, blocking
from leaderlease.client.interruption import EXIT_WAIT_MAX_S, Interruption
from support.fakenode import FakeNode, FakeQuorum
from support.refusals import names
from support.virtual_time import StoppedClock
from support.waiting import PATIENCE_S, until_async

NAME = "shop/billing"
OTHER = "shop/mails"


class Shutdown(SystemExit):
    """The exit of a framework."""


def during(first: BaseException, second: BaseException) -> BaseException:
    second.__context__ = first
    return second


ERRORS: dict[str, Callable[[], BaseException]] = {
    "error": lambda: TimeoutError("the write timed out"),
    "generator": GeneratorExit,
    "gevent": gevent.Timeout,
    "group": lambda: ExceptionGroup("tasks", [OSError()]),
}
EXITS: dict[str, Callable[[], BaseException]] = {
    "exit": SystemExit,
    "interrupt": KeyboardInterrupt,
    "greenlet": gevent.GreenletExit,
    "subclass": Shutdown,
    "group": lambda: BaseExceptionGroup("tasks", [OSError(), BaseExceptionGroup("inner", [SystemExit()])]),
    "cleanup": lambda: during(SystemExit(), OSError("the cleanup has failed")),
}


class Holder:
    """Runs blocks in threads, under a clock that the test moves."""

    def __init__(self, client: blocking.Client, caplog: pytest.LogCaptureFixture) -> None:
        self.client = client
        self.leases: list[blocking.Lease] = []
        self._caplog = caplog
        caplog.set_level(logging.INFO, "leaderlease")

    def run(self, program: Callable[[], object]) -> asyncio.Future[BaseException | None]:
        """Start a program, and return the exception with which it ends."""

        def catch() -> BaseException | None:
            try:
                program()
            except BaseException as error:
                return error
            return None

        return asyncio.ensure_future(asyncio.wait_for(asyncio.to_thread(catch), PATIENCE_S))

    def fail(self, form: str, error: BaseException, need: float) -> asyncio.Future[BaseException | None]:
        def work(lease: blocking.Lease) -> None:
            self.leases.append(lease)
            lease.check(need)
            raise error

        def program() -> None:
            if form == "elect":
                blocking.elect(self.client, NAME, "alice", on_started=work, duration="1h")
            else:
                with getattr(self.client, form)(NAME, "alice", duration="1h") as lease:
                    work(lease)

        return self.run(program)

    def waits(self) -> list[str]:
        return [message for message in self._caplog.messages if "waits up to" in message]

    def warnings(self) -> list[str]:
        records = self._caplog.records
        return [one.getMessage() for one in records if one.levelno >= logging.WARNING and "check(need)" in one.message]


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> StoppedClock:
    return StoppedClock(monkeypatch)


@pytest.fixture
async def holder(node: FakeNode, clock: StoppedClock, caplog: pytest.LogCaptureFixture) -> AsyncIterator[Holder]:
    client = await asyncio.to_thread(blocking.connect(node.endpoint).__enter__)
    yield Holder(client, caplog)
    await asyncio.to_thread(client.close)


@pytest.mark.parametrize(
    ("make", "need"),
    [
        *(pytest.param(make, 9, id=kind) for kind, make in ERRORS.items()),
        pytest.param(SystemExit, 8, id="exit"),
    ],
)
async def test_h23_block_waits_for_the_checked_time_and_names_its_exception(
    holder: Holder, clock: StoppedClock, make: Any, need: float
) -> None:
    ended = holder.fail("lead", error := make(), need)
    await until_async(holder.warnings)
    await clock.advance(need - 0.001)
    [lease] = holder.leases
    assert (lease.is_released, lease.lost.is_set(), ended.done()) == (False, False, False)
    clock.now_s += 0.002
    assert await ended is error
    assert lease.is_released
    [warning] = holder.warnings()
    names(warning, NAME, type(error).__name__, f"{need:.1f} s")


@pytest.mark.parametrize(
    ("form", "kind"), [*(("lead", kind) for kind in EXITS), ("acquire", "exit"), ("elect", "exit")]
)
async def test_h23_exit_with_more_than_8_s_left_lets_the_lease_expire(
    holder: Holder, quorum: FakeQuorum, form: str, kind: str
) -> None:
    error = EXITS[kind]()
    assert type(await holder.fail(form, error, 8.001)) is type(error)
    [lease] = holder.leases
    assert lease.lost.is_set()
    await asyncio.to_thread(lease.release)
    await asyncio.to_thread(holder.client.close)
    assert quorum.lease(NAME).holder is not None
    [warning] = await until_async(holder.warnings)
    names(warning, NAME, type(error).__name__, "3600 s", "lock delay")
    assert kind != "cleanup" or "SystemExit" in warning


async def test_exit_without_a_checked_time_releases_at_once(holder: Holder) -> None:
    await holder.fail("lead", SystemExit(), 0)
    assert (holder.leases[0].is_released, holder.warnings()) == (True, [])


@pytest.mark.parametrize(("outer_need", "is_released"), [(8, True), (9, False)])
async def test_waits_of_nested_blocks_add_up_to_at_most_8_s_at_an_exit(
    holder: Holder, clock: StoppedClock, outer_need: float, is_released: bool
) -> None:
    def program() -> None:
        with contextlib.ExitStack() as stack:
            for name, need in ((OTHER, outer_need), (NAME, 5)):
                holder.leases.append(stack.enter_context(holder.client.lead(name, "alice", duration="1h")))
                holder.leases[-1].check(need)
            raise SystemExit

    ended = holder.run(program)
    # Without a second wait, the clock must stand still: the client would find that the work has ended meanwhile.
    for warnings, step_s in ((1, 5), (2, 4 if is_released else 0)):
        await until_async(lambda count=warnings: len(holder.warnings()) == count)
        clock.now_s += step_s
    await ended
    assert [lease.is_released for lease in holder.leases] == [is_released, True]


async def test_h23_block_that_is_never_left_lets_its_lease_expire_and_says_so(
    holder: Holder, quorum: FakeQuorum
) -> None:
    block = holder.client.lead(NAME, "alice", duration="1h")
    lease = await asyncio.to_thread(block.__enter__)
    lease.check(1)
    del block
    await until_async(lease.lost.is_set)
    names((await until_async(holder.warnings))[0], NAME, "lock delay")
    assert quorum.lease(NAME).holder is not None


@pytest.mark.parametrize("duration", ["1h", "never"])
async def test_interrupted_wait_lets_a_lease_expire_and_releases_a_permanent_lock_later(
    holder: Holder, quorum: FakeQuorum, clock: StoppedClock, monkeypatch: pytest.MonkeyPatch, duration: str
) -> None:
    lease = await asyncio.to_thread(holder.client.acquire, NAME, "alice", duration=duration)
    lease.check(0.01)

    def interrupted(work: Any, *, is_kept: bool) -> None:
        work.close()
        raise KeyboardInterrupt

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt), lease:
        patch.setattr(holder.client._bridge, "call", interrupted)
    if duration == "never":
        clock.now_s += 1
        await until_async(lambda: quorum.lease(NAME).holder is None)
    else:
        await until_async(lease.ending.is_set)
        assert quorum.lease(NAME).holder is not None


def test_exit_that_the_program_has_survived_does_not_shorten_its_last_one() -> None:
    survived = Interruption.by(KeyboardInterrupt())
    survived.count_wait(7)
    assert Interruption.at_exit().limit_s == EXIT_WAIT_MAX_S - 7
    survived.exit.seen_s -= EXIT_WAIT_MAX_S + 1
    assert Interruption.at_exit().limit_s == EXIT_WAIT_MAX_S


@pytest.fixture
async def leader(node: FakeNode, clock: StoppedClock) -> AsyncIterator[Elector]:
    """An Elector whose job has raised an exception after it was allowed 9 s."""
    made = Elector(NAME, endpoints=node.endpoint, duration="1h")
    made.start()
    with pytest.raises(ZeroDivisionError):
        await asyncio.to_thread(made.only(lambda: (made.lease.check(9), 1 / 0)))
    yield made
    clock.now_s += 10
    await asyncio.to_thread(made.close)


async def test_h23_elector_that_is_closed_during_a_handover_keeps_waiting_and_says_so_once(
    holder: Holder, leader: Elector, clock: StoppedClock
) -> None:
    await asyncio.to_thread(holder.client.step_down, NAME)
    await until_async(holder.waits)
    closed = holder.run(leader.close)
    await clock.advance(8.999)
    assert (leader.lease.is_released, leader.lease.lost.is_set()) == (False, False)
    clock.now_s += 0.002
    await closed
    assert leader.lease.is_released
    assert (len(holder.waits()), holder.warnings()) == (1, [])


@pytest.mark.parametrize("is_waiting", [False, True])
async def test_h23_elector_that_is_closed_by_an_exit_lets_its_lease_expire(
    holder: Holder, leader: Elector, quorum: FakeQuorum, is_waiting: bool
) -> None:
    def program() -> None:
        with contextlib.closing(leader):
            raise SystemExit

    if is_waiting:
        await asyncio.to_thread(holder.client.step_down, NAME)
        await until_async(holder.waits)
    assert isinstance(await holder.run(program), SystemExit)
    assert quorum.lease(NAME).holder is not None
    await until_async(lambda: "lock delay" in "".join(holder.warnings()))
