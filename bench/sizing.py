"""Measures what sidecars cost a node: ``python bench/sizing.py [--all-nodes] SIDECARS...``.

One process sends what sidecars send for default LeaderLeases with three candidates each, over TLS. Every sidecar
watches its lease. A holder renews it and keeps a connection in reserve at another node. A standby waits for the lease,
reads it from a majority, and checks its node. One of the three nodes is down, unless ``--all-nodes`` is given.
"""

import argparse
import asyncio
import json
import random
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import uvloop

from leaderlease.base.net import tls
from leaderlease.base.open_files import raise_limit
from leaderlease.cli.bench.raw_load import RawSession, holder_named
from leaderlease.cli.bench.scenarios import Load
from leaderlease.cli.bench.session_load import SPARE_FILES, Keeper, keep, open_all
from leaderlease.cli.bench.sessions import CA_FILE, measure_nodes, tls_options
from leaderlease.client.core.calls import CHECK_PERIOD_MS
from leaderlease.client.core.keepalive import IDLE_PERIOD_MS
from leaderlease.local.quorum import LocalQuorum
from leaderlease.wire.session import GetRequest, KeepAlive, ResumeRequest, WatchRequest

CANDIDATES = 3
DURATION_MS = 3_000
RETRY_PERIOD_MS = 500
READ_PERIOD_MS = 3_000
"""The mean time between two reads of a standby, with the default ``--stale-after``."""
WATCH, READ = 1_000, 1_001
"""Request numbers."""
SECONDS = 20


def _repeat(period_ms: float, call: Callable[[], None]) -> None:
    loop = asyncio.get_running_loop()

    def again() -> None:
        call()
        loop.call_later(period_ms / 1000, again)

    loop.call_later(random.uniform(0, period_ms / 1000), again)


def _check_node(session: RawSession) -> None:
    """Ask for a majority in every period."""

    def check() -> None:
        session.seq += 1
        session.send(KeepAlive(session.seq, wants_majority=True))

    _repeat(CHECK_PERIOD_MS, check)


async def _sidecars(endpoints: list[str], ca: str, count: int) -> dict[str, Any]:
    leases = count // CANDIDATES
    raise_limit(count + leases + SPARE_FILES)
    context = tls.client_context(None, None, Path(ca))
    keepers: list[Keeper] = []

    async def connect(node: int) -> RawSession:
        return await RawSession.connect(endpoints[node % len(endpoints)], context)

    async def stand_by(name: str, node: int) -> None:
        session = await connect(node)
        session.send(WatchRequest(WATCH, name))
        session.acquire(name, holder_named("standby"), DURATION_MS, is_waiting=True)
        _check_node(session)
        _repeat(READ_PERIOD_MS, lambda: session.send(GetRequest(READ, name)))

    async def open_lease(number: int) -> None:
        name = f"bench/sidecar-{number}"
        session = await connect(number)
        session.send(WatchRequest(WATCH, name))
        keepers.append(keeper := Keeper(session, DURATION_MS, RETRY_PERIOD_MS))
        await keeper.hold(name)
        reserve = await connect(number + 1)
        _repeat(IDLE_PERIOD_MS, lambda: reserve.send(ResumeRequest(0, ())))
        for other in range(1, CANDIDATES):
            await stand_by(name, number + other)

    await open_all(leases, open_lease)
    return await keep(keepers, SECONDS)


def _measure(count: int, *, has_all_nodes: bool) -> dict[str, float]:
    with tempfile.TemporaryDirectory(prefix="leaderlease-sizing-") as name:
        folder = Path(name)
        with LocalQuorum(folder, options=tls_options(folder)) as quorum:
            if not has_all_nodes:
                quorum.kill(quorum.nodes[-1])
            nodes = [node for node in quorum.nodes if node.is_running]
            endpoints = [node.endpoint for node in nodes]
            load = Load("load", (sys.executable, __file__), endpoints=endpoints, ca=str(folder / CA_FILE), count=count)
            return measure_nodes(load, nodes)


def main() -> None:
    """Print one line for each number of sidecars."""
    if sys.argv[1:2] == ["load"]:
        print(json.dumps(uvloop.run(_sidecars(**json.loads(sys.argv[2])))))
        return
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sidecars", nargs="+", type=int)
    parser.add_argument("--all-nodes", action="store_true")
    arguments = parser.parse_args()
    if min(arguments.sidecars) < CANDIDATES:
        parser.error(f"sidecars: must be at least {CANDIDATES}, got {min(arguments.sidecars)}")
    for count in arguments.sidecars:
        found = _measure(count, has_all_nodes=arguments.all_nodes)
        print(
            f"{count} sidecars: {found['node_percent']:.0f} % of a core and {found['node_mib']:.0f} MiB at a node; "
            f"slowest renewal {found['slowest_ms']:.0f} ms; {found['lost']} leases lost",
            flush=True,
        )


if __name__ == "__main__":
    main()
