"""A process whose sessions hold leases as long as possible, and reacquire any that they lose.

    python -m support.keeper PLAN

``PLAN`` is a file with a ``Plan``. On SIGUSR1 the process writes a ``Report`` beside it. It touches no file otherwise.
"""

import asyncio
import contextlib
import math
import signal
import sys
from pathlib import Path

import msgspec

import leaderlease
from leaderlease.client.core.campaign import Campaign
from support.holder import boot_ms
from support.renewals import tell_renewals

ACQUIRES_MAX = 50
"""The maximum number of concurrent acquire requests."""
STAGGER_S = 1.0
"""Session starts are spread evenly over this time, so that a fault hits every phase of the renewal cycle."""
RETRY_S = 0.2


class Plan(msgspec.Struct):
    """The sessions to open and the leases to hold.

    Attributes:
        sessions: The endpoints of each session.
        leases: The number of leases that each session holds.
        ca: The path of the CA certificate file. If empty, TLS is disabled.
        duration_ms: The duration of each lease.
    """

    sessions: list[str]
    leases: int = 1
    ca: str = ""
    duration_ms: int = 3_000


class Term(msgspec.Struct):
    """One term in which a lease was held. ``lost_ms`` is when the holder detected the loss, or 0 if still held."""

    lease: str
    since_ms: float
    valid_until_ms: float
    lost_ms: float = 0.0
    reason: str = ""


class Report(msgspec.Struct):
    """A report of all terms in which the process has held a lease so far.

    Attributes:
        least_ms: The lowest remaining validity at any renewal since the previous report. None if there was no renewal.
    """

    at_ms: float
    terms: list[Term]
    least_ms: float | None


class Keeper:
    """Opens the sessions listed in a ``Plan`` and holds their leases."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._plan = msgspec.json.decode(path.read_bytes(), type=Plan)
        self._terms: list[Term] = []
        self._held: dict[str, Term] = {}
        self._least_ms = math.inf
        self._acquires = asyncio.Semaphore(ACQUIRES_MAX)

    async def run(self) -> None:
        """Run all sessions until the process is killed."""
        tell_renewals(self._renewed)
        asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, self._report)
        self._report()
        async with asyncio.TaskGroup() as group:
            for number, endpoints in enumerate(self._plan.sessions):
                group.create_task(self._session(number, endpoints))
                await asyncio.sleep(STAGGER_S / len(self._plan.sessions))

    async def _session(self, number: int, endpoints: str) -> None:
        tls = (None, None, self._plan.ca) if self._plan.ca else None
        async with (
            leaderlease.connect(endpoints, tls=tls, wait=math.inf) as client,
            asyncio.TaskGroup() as group,
        ):
            for i in range(self._plan.leases):
                group.create_task(self._keep(client, f"{self._path.stem}/s{number}-{i}"))

    async def _keep(self, client: leaderlease.Client, name: str) -> None:
        while True:
            try:
                async with self._acquires:
                    lease = await client.acquire(name, self._path.stem, duration=f"{self._plan.duration_ms}ms")
            except leaderlease.LeaderLeaseError as error:
                print(f"{name} is asked for again: {error}", flush=True)
                await asyncio.sleep(RETRY_S)
                continue
            now_ms = boot_ms()
            term = self._held[name] = Term(name, now_ms, now_ms + lease.remaining() * 1000)
            self._terms.append(term)
            await lease.lost.wait()
            term.lost_ms, term.reason = boot_ms(), lease.reason
            del self._held[name]
            with contextlib.suppress(leaderlease.LeaderLeaseError):
                await lease.release()

    def _renewed(self, campaign: Campaign, until_ms: float, at_ms: float) -> None:
        if (term := self._held.get(campaign.name)) is not None:
            self._least_ms = min(self._least_ms, term.valid_until_ms - at_ms)
            term.valid_until_ms = until_ms

    def _report(self) -> None:
        report = Report(boot_ms(), self._terms, None if math.isinf(self._least_ms) else self._least_ms)
        self._least_ms = math.inf
        new = self._path.with_suffix(".new")
        new.write_bytes(msgspec.json.encode(report))
        new.rename(self._path.with_suffix(".report"))


if __name__ == "__main__":
    asyncio.run(Keeper(Path(sys.argv[1])).run())
