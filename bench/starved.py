"""Counts how often the operator loses its own lease with 1,000 LeaderLeases and only the CPU time that it requests.

    make bench-starved

The installation is that of ``idle.py``. A cgroup limits each replica, while it lists all objects every minute, and a
tenth of the leases get a new holder twice a minute.
"""

import argparse
import asyncio
import contextlib
import itertools
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

from checkouts import add_checkouts, environments
from idle import Installation, control_plane, create_leases, installation, settle

import leaderlease
from cluster import cgroups
from leaderlease.cli.bench.sessions import CA_FILE
from support.apiserver import ApiServer
from support.operators import Replica

LEASES = 1_000
MOVED = 100
ROUNDS = 10
ROUND_S = 30
PERIOD_US = 100_000
QUOTA_US = 5_000
"""The chart requests 50m."""


@contextlib.contextmanager
def limited(replica: Replica) -> Iterator[None]:
    """Give a replica only its requested CPU time."""
    top = cgroups.ROOT if cgroups.IS_V2 else cgroups.ROOT / "cpu"
    folder = top / f"leaderlease-starved-{os.getpid()}-{replica.name}"
    cgroups.create(folder)
    try:
        if cgroups.IS_V2:
            (folder / "cpu.max").write_text(f"{QUOTA_US} {PERIOD_US}")
        else:
            (folder / "cpu.cfs_period_us").write_text(str(PERIOD_US))
            (folder / "cpu.cfs_quota_us").write_text(str(QUOTA_US))
        (folder / "cgroup.procs").write_text(str(replica.process.pid))
        yield
    finally:
        replica.kill()
        folder.rmdir()


async def count_losses(api: ApiServer, checkout: str, one: Installation, settled: asyncio.Barrier) -> None:
    """Hold all leases, limit the replicas, and print how many terms of the operator have ended."""
    own = f"{one.name}/operator"
    async with leaderlease.connect(one.quorum.endpoints, tls=(None, None, one.quorum.data / CA_FILE)) as client:
        held: list[leaderlease.Lease] = []
        # In batches, because the operator keeps asking the pods of vacant leases why they do not lead.
        for numbers in itertools.batched(range(LEASES), MOVED, strict=True):
            await asyncio.to_thread(create_leases, api, one, [f"app-{number}" for number in numbers])
            held += [await client.acquire(f"{one.name}/app-{number}", f"app-{number}-0") for number in numbers]
        await asyncio.to_thread(settle, one)
        await settled.wait()
        with contextlib.ExitStack() as stack:
            for replica in one.replicas:
                stack.enter_context(limited(replica))
            first = await client.get(own)
            for turn in range(ROUNDS):
                for number in range(turn * MOVED, (turn + 1) * MOVED):
                    await held[number].release()
                    held[number] = await client.acquire(held[number].name, f"app-{number}-1")
                await asyncio.sleep(ROUND_S)
            last = await client.get(own)
    assert first is not None
    assert last is not None
    lost = last.term - first.term + (last.holder is None)
    print(f"{checkout}: the lease was lost {lost} times in {ROUNDS * ROUND_S} s", flush=True)


async def measure(api: ApiServer, installations: dict[str, Installation]) -> None:
    """Measure all checkouts at the same time."""
    settled = asyncio.Barrier(len(installations))
    await asyncio.gather(*(count_losses(api, checkout, one, settled) for checkout, one in installations.items()))


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    add_checkouts(parser)
    beside = parser.parse_args().beside
    with contextlib.ExitStack() as stack:
        api = stack.enter_context(control_plane(Path(stack.enter_context(tempfile.TemporaryDirectory()))))
        installations = {}
        for number, (checkout, variables) in enumerate(environments(beside).items()):
            root = Path(variables["PYTHONPATH"]).parent
            installations[checkout] = stack.enter_context(installation(api, f"bench-{number}", root, "--resync=60"))
        asyncio.run(measure(api, installations))


if __name__ == "__main__":
    main()
