"""Every way to leave a block, against every kind of block: who gets the time that ``check`` has allowed (H23).

The node is real, and the clients' clock moves only when a test moves it.
"""

import asyncio
import contextlib
import logging
import threading
import uuid
from collections.abc import Awaitable, Callable
from typing import NamedTuple

import anyio
import pytest

import leaderlease
from leaderlease import blocking
from support.processes import Quorum
from support.virtual_time import StoppedClock
from support.waiting import PATIENCE_S, until_async

AT_ONCE, WAITS, EXPIRES = "released at once", "released after the allowed time", "left to expire"


class Way(NamedTuple):
    """How a block ends, and what then happens to its lease.

    Attributes:
        error: What the body raises at its end.
        outside: What the test does to a body that waits. The body then catches its cancellation, or sees ``ending``.
        catches: A coroutine function that checks the lease, and catches a cancellation of its own making.
    """

    outcome: str
    error: Callable[[], BaseException] | None = None
    outside: str = ""
    need_s: float = 4
    releases: bool = False
    catches: Callable[[Callable[[], None]], Awaitable[None]] | None = None


async def timeout(check: Callable[[], None] = lambda: None) -> None:
    check()
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(0):
            await asyncio.Event().wait()


async def wait_for(check: Callable[[], None]) -> None:
    await asyncio.to_thread(check)
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(asyncio.Event().wait(), 0.001)


async def scope_of_anyio(check: Callable[[], None]) -> None:
    check()
    with anyio.move_on_after(0):
        await asyncio.Event().wait()


async def failed_task_group(check: Callable[[], None]) -> None:
    async def fail() -> None:
        raise OSError

    check()
    with contextlib.suppress(OSError):
        async with asyncio.TaskGroup() as group:
            group.create_task(fail())
            await asyncio.Event().wait()


async def timeout_in_another_task(check: Callable[[], None]) -> None:
    await asyncio.create_task(timeout(check))


async def thread_checks_after_timeout(check: Callable[[], None]) -> None:
    await timeout()
    await asyncio.to_thread(check)


async def timeout_before_check(check: Callable[[], None]) -> None:
    await timeout()
    check()


WAYS = {
    "return": Way(AT_ONCE),
    "release-and-error": Way(AT_ONCE, OSError, releases=True),
    "error": Way(WAITS, OSError, need_s=9),
    "error-without-check": Way(AT_ONCE, OSError, need_s=0),
    "group": Way(WAITS, lambda: ExceptionGroup("tasks", [OSError()])),
    "generator": Way(WAITS, GeneratorExit),
    "exit": Way(WAITS, SystemExit, need_s=8),
    "long-exit": Way(EXPIRES, SystemExit, need_s=9),
    "ctrl-c": Way(WAITS, KeyboardInterrupt),
    "cancellation": Way(WAITS, asyncio.CancelledError, outside="cancel"),
    "caught-cancellation": Way(WAITS, outside="cancel"),
    "replaced-cancellation": Way(WAITS, OSError, outside="cancel"),
    "caught-timeout": Way(WAITS, catches=timeout),
    "caught-timeout-and-release": Way(AT_ONCE, catches=timeout, releases=True),
    "timeout-before-check": Way(AT_ONCE, catches=timeout_before_check),
    "wait-for-after-check-in-thread": Way(WAITS, catches=wait_for),
    "scope-of-anyio": Way(WAITS, catches=scope_of_anyio),
    "failed-task-group": Way(WAITS, catches=failed_task_group),
    "timeout-in-another-task": Way(WAITS, catches=timeout_in_another_task),
    "thread-checks-after-timeout": Way(WAITS, catches=thread_checks_after_timeout),
    "exit-of-the-client": Way(EXPIRES, outside="close"),
}
IN_CI = (
    *("error", "caught-cancellation", "exit-of-the-client"),
    *("timeout-before-check", "timeout-in-another-task", "thread-checks-after-timeout"),
)


class Block:
    """One run of a body in some kind of block. Each kind is a method."""

    def __init__(self, endpoint: str, name: str, way: Way) -> None:
        self.endpoint, self.name, self.way = endpoint, name, way
        self.lease = self.client = None
        self.has_checked = threading.Event()

    def body(self, lease) -> None:
        self.check(lease)
        if self.way.outside:
            lease.ending.wait(PATIENCE_S)
        if self.way.releases:
            lease.release()
        self.end()

    async def async_body(self, lease) -> None:
        await self.check_in_task(lease)
        if self.way.outside:
            with contextlib.suppress(asyncio.CancelledError):
                await lease.ending.wait()
        if self.way.releases:
            await lease.release()
        self.end()

    def check(self, lease) -> None:
        self.lease = lease
        lease.check(self.way.need_s)
        self.has_checked.set()

    async def check_in_task(self, lease) -> None:
        if self.way.catches is None:
            self.check(lease)
        else:
            await self.way.catches(lambda: self.check(lease))

    def end(self) -> None:
        if self.way.error is not None:
            raise self.way.error()

    async def async_with(self) -> None:
        async with await self.client.acquire(self.name, "alice") as lease:
            await self.async_body(lease)

    async def async_stack(self) -> None:
        async with contextlib.AsyncExitStack() as stack:
            await self.async_body(await stack.enter_async_context(await self.client.try_acquire(self.name, "alice")))

    async def async_lead(self) -> None:
        async with self.client.lead(self.name, "alice") as lease:
            await self.async_body(lease)

    async def async_elect(self) -> None:
        await leaderlease.elect(self.client, self.name, "alice", on_started=self.async_body)

    async def async_shards(self) -> None:
        await self.client.shards(self.name, "alice", lambda _, lease: self.async_body(lease))

    async def async_once_per(self) -> None:
        @leaderlease.once_per("1h", self.name, endpoints=self.endpoint)
        async def job() -> None:
            await self.check_in_task(leaderlease.current_run()._checks.lease)
            if self.way.outside:
                with contextlib.suppress(asyncio.CancelledError):
                    await asyncio.Event().wait()
            self.end()

        await job()

    def blocking_with(self) -> None:
        with self.client.acquire(self.name, "alice") as lease:
            self.body(lease)

    def blocking_lead(self) -> None:
        with self.client.lead(self.name, "alice") as lease:
            self.body(lease)

    def blocking_elect(self) -> None:
        blocking.elect(self.client, self.name, "alice", on_started=self.body)

    def blocking_shards(self) -> None:
        self.client.shards(self.name, "alice", lambda _, lease: self.body(lease))

    def blocking_once_per(self) -> None:
        leaderlease.once_per("1h", self.name, endpoints=self.endpoint)(
            lambda: self.body(leaderlease.current_run()._checks.lease)
        )()

    def blocking_elector(self) -> None:
        with contextlib.closing(leaderlease.Elector(self.name, endpoints=self.endpoint)) as leader:
            leader.start()
            leader.only(lambda: self.body(leader.lease))()


KINDS = [name for name in vars(Block) if name.startswith(("async_", "blocking_")) and name != "async_body"]


def outcome_of(kind: str, way: Way, duration: str) -> str | None:
    """Return what must happen to the lease, or None if the table leaves this case out."""
    has_client = not kind.endswith(("once_per", "elector"))
    if (
        ((way.outside == "cancel" or way.catches) and kind.startswith("blocking"))
        or (way.outside == "close" and not has_client)
        or (way.outside == "close" and duration == "never")
        or (way.releases and kind.endswith("once_per"))
        or (way.releases and way.error is None and kind.endswith("shards"))  # It would take the shard again.
        or (duration == "never" and (not has_client or kind.endswith("shards")))
    ):
        return None
    if way.outside == "close":
        return WAITS if kind.endswith("shards") else EXPIRES  # ``close`` drains only shards.
    if kind == "blocking_elector" and way is WAYS["return"]:
        return WAITS  # An earlier job may have failed.
    return WAITS if duration == "never" and way.outcome == EXPIRES else way.outcome


CASES = [
    pytest.param(kind, way, duration, outcome, id=f"{kind}-{label}-{duration}", marks=marks)
    for kind in KINDS
    for label, way in WAYS.items()
    for duration in ("1h", "never")
    for marks in [() if label in IN_CI and (duration == "1h" or kind.endswith("with")) else pytest.mark.slow]
    if (outcome := outcome_of(kind, way, duration))
]


@pytest.fixture(scope="module")
def admin(tmp_path_factory):
    with Quorum(tmp_path_factory.mktemp("quorum"), 1) as quorum, blocking.connect(quorum.endpoints) as client:
        yield client


async def run(block: Block, kind: str) -> None:
    """Run a block with a client of its own. A task would raise an exit past the test, so drop every exception."""

    def in_thread() -> None:
        with contextlib.suppress(BaseException), blocking.connect(block.endpoint) as block.client:
            getattr(block, kind)()

    if kind.startswith("blocking"):
        await asyncio.to_thread(in_thread)
        return
    with contextlib.suppress(BaseException):
        async with leaderlease.connect(block.endpoint) as block.client:
            await getattr(block, kind)()


async def exit_beside(block: Block) -> None:
    """Leave the client's own block with an exit, as a main thread does while the body runs elsewhere."""

    def in_thread() -> None:
        with contextlib.suppress(SystemExit), contextlib.closing(block.client):
            raise SystemExit

    if isinstance(block.client, blocking.Client):
        await asyncio.to_thread(in_thread)
    else:
        await block.client.__aexit__(SystemExit, SystemExit(), None)


@pytest.mark.parametrize(("kind", "way", "duration", "outcome"), CASES)
async def test_h23_allowed_time_goes_to_nobody_else_unless_the_work_has_ended(
    admin, monkeypatch, caplog, kind, way, duration, outcome
):
    caplog.set_level(logging.INFO, "leaderlease.lease")  # A planned handover is no warning.
    clock = StoppedClock(monkeypatch)
    name = f"shop/{uuid.uuid4()}"
    admin.declare(name, duration=duration, shards=int(kind.endswith("shards")))
    block = Block(admin.endpoint, name, way)

    def is_held() -> bool:
        return admin.get(block.lease.name).holder is not None

    tasks = [asyncio.create_task(run(block, kind))]
    cancel = tasks[0].cancel  # bound before the block watches its task, as for a signal handler
    try:
        await until_async(block.has_checked.is_set)
        if way.outside == "cancel":
            cancel()
        elif way.outside == "close":
            tasks.append(asyncio.create_task(exit_beside(block)))
        if outcome == WAITS:
            await until_async(lambda: "check(need)" in caplog.text or block.lease.is_released)
            await clock.advance(way.need_s - 0.001)
            assert is_held()
            clock.now_s += 0.002
        await asyncio.wait_for(asyncio.gather(*tasks), PATIENCE_S)
        if outcome == EXPIRES:
            assert (is_held(), block.lease.is_released) == (True, False)
        else:
            await until_async(lambda: not is_held())  # An abandoned job releases in the background.
        assert outcome != AT_ONCE or "check(need)" not in caplog.text
    finally:
        clock.now_s += way.need_s + 1
        await asyncio.wait(tasks, timeout=PATIENCE_S)
