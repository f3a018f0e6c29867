"""A sidecar's candidate with its real client and state directory, in virtual time."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import msgspec

import leaderlease
from leaderlease.sidecar.candidate import Candidate
from leaderlease.sidecar.config import SidecarConfig
from leaderlease.sidecar.health import Gate
from leaderlease.sidecar.identity import Record, StateDir
from leaderlease.sidecar.view import View
from support.fakenode import FakeQuorum
from support.virtual_time import clock

NAME, ME = "shop/billing", "pod-a"


def records(directory: Path) -> list[Record]:
    """Return what is written down for the next process."""
    return [msgspec.json.decode(path.read_bytes(), type=Record) for path in directory.glob("*.nonce")]


class Boot:
    """One candidate, and what it said: kind of the event, whether it led then, whether its nonce could go on."""

    def __init__(self, client: leaderlease.Client, directory: Path, gate: Gate, config: SidecarConfig) -> None:
        self.directory = directory
        self.view = View(NAME, ME, 10_000, clock)
        self.said: list[tuple[str, bool, bool]] = []
        self.changed = asyncio.Event()
        self.state = StateDir(directory, clock)
        self.refreshed: list[str] = []
        """The state at each update of ``leader.json`` that was no event."""
        self.candidate = Candidate(
            *(self.view, client, config, self.state, gate, clock),
            publish=self.publish,
            refresh=lambda: self.refreshed.append(self.view.state),
        )
        self.task = asyncio.create_task(self.candidate.run())

    def publish(self, view: View, kind: str) -> None:
        """Take an event."""
        self.said.append((kind, view.is_leader(), any(not record.is_released for record in records(self.directory))))
        self.changed.set()

    async def has_said(self, kind: str, count: int = 1) -> tuple[str, bool, bool]:
        """Wait until it said that."""
        while len(found := [one for one in self.said if one[0] == kind]) < count:
            self.changed.clear()
            async with asyncio.timeout(20):
                await self.changed.wait()
        return found[count - 1]


@asynccontextmanager
async def living(
    quorum: FakeQuorum,
    directory: Path,
    gate: Gate | None = None,
    *,
    duration: str = "30s",
    grace_s: float = 0.05,
    **settings: Any,
) -> AsyncIterator[Boot]:
    """Run a candidate; at the end its process is gone, without an orderly end."""
    async with leaderlease.connect([quorum.nodes[0].endpoint]) as client:
        config = SidecarConfig((NAME,), ME, duration=duration, step_down_grace_s=grace_s, **settings)
        life = Boot(client, directory, gate or Gate(None), config)
        try:
            yield life
        finally:
            life.task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await life.task
            if life.view.lease is not None:
                # A process that is killed takes note of nothing any more.
                life.view.lease.on_change = None
            life.state.close()
