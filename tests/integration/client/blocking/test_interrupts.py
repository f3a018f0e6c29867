"""The blocking SDK leaks no lease after an asynchronous exception, such as one from a signal handler."""

import asyncio
import itertools
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from types import FrameType
from typing import Any

import pytest

from leaderlease.client.blocking import client as blocking
from leaderlease.paxos.lease import Holder
from leaderlease.wire import session as wire
from support.fakenode import FakeNode, FakeQuorum
from support.program import Program

NAME = "jobs/nightly"
CODE = "/leaderlease/client/"
LOCKS = ("/threading.py", "/concurrent/futures/", "/asyncio/")
"""The modules in which a blocking call can wait.

An exception raised in these modules must not leak a lock that the client's background thread needs.
"""
QUESTIONS_MAX = 100
STANDBY = f"""
import signal, sys, threading
from leaderlease.client.blocking import client as blocking

def take_sigterm():
    signal.sigwait([signal.SIGUSR1])
    signal.raise_signal(signal.SIGTERM)

signal.signal(signal.SIGTERM, lambda *_: sys.exit(5))
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
threading.Thread(target=take_sigterm, daemon=True).start()
with blocking.connect(sys.argv[1]) as client:
    client.acquire("{NAME}", "standby")
"""
"""A program that waits for the lease. On SIGUSR1, it delivers SIGTERM to a thread other than the main thread."""


class SoftTimeLimit(Exception):
    """An asynchronous exception like those that Celery and notebooks raise in running code."""


class Interrupts:
    """Raises one exception when the thread reaches the nth traced line or function return.

    Attributes:
        where: The function and line at which the exception was raised, or "" if it has not been raised.
    """

    def __init__(self, point: int) -> None:
        self.where = ""
        self._left = point

    def __enter__(self) -> None:
        self._before = sys.gettrace()
        sys.settrace(self._trace)

    def __exit__(self, *exception: object) -> None:
        sys.settrace(self._before)

    def _trace(self, frame: FrameType, event: str, arg: object) -> Any:
        is_lock = any(part in frame.f_code.co_filename for part in LOCKS)
        if not (is_lock or CODE in frame.f_code.co_filename) or frame.f_code.co_name == "__del__":
            return None  # Python reports exceptions in finalizers and continues
        if event == "line" or (is_lock and event == "return"):
            if not self._left:
                self.where = f"{frame.f_code.co_qualname}, line {frame.f_lineno}"
                raise SoftTimeLimit
            self._left -= 1
        return self._trace


def lead(client: blocking.Client, interrupts: Interrupts) -> None:
    """Enter and exit a ``client.lead`` block with interrupts enabled."""
    with interrupts, client.lead(NAME, "worker"):
        pass


def acquire(client: blocking.Client, interrupts: Interrupts) -> None:
    """Acquire a lease with interrupts enabled, then release it."""
    with interrupts:
        lease = client.acquire(NAME, "worker")
    client.release(lease)


def try_acquire(client: blocking.Client, interrupts: Interrupts) -> None:
    """Acquire a lease without waiting and with interrupts enabled, then release it."""
    with interrupts:
        lease = client.try_acquire(NAME, "worker")
    assert isinstance(lease, blocking.Lease)
    client.release(lease)


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")  # it was interrupted before it could be
@pytest.mark.parametrize("job", [lead, acquire, try_acquire])
async def test_interrupt_at_any_line_does_not_leak_the_lease(
    node: FakeNode, job: Callable[[blocking.Client, Interrupts], None]
) -> None:
    """The process survives the interrupt, so it would keep renewing a leaked lease and block other candidates."""

    def program() -> int:
        with blocking.connect(node.endpoint) as client:
            for point in itertools.count():
                interrupts = Interrupts(point)
                with suppress(SoftTimeLimit):
                    job(client, interrupts)
                if not interrupts.where:
                    return point
                states = (client.get(NAME) for _ in range(QUESTIONS_MAX))
                assert any(found is None or found.state == "vacant" for found in states), interrupts.where
        raise AssertionError

    assert await asyncio.to_thread(program) > 10


async def test_standby_handles_signal_delivered_to_another_thread(
    quorum: FakeQuorum, node: FakeNode, tmp_path: Path
) -> None:
    """The kernel may deliver a signal to any thread, but Python runs handlers only in the main thread."""
    quorum.take(NAME, Holder("bob", "", "b" * 32))
    standby = Program("the standby", tmp_path / "log")
    standby.launch([sys.executable, "-c", STANDBY, node.endpoint])
    try:
        await quorum.received(wire.AcquireRequest)
        standby.signal(signal.SIGUSR1)
        assert await asyncio.to_thread(standby.exit_code) == 5
    finally:
        standby.kill()
    await quorum.received(wire.CancelRequest)
