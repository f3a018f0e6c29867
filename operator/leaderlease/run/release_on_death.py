"""Implements ``--release-on-death``, which makes the watchdog release the lease if the wrapper process is killed.

The wrapper sends the lease details to the watchdog in advance, in a ``release_details`` message.

- The watchdog never releases a permanent lock, or a lease whose lock delay is nonzero or unknown.
- The watchdog delays the release until ``--hold-at-least`` has elapsed. The lease is not renewed during this delay, so
  it may expire first.
- The status file is removed before the release, because the next holder starts before the deadline in the file.
- The message lists the members that the wrapper has discovered, because the configured endpoints may no longer exist
  (F11).
"""

import asyncio
import contextlib
import signal
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

import msgspec

from leaderlease.client.lease import Lease
from leaderlease.client.requester import Requester
from leaderlease.client.sdk import Client
from leaderlease.errors import LeaderLeaseError, NotHolder
from leaderlease.run.messages import boot_ms
from leaderlease.run.status_file import StatusFile
from leaderlease.run.watchdog import WatchdogProcess
from leaderlease.wire.session.members import MemberEndpoint

RELEASE_LIMIT_S: Final = 3.0
"""Timeout for the watchdog to connect to a node and release the lease. On timeout, the lease is left to expire."""
EXIT_LIMIT_S: Final = 5
"""SIGALRM kills the watchdog this long after it begins a release, even if file I/O, logging or DNS blocks."""


def why_not_released(duration_s: float | None, lock_delay_s: float | None) -> str:
    """Return the reason why ``--release-on-death`` cannot release a lease, or an empty string if it can."""
    if duration_s is None:
        return "it is a permanent lock"
    return "" if lock_delay_s == 0 else "it has a lock delay"


def send_details(watchdog: WatchdogProcess, client: Client, lease: Lease, hold_until_ms: float) -> None:
    """Send the watchdog the lease details that :class:`ReleaseOnDeath` needs.

    The details are sent again whenever the membership changes.

    Args:
        hold_until_ms: The earliest time at which to release the lease, in CLOCK_BOOTTIME milliseconds.
    """

    def send(known: Sequence[MemberEndpoint]) -> None:
        members = (msgspec.json.encode(member).decode() for member in known)
        watchdog.send("release_details", lease.name, lease.nonce, lease.duration, hold_until_ms, *members)

    Requester.of(client).follow_members(send)


def withdraw_details(watchdog: WatchdogProcess, client: Client) -> None:
    """Notify the watchdog that it no longer needs to release a lease if the wrapper dies."""
    Requester.of(client).unfollow_members()
    watchdog.send("release_details")


@dataclass(eq=False)
class ReleaseOnDeath:
    """The ``OnDeath`` callback that releases the lease from the watchdog process.

    The callback is created before the fork, so that connecting to a node is the only setup left when the wrapper dies.

    Attributes:
        client: A client whose context manager has not been entered yet. Only the watchdog uses it.
        complain: Called with an error message if the release fails.
    """

    client: Client
    status: StatusFile
    complain: Callable[[str], None]

    def __call__(self, release_details: list[str]) -> None:
        """Release the lease. ``release_details`` is what the wrapper sent through ``send_details``."""
        name, nonce, duration_s, hold_until_ms, *members = release_details
        Requester.of(self.client).use_members([msgspec.json.decode(member, type=MemberEndpoint) for member in members])
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        signal.alarm(EXIT_LIMIT_S)
        try:
            self.status.remove()
            hold_s = (float(hold_until_ms) - boot_ms()) / 1000
            if hold_s >= float(duration_s):
                return
            if hold_s > 0:
                # A supervisor that wants to clean up need not wait for this.
                signal.signal(signal.SIGTERM, signal.SIG_DFL)
                signal.alarm(0)
                time.sleep(hold_s)
            signal.alarm(EXIT_LIMIT_S)
            asyncio.run(self._release(name, nonce))
        except (LeaderLeaseError, OSError) as error:
            why = str(error) or f"timed out after {RELEASE_LIMIT_S:g} s"
            self.complain(f"{name}: --release-on-death failed, so the lease may have to expire: {why}")

    async def _release(self, name: str, nonce: str) -> None:
        with contextlib.suppress(NotHolder):
            async with asyncio.timeout(RELEASE_LIMIT_S), self.client:
                await self.client.release_for(name, nonce, timeout=RELEASE_LIMIT_S)
