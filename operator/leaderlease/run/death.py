"""``--release-on-death``: the watchdog releases the lease of a wrapper that was killed.

Rule 1: death never releases a permanent lock, or a lease whose lock delay is not known to be 0.
Rule 2: the release comes after ``--hold-at-least``. Nobody renews meanwhile, so the lease may expire first.
Rule 3: the status file is removed first, because the next holder begins before the deadline in it.
Rule 4: the will names the members that the wrapper has learned, because its own endpoints may all be gone (F11).
"""

import asyncio
import contextlib
import signal
import time
from collections.abc import Callable
from typing import Final

import msgspec

from leaderlease.client.lease import Lease
from leaderlease.client.sdk import Client
from leaderlease.errors import LeaderLeaseError, NotHolder
from leaderlease.run.status_file import StatusFile
from leaderlease.run.watchdog import WatchdogLink, boot_ms
from leaderlease.wire.session.members import Endpoints, MemberEndpoint

RELEASE_LIMIT_S: Final = 3.0
"""How long the watchdog tries to reach a node and to get its answer. After that, the lease expires."""
EXIT_LIMIT_S: Final = 5
"""The kernel ends the watchdog this long after it began to release, even if a file, the log or a name server blocks."""


def why_not_released(duration_s: float | None, lock_delay_s: float | None) -> str:
    """Return why the death of its wrapper does not release such a lease; empty if it does (rule 1)."""
    if duration_s is None:
        return "it is a permanent lock"
    if lock_delay_s is None:
        return "nodes before 0.3.0 do not report the lock delay"
    return "it has a lock delay" if lock_delay_s else ""


def leave_will(watchdog: WatchdogLink, client: Client, lease: Lease, hold_until_ms: float) -> None:
    """Send the fields that :class:`ReleaseOnDeath` needs, now and whenever the members change (rule 4).

    Args:
        hold_until_ms: A time of CLOCK_BOOTTIME.
    """
    session = client._session

    def send() -> None:
        members = (msgspec.json.encode(member).decode() for member in session.routes.members)
        watchdog.send("will", lease.name, lease.nonce, lease.duration, hold_until_ms, *members)

    session.on_learned = send
    send()


def withdraw_will(watchdog: WatchdogLink, client: Client) -> None:
    """Tell the watchdog that there is nothing to release."""
    client._session.on_learned = lambda: None
    watchdog.send("will")


class ReleaseOnDeath:
    """The watchdog's ``OnDeath``. Made before the fork, so that only the connection is left to do after the death.

    Args:
        client: Not entered. Only the watchdog uses it.
        complain: Called with the reason if the lease has to expire.
    """

    def __init__(self, client: Client, status: StatusFile, complain: Callable[[str], None]) -> None:
        self._client = client
        self._status = status
        self._complain = complain

    def __call__(self, will: list[str]) -> None:
        """Release the lease that ``leave_will`` has described."""
        name, nonce, duration_s, hold_until_ms, *members = will
        known = tuple(msgspec.json.decode(member, type=MemberEndpoint) for member in members)
        self._client._session.routes.learn(Endpoints(known))
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        signal.alarm(EXIT_LIMIT_S)
        try:
            self._status.remove()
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
            why = str(error) or f"no answer within {RELEASE_LIMIT_S:g} s"
            self._complain(f"{name}: --release-on-death failed, so the lease may have to expire: {why}")

    async def _release(self, name: str, nonce: str) -> None:
        with contextlib.suppress(NotHolder):
            async with asyncio.timeout(RELEASE_LIMIT_S), self._client:
                await self._client.release_for(name, nonce, timeout=RELEASE_LIMIT_S)
