"""The blocking client in a process that eventlet has patched. Each case needs a process of its own."""

import sys
import uuid
from collections.abc import Iterator
from itertools import product
from pathlib import Path

import pytest

from support.processes import Quorum
from support.program import Program
from support.tables import first_in_ci

PATCHES = {
    "first": "import eventlet; eventlet.monkey_patch()",
    "after the import": "from leaderlease import blocking; import eventlet; eventlet.monkey_patch()",
}
QUIET = "import warnings; warnings.simplefilter('ignore')\n"  # eventlet warns of itself, and of each fork.
PRELUDE = """
import asyncio, logging, os, sys, threading, time
from leaderlease import Elector, blocking, once_per

endpoint, name = sys.argv[1:]
"""
PROGRAMS = {
    "two clients": """
by_name = endpoint.replace("127.0.0.1", "localhost")
with blocking.connect(by_name, token=lambda: time.sleep(0), wait=30) as first:
    lost = threading.Event()
    lease = first.acquire(name, "alice", duration="1h", on_lost=lost.set)
    with blocking.connect(endpoint, wait=30) as second:
        assert not second.try_acquire(name, "bob", duration="1h")
        assert next(second.watch(name)).term == lease.term
        asking = eventlet.spawn(second.step_down, name)
        lease.ending.wait()
        asking.wait()
        assert asyncio._get_running_loop() is None and sys.get_asyncgen_hooks() == (None, None)
    assert lease.renew()
    first.let_expire(lease)
    lost.wait()
""",
    "first client closes first": """
first, second = (blocking.connect(endpoint, wait=30).__enter__() for _ in range(2))
first.close()
assert second.acquire(name, "alice", duration="1h").renew()
second.close()
""",
    "Electors and a job": """
electors = [Elector(f"{name}-{number}", endpoints=endpoint, duration="1h") for number in range(2)]
for elector in electors:
    elector.start()
job = once_per("1h", name, endpoints=endpoint)(lambda: 1)
assert electors[0].only(electors[1].only(job))() == 1
""",
    "overlapping jobs": """
together = threading.Barrier(3)
jobs = [once_per("1h", f"{name}-{number}", endpoints=endpoint)(lambda: together.wait()) for number in range(3)]
assert {thread.wait() for thread in [eventlet.spawn(job) for job in jobs]} == {0, 1, 2}
""",
    "async job": """
@once_per("1h", name, endpoints=endpoint)
async def job():
    return id(asyncio.current_task())

async def main():
    with blocking.connect(endpoint, wait=30) as client:
        assert await job() == id(asyncio.current_task()) and client.get(name)

asyncio.run(main())
""",
    "two loops wait in a task": """
arrived = threading.Barrier(2)

async def meet():
    loop, task = asyncio.get_running_loop(), asyncio.current_task()
    arrived.wait()  # as a log handler or a contended lock does
    assert (asyncio.get_running_loop(), asyncio.current_task()) == (loop, task)

with blocking.connect(endpoint, wait=30) as first, blocking.connect(endpoint, wait=30) as second:
    for thread in [eventlet.spawn(client._bridge.call, meet()) for client in (first, second)]:
        thread.wait()
""",
    "loop of the application stays": """
asyncio.set_event_loop(own := asyncio.new_event_loop())
with blocking.connect(endpoint, wait=30):
    assert asyncio.get_event_loop() is own
assert asyncio.get_event_loop() is own
""",
    "fork": """
with blocking.connect(endpoint, wait=30) as client:
    lease = client.acquire(name, "alice", duration="1h")
    parent = os.getpid()
    loop = client._bridge.loop
    loop.call_soon_threadsafe(lambda: os.getpid() == parent or print("the parent's loop runs in the child"))
    if (child := os.fork()) == 0:
        with blocking.connect(endpoint, wait=30) as own:
            assert own.verify(name, lease.term) and lease.lost.is_set()
        sys.exit()
    # Without the hub, because both processes would wait on the same epoll descriptor.
    assert eventlet.patcher.original("os").waitpid(child, 0)[1] == 0
    assert lease.renew()
""",
}


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Quorum]:
    with Quorum(tmp_path_factory.mktemp("quorum"), 1) as made:
        yield made


def run(source: str, nodes: Quorum, folder: Path) -> tuple[int, str]:
    program = Program("application", folder / "log")
    program.launch([sys.executable, "-P", "-c", QUIET + source, nodes.endpoints[0], f"shop/{uuid.uuid4().hex}"])
    return program.exit_code(), program.output


@pytest.mark.parametrize(("case", "patch"), first_in_ci(product(PROGRAMS, PATCHES)))
def test_event_loop_of_a_client_disturbs_no_other(nodes: Quorum, tmp_path: Path, case: str, patch: str) -> None:
    assert run(PATCHES[patch] + PRELUDE + PROGRAMS[case], nodes, tmp_path) == (0, "")


@pytest.mark.slow
def test_clients_work_on_the_asyncio_hub(nodes: Quorum, tmp_path: Path) -> None:
    hub = "import os; os.environ['EVENTLET_HUB'] = 'asyncio'\n"
    assert run(hub + PATCHES["first"] + PRELUDE + PROGRAMS["first client closes first"], nodes, tmp_path) == (0, "")
