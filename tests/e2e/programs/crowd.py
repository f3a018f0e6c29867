"""A program for a pod: many clients, each with its own connection, that campaign for many leases.

Each log line is an ``Event`` of ``support.checkers.history``. A renewal is recorded when the SDK applies it.

When a client stops acting as the holder, it logs an ``UNBELIEVE`` event before it releases the lease. That event has
``until_ms`` set if the client lost the lease instead of giving it up.
"""

import asyncio
import json
import os
import random
import signal
import time
from pathlib import Path

from renewals import tell_renewals  # beside this file in the pod

import leaderlease
from leaderlease.errors import LeaderLeaseError

HOLD_S = (25.0, 200.0)
"""The range of the random time for which a holder keeps a lease.

300 leases then have about 3 handovers per second. By docs/sizing.md, the default CPU request is enough for that.
"""
PAUSE_S = 0.5
FOLDER = Path(os.environ["JOURNAL"])
POD, UID, SPACE = os.environ["POD_NAME"], os.environ["POD_UID"], os.environ["POD_NAMESPACE"]
POD_INDEX, PODS = int(POD.rsplit("-", 1)[1]), int(os.environ["PODS"])
CLIENTS, LEASES = int(os.environ["CLIENTS"]), int(os.environ["LEASES"])
IDENTITY = Path("/var/run/secrets/leaderlease.dev")


def boottime_ms() -> float:
    """Read the clock that all pods on the test machine share."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) / 1e6


class Log:
    """Appends events to the journal file of this process."""

    def __init__(self) -> None:
        path = FOLDER / f"{POD}.{UID}.{boottime_ms():.0f}.jsonl"
        self._file = path.open("a", encoding="utf-8", buffering=1)

    def note(
        self, kind: str, lease: str, nonce: str, term: int, until_ms: float = 0.0, at_ms: float | None = None
    ) -> None:
        """Write one event. ``at_ms`` defaults to the current time."""
        fields = {
            "at_ms": boottime_ms() if at_ms is None else at_ms,
            "kind": kind,
            "lease": lease,
            "nonce": nonce,
            "term": term,
        }
        self._file.write(json.dumps({**fields, "until_ms": until_ms}) + "\n")


async def candidate(client: leaderlease.Client, lease_name: str, me: str, log: Log) -> None:
    """Repeatedly acquire the lease, hold it for a while and release it."""
    while True:
        try:
            lease = await client.acquire(lease_name, me)
        except LeaderLeaseError:
            await asyncio.sleep(PAUSE_S * random.uniform(0.5, 1.5))
            continue
        log.note("believe", lease_name, lease.nonce, lease.term, boottime_ms() + lease.remaining() * 1000)
        try:
            async with asyncio.timeout(random.uniform(*HOLD_S)):
                await lease.lost.wait()
            lost_ms = boottime_ms()
        except TimeoutError:
            lost_ms = 0.0
        log.note("unbelieve", lease_name, lease.nonce, lease.term, lost_ms)
        try:
            await lease.release()
        except LeaderLeaseError:
            await asyncio.sleep(PAUSE_S)


async def client_of(number: int, log: Log) -> None:
    """Run one client session that campaigns for a subset of the leases.

    Each lease is contested by two sessions in different pods.
    """
    first = POD_INDEX * CLIENTS + number
    second = ((POD_INDEX - 1) % PODS) * CLIENTS + number
    mine = [f"{SPACE}/l{i}" for i in range(LEASES) if i % (PODS * CLIENTS) in (first, second)]
    async with (
        leaderlease.connect(
            tls=(None, None, str(IDENTITY / "ca.crt")),
            token=lambda: (IDENTITY / "token").read_text().strip(),
            pod_uid=UID,
            name=f"{POD}-{number}",
            spread=True,
            wait=float("inf"),
        ) as client,
        asyncio.TaskGroup() as group,
    ):
        for name in mine:
            group.create_task(candidate(client, name, f"{POD}-{number}", log))


async def main() -> None:
    """Run all clients until SIGTERM."""
    log = Log()
    tell_renewals(lambda c, until_ms, at_ms: log.note("renewed", c.name, c.holder.nonce, c.term, until_ms, at_ms))
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, os._exit, 0)
    async with asyncio.TaskGroup() as group:
        for number in range(CLIENTS):
            group.create_task(client_of(number, log))


if __name__ == "__main__":
    asyncio.run(main())
