"""Runs a sidecar's ``LeaseCandidate`` with a real client and state directory, in virtual time."""

import asyncio
import contextlib
import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import msgspec

import leaderlease
from leaderlease.client.core.clock import Instant
from leaderlease.client.lease import Grant
from leaderlease.pod.state_dir import SavedLease, StateDir
from leaderlease.sidecar.candidate import LeaseCandidate
from leaderlease.sidecar.config import HealthCheck, SidecarConfig
from leaderlease.sidecar.driver import with_observations
from leaderlease.sidecar.lease.events import HealthChanged
from leaderlease.sidecar.lease.state import Application, Term
from leaderlease.sidecar.releases import Released
from leaderlease.sidecar.view import View
from support.fakenode import FakeQuorum
from support.slow_disk import SlowDisk
from support.vanishing import contents
from support.virtual_time import clock

NAME, ME = "shop/billing", "pod-a"


def records(directory: Path) -> list[SavedLease]:
    """Return the lease records that the sidecar has saved in ``directory`` for use after a restart."""
    return [msgspec.json.decode(saved, type=SavedLease) for saved in contents(directory.glob("*.nonce")).values()]


def save(state: StateDir, lease: str, identity: str, nonce: str, number: int, left_ms: float, now: Instant) -> None:
    """Save a record of a held lease, without a lock delay, in the state directory."""
    term = Term(nonce=nonce, number=number, is_permanent=math.isinf(left_ms), has_lock_delay=False)
    record = state.new_record(lease, identity, nonce=nonce, term=number, remaining_ms=left_ms, now=now)
    state.save(with_observations(record, term, Application(), math.inf))


class Boot:
    """A running sidecar candidate and the events that it has published.

    Each event is recorded with its kind, whether the sidecar was the leader, and whether a restarted sidecar could have
    resumed the lease.
    """

    def __init__(self, client: leaderlease.Client, directory: Path, config: SidecarConfig, is_lock_new: bool) -> None:
        self.directory = directory
        self.view = View(NAME, ME, 10_000, clock)
        self.is_file_stuck = False
        self.file_disk = SlowDisk()
        """While this disk is stalled, ``leader.json`` still reports leadership."""
        self.brief_waits = 0
        self.said: list[tuple[str, bool, bool]] = []
        self.changed = asyncio.Event()
        self.state = StateDir(directory, clock)
        self.refreshed: list[str] = []
        """The state at each update of ``leader.json`` that was not caused by an event."""
        self.candidate = LeaseCandidate(
            self.view,
            client=client,
            config=config,
            directory=self.state,
            clock=clock,
            outlet=self,
            is_lock_new=is_lock_new,
        )
        self.task = asyncio.create_task(self.candidate.run())

    def refresh(self) -> None:
        self.refreshed.append(self.view.state)

    def wait_briefly(self) -> None:
        self.brief_waits += 1

    async def leave_file(self, view: View) -> None:
        assert view is self.view
        await self.file_disk.catch_up()

    def is_in_file(self, view: View) -> bool:
        return self.is_file_stuck or self.file_disk.backlog > 0 or view.is_leader()

    def check_health(self, problem: str) -> None:
        """Report a health check result. An empty ``problem`` means healthy."""
        self.candidate.handle(HealthChanged(not problem, problem))

    def publish(self, view: View, kind: str) -> None:
        """Record an event."""
        self.said.append((kind, view.is_leader(), any(not record.is_released for record in records(self.directory))))
        self.changed.set()

    async def release(self, successor: str = "") -> Released | None:
        """Release the present term, as an application does that has stopped its work."""
        term = self.candidate._state.term
        return await self.candidate.release(successor, number=0 if term is None else term.number)

    async def has_said(self, kind: str, count: int = 1) -> tuple[str, bool, bool]:
        """Wait until the candidate has published ``count`` events of this kind, and return the last of them."""
        while len(found := [one for one in self.said if one[0] == kind]) < count:
            self.changed.clear()
            async with asyncio.timeout(60):
                await self.changed.wait()
        return found[count - 1]


@asynccontextmanager
async def living(
    quorum: FakeQuorum,
    directory: Path,
    *,
    is_checked: bool = False,
    is_lock_new: bool = False,
    duration: str = "30s",
    grace_s: float = 0.05,
    **settings: Any,
) -> AsyncIterator[Boot]:
    """Run a candidate, and simulate a crash of its process when the context exits."""
    async with leaderlease.connect([quorum.nodes[0].endpoint]) as client:
        health = HealthCheck("tcp", "127.0.0.1", 1) if is_checked else None
        config = SidecarConfig(
            (NAME,), identity=ME, duration=duration, step_down_grace_s=grace_s, health=health, **settings
        )
        life = Boot(client, directory, config, is_lock_new)
        try:
            yield life
        finally:
            life.candidate.releases.close()
            life.task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await life.task
            if life.view.lease is not None:
                # A killed process does not react to further changes.
                life.view.lease.on_change = None
                Grant.of(life.view.lease).follow_renewals(lambda: None)
            life.state.close()
