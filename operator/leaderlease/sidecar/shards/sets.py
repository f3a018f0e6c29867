"""Runs all sets of shards of a sidecar with one timer, and publishes their changes in batches (P7).

The HTTP API shows a change at once. ``leader.json`` follows with one write for all shards, and then the events. That
delay is safe: no shard is released while the file, or a pending write to it, reports the shard.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final, NamedTuple

import msgspec

from leaderlease.base.parsing.names import split_part
from leaderlease.client.core.clock import Clock
from leaderlease.client.lease import Lease
from leaderlease.client.sdk import Client
from leaderlease.conventions.sidecar import shortened_reason
from leaderlease.pod.state_dir import StateDir
from leaderlease.pod.tasks import Tasks
from leaderlease.sidecar.config import SidecarConfig
from leaderlease.sidecar.driver import PULSE_MAX_S, PULSE_MIN_S
from leaderlease.sidecar.lease import events
from leaderlease.sidecar.lease.effects import Notice
from leaderlease.sidecar.lease.state import TermPhase
from leaderlease.sidecar.shards.owner import ShardOwner
from leaderlease.sidecar.shards.shard import Shard
from leaderlease.sidecar.view import Outlet, View

BATCH_S: Final = PULSE_MIN_S
"""After a write, further changes are collected for this long."""

Send = Callable[[str, str, bytes], None]
"""Sends an event to the streams, given the name of its set, its kind and its data."""


class _Unsent(NamedTuple):
    """An event that waits for the write of the file."""

    name: str
    shard: int
    term: int
    kind: str
    reason: str


class ShardSets:
    """The sets of ``--shards``. It is the ``Outlet`` of their shards, in front of the sidecar's own.

    Attributes:
        owners: The sets, by ``namespace/name``.
    """

    def __init__(self, *, client: Client, config: SidecarConfig, clock: Clock, outlet: Outlet, send: Send) -> None:
        # A shard has no record, so it expires after a restart. Each renewal would otherwise write 256 files.
        directory = StateDir(None, clock)
        new_shard = partial(Shard, client=client, config=config, directory=directory, clock=clock, outlet=self)
        self.owners = {
            name: ShardOwner(name, client=client, config=config, clock=clock, new_shard=new_shard)
            for name in config.shards
        }
        self._clock = clock
        self._outlet = outlet
        self._send = send
        self._notices: list[_Unsent] = []
        self._written: list[Lease] = []
        """The grants in the latest write of the file."""
        self._rewrite_at_ms = 0.0
        self._wake = asyncio.Event()

    def shards(self) -> Iterator[Shard]:
        """Yield the shards of all sets."""
        for owner in self.owners.values():
            yield from owner.shards.values()

    def start(self, tasks: Tasks) -> None:
        """Begin to compete for shards."""
        tasks.start(self._run())
        for owner in self.owners.values():
            tasks.start(owner.balancer.run())

    async def _run(self) -> None:
        """Report the time to the shards that are ending, and keep the file up to date, until cancelled."""
        while True:
            now_ms = self._clock().boot_ms
            for shard in self.shards():
                if shard.due_ms <= now_ms or shard.phase is TermPhase.STOPPING:
                    shard.handle(events.TimePassed())
            self._wake.clear()
            self.flush()
            next_ms = min([self._rewrite_at_ms, *(shard.due_ms for shard in self.shards())])
            await asyncio.sleep(BATCH_S)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout((next_ms - self._clock().boot_ms) / 1000):
                    await self._wake.wait()

    def _write(self) -> None:
        """Update ``leader.json`` if it has other grants, or if its deadlines and owners are a pulse old."""
        now_ms = self._clock().boot_ms
        views = (shard.view for shard in self.shards())
        grants = [view.lease for view in views if view.lease is not None and not view.is_stepping_down]
        if grants != self._written or now_ms >= self._rewrite_at_ms:
            self._written = grants
            self._rewrite_at_ms = now_ms + 1000 * min((shard.pulse_s() for shard in self.shards()), default=PULSE_MAX_S)
            self._outlet.refresh()

    def flush(self) -> None:
        """Update ``leader.json``, then send the collected events."""
        self._write()
        notices, self._notices = self._notices, []
        if notices:
            self._outlet.wait_briefly()
        for notice in notices:
            shard = self.owners[notice.name].shards[notice.shard]
            # Less than a lease's document, so that one event for each shard fits into the buffer of a stream.
            content = {
                "lease": notice.name,
                "shard": notice.shard,
                "term": notice.term,
                "remaining_ms": int(shard.view.remaining_ms()) if shard.term == notice.term else 0,
                "reason": shortened_reason(notice.reason),
            }
            self._send(notice.name, notice.kind, msgspec.json.encode(content))

    # --- calls from the shards -------------------------------------------------------------------------------

    def publish(self, view: View, kind: str) -> None:
        """Add an event to the next batch."""
        name, part = split_part(view.name)
        term = self.owners[name].shards[int(part)].term
        self._notices.append(_Unsent(name=name, shard=int(part), term=term, kind=kind, reason=view.reason))
        if kind == Notice.ELECTED.value:
            # A single lease may write the file meanwhile, with a grant that ends before the next batch.
            self._rewrite_at_ms = 0.0
        self.refresh()

    def refresh(self) -> None:
        """Schedule the next batch."""
        self._wake.set()

    def wait_briefly(self) -> None:
        """Do nothing: a batch waits once for all its shards."""

    def is_in_file(self, view: View) -> bool:
        """Return whether ``leader.json``, or a pending write to it, reports the shard."""
        return self._outlet.is_in_file(view)

    async def leave_file(self, view: View) -> None:
        """Wait for the write that removes the shard from ``leader.json``, at most until its deadline there."""
        if self.is_in_file(view):
            self._write()
        await self._outlet.leave_file(view)
