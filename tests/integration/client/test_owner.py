"""Using a client from a forked process, another event loop or the client's own thread."""

import asyncio
import subprocess
import sys
import threading
from collections.abc import Iterator
from typing import Any

import pytest

import leaderlease
from leaderlease import blocking
from support.durations import LONG_LEASE
from support.fakenode import FakeNode, FakeQuorum

NAME = "shop/billing"

FORK = """
import os, sys
import leaderlease
from leaderlease import blocking

def refused(call, *arguments):
    try:
        call(*arguments)
    except leaderlease.LeaderLeaseError as error:
        return f"process {os.getppid()}" in str(error)
    return False

with blocking.connect(sys.argv[1]) as client, client.lead("shop/billing", "master", duration=sys.argv[2]) as lease:
    child = os.fork()
    if not child:
        assert lease.remaining() == 0
        assert lease.lost.is_set() and lease.ending.is_set()
        assert all([refused(lease.check), refused(lease.release), refused(client.get, "shop/billing")])
        assert refused(client.acquire, "shop/other", "child") and refused(client.__enter__)
    else:
        assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0
        lease.check()
        assert client.verify("shop/billing", lease.term)
print("child" if not child else "parent", "left its blocks", flush=True)
"""


@pytest.fixture
def quorum_in_thread() -> Iterator[str]:
    """Yield the endpoint of a node that runs in its own thread and event loop."""
    loop, made = asyncio.new_event_loop(), FakeQuorum()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    node = asyncio.run_coroutine_threadsafe(made.node(), loop).result()
    yield node.endpoint
    asyncio.run_coroutine_threadsafe(made.close(), loop).result()
    loop.call_soon_threadsafe(loop.stop)
    thread.join()
    loop.close()


@pytest.mark.parametrize("duration", ["30s", "never"])
async def test_forked_child_does_not_inherit_the_leases_of_its_parent(node: FakeNode, duration: str) -> None:
    """Only the parent renews the lease. The child exits normally without affecting the parent."""
    command = (sys.executable, "-W", "ignore", "-c", FORK, node.endpoint, duration)
    process = await asyncio.create_subprocess_exec(*command, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    out, errors = await process.communicate()
    assert (process.returncode, errors.decode()) == (0, "")
    assert out.decode().splitlines() == ["child left its blocks", "parent left its blocks"]


def test_call_from_another_event_loop_is_rejected(quorum_in_thread: str) -> None:
    """The test simulates a module-level client that is used in a second ``asyncio.run`` call."""
    client = leaderlease.connect(quorum_in_thread)

    async def enter() -> None:
        await client.__aenter__()

    async def use(call: Any) -> None:
        with pytest.raises(leaderlease.ConnectionFailed, match="event loop"):
            await call()

    with asyncio.Runner() as first, asyncio.Runner() as second:
        first.run(enter())
        for call in (lambda: client.try_acquire(NAME, "alice"), client.status, client.close, client.__aenter__):
            second.run(use(call))
        first.run(client.close())


def test_client_context_can_be_reentered_after_exit(quorum_in_thread: str) -> None:
    """A module-level client can be entered once in each ``asyncio.run``."""
    client = leaderlease.connect(quorum_in_thread)

    async def work() -> int:
        async with client:
            with pytest.raises(leaderlease.ConfigError, match="already in use"):
                await client.__aenter__()
            async with client.lead(NAME, "alice", duration=LONG_LEASE) as lease:
                return lease.term

    first = asyncio.run(work())
    assert asyncio.run(work()) == first + 1


async def test_blocking_call_from_client_thread_is_rejected(node: FakeNode) -> None:
    """A blocking call from the client's own background thread would deadlock."""
    told: list[str] = []

    def program() -> None:
        client = blocking.connect(node.endpoint, token=lambda: token())

        def token() -> str:
            try:
                client.status()
            except leaderlease.ConnectionFailed as error:
                told.append(str(error))
            return ""

        with client:
            assert client.status().name == "n"

    await asyncio.to_thread(program)
    assert "thread" in told[0]
