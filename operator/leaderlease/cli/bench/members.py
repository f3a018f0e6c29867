"""``leaderlease bench`` scenarios that change the quorum's membership or need a large number of stored leases."""

import asyncio
import contextlib
import secrets
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Final

from leaderlease.cli.bench.scenarios import Bench, Load, fresh, peak_mib
from leaderlease.client import sdk
from leaderlease.client.blocking.client import connect
from leaderlease.errors import QuorumUnavailable
from leaderlease.local.quorum import LocalNode, LocalQuorum
from leaderlease.node.storage.sqlite import open_storage
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Holder, Value
from leaderlease.paxos.register import LEASE, Record

WAIT_S: Final = 300.0
"""Timeout for a node to start, and for a learner to catch up."""
LOOK_S: Final = 0.2
FILL_BATCH: Final = 10_000
"""Number of records written to disk in one batch."""


def change(bench: Bench) -> dict[str, float]:
    """Measure how adding and removing a member affects clients that hold many short leases."""
    learner = _caught_up(bench)
    with connect(bench.endpoints) as client, _measure_clients(bench) as measured:
        client.quorum.add(learner.name)
        client.quorum.remove(learner.name)
    return measured


def catch_up(bench: Bench) -> dict[str, float]:
    """Measure how long a joining node takes to copy the quorum's data, and how much the copying slows clients."""
    _fill(bench, bench.sizes.catch_up_registers)
    _, before = _rate_during(bench, lambda: time.sleep(bench.sizes.cycle_s))
    seconds, during = _rate_during(bench, lambda: _caught_up(bench))
    return {"seconds": seconds, "slowed_percent": 100 * (1 - during / before)}


def start(bench: Bench) -> dict[str, float]:
    """Measure how long a node that stores many leases takes to become ready after it is killed and restarted."""
    return {"seconds": _restart_s(_fill(bench, bench.sizes.start_registers))}


def vacant(bench: Bench) -> dict[str, float]:
    """Measure what many vacant leases cost a node: its start, its memory, and the pauses while a watch reads them."""
    count = bench.sizes.vacant_registers
    quorum = _fill(bench, count)
    start_s = _restart_s(quorum)
    load = _start_steady_load(bench)
    try:
        asyncio.run(_watch_all(quorum.nodes[0].endpoint, count))
        pause_ms = max(load.result()["pauses_ms"].values())
    finally:
        load.kill()
    return {"start": start_s, "peak_mib": max(map(peak_mib, quorum.nodes)), "pause": pause_ms}


def compact(bench: Bench) -> dict[str, float]:
    """Measure the compaction of many released leases while clients hold many short leases."""
    _fill(bench, bench.sizes.compact_registers)
    with connect(bench.endpoints) as client, _measure_clients(bench) as measured:
        started = time.monotonic()
        client.quorum.compact()
        measured["seconds"] = time.monotonic() - started
    measured["peak_mib"] = max(map(peak_mib, bench.nodes))
    measured["left"] = 0
    for endpoint in bench.endpoints:
        with connect(endpoint) as client:
            measured["left"] += len(client.list("dead/"))
    return measured


MEMBER_SCENARIOS: Final[Mapping[str, Callable[[Bench], dict[str, float]]]] = {
    "change": change,
    "catch-up": catch_up,
    "start": start,
    "vacant": vacant,
    "compact": compact,
}
"""The membership scenarios by name. All of them need a local quorum."""


async def _watch_all(endpoint: str, count: int) -> None:
    """Read the initial states of the leases that ``_fill`` has stored."""
    async with sdk.connect(endpoint) as client, contextlib.aclosing(client.watch("dead/")) as states:
        async with asyncio.timeout(WAIT_S):
            for _ in range(count):
                await anext(states)


def _restart_s(quorum: LocalQuorum) -> float:
    """Kill a node, and return how long it takes until it is ready again."""
    quorum.kill(quorum.nodes[0])
    started = time.monotonic()
    quorum.start_node(quorum.nodes[0])
    quorum.wait_ready(WAIT_S)
    return time.monotonic() - started


def _start_steady_load(bench: Bench) -> Load:
    """Start one client per node, each of which acquires and releases a lease in a loop."""
    load = bench.start("steady", prefix=fresh("steady"), clients=len(bench.endpoints), held=0)
    load.wait_for("ready")
    return load


@contextlib.contextmanager
def _measure_clients(bench: Bench) -> Iterator[dict[str, float]]:
    """Run a client workload during the ``with`` block, and store its results in the yielded dictionary on exit."""
    sizes = bench.sizes
    measured: dict[str, float] = {}
    with contextlib.ExitStack() as stack:
        holders = bench.start(
            "crowd",
            prefix=fresh("crowd"),
            clients=sizes.change_sessions,
            leases=sizes.leases // sizes.change_sessions,
            duration_ms=sizes.change_ms,
        )
        stack.callback(holders.kill)
        holders.wait_for("ready")
        load = _start_steady_load(bench)
        stack.callback(load.kill)
        yield measured
        # A lease that is no longer renewed ends within this time.
        time.sleep(sizes.change_ms / 1000)
        result = load.result()
        measured |= {"pause": max(result["pauses_ms"].values()), "failed": result["failed"], **holders.result()}


def _rate_during(bench: Bench, work: Callable[[], object]) -> tuple[float, float]:
    """Return how long ``work`` takes, and how many leases the clients acquire per second while it runs."""
    load = _start_steady_load(bench)
    started = time.monotonic()
    try:
        work()
        seconds = time.monotonic() - started
        return seconds, load.result()["cycles"] / seconds
    finally:
        load.kill()


def _caught_up(bench: Bench) -> LocalNode:
    """Start a new node as a non-voting learner, and wait until it has copied all of the quorum's data."""
    assert bench.quorum is not None
    learner = bench.quorum.start_learner()
    deadline = time.monotonic() + WAIT_S
    with connect(bench.endpoints) as client:
        while not any(0 < node.registers <= node.copied for node in client.quorum.members().nodes):
            learner.check_started()
            if time.monotonic() > deadline:
                raise QuorumUnavailable(f"bench: {learner.name} did not catch up within {WAIT_S:g} s")
            time.sleep(LOOK_S)
    return learner


def _fill(bench: Bench, count: int) -> LocalQuorum:
    """Restart the quorum with ``count`` released leases in its storage.

    The leases are written directly to disk, because acquiring them through a client would take minutes.
    """
    quorum = bench.quorum
    assert quorum is not None
    quorum.stop()
    asyncio.run(write_released([node.data for node in quorum.nodes], count))
    quorum.launch()
    quorum.wait_ready(WAIT_S)
    return quorum


async def write_released(directories: list[Path], count: int) -> None:
    """Add ``count`` released leases to the data directories of stopped nodes."""
    results: asyncio.Queue[Exception | None] = asyncio.Queue()
    notify = asyncio.get_running_loop().call_soon_threadsafe
    with contextlib.ExitStack() as stack:
        disks = [
            stack.enter_context(contextlib.closing(open_storage(one, notify, results.put_nowait)))
            for one in directories
        ]
        for first in range(0, count, FILL_BATCH):
            numbers = range(first, min(count, first + FILL_BATCH))
            *records, last = (_released(number, disks[0].identity.member) for number in numbers)
            for disk in disks:
                for record in records:
                    disk.append(record, lambda: None)
                disk.append(last, lambda: results.put_nowait(None))
                if (error := await results.get()) is not None:
                    raise error


def _released(number: int, member: str) -> Record:
    ballot = Ballot(number + 1, member, 1)
    value = Value(1, Holder("bench", "", secrets.token_hex(16)))
    return Record(key=f"{LEASE}dead/job-{number}", promised=ballot, accepted=ballot, value=value, released=True)
