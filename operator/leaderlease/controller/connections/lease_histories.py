"""Keeps the operator's lease histories consistent with a majority of the quorum's nodes.

- Grants, releases and revocations arrive on a single watch stream, and are applied immediately.
- All other reports reflect only one node's view. If such a report differs from the history, the lease is read from a
  majority until the result is conclusive (see ``unconfirmed``). A grant, release or revocation that arrives in the
  meantime cancels the read.
- A watch can silently miss changes, so the connected node's lease list is periodically compared with the histories.
- At startup and after an outage, the histories are not trusted until a majority has confirmed every declared or held
  lease.
- No transition marks the start of a lock delay. The periodic comparison notices it, and a majority confirms it.
- There may be a million vacant leases. Lists and the watch omit those that the node keeps only on disk. A declared
  lease is never among them.
"""

import asyncio
import contextlib
import logging
import time
from collections.abc import Callable
from itertools import count
from typing import Final

from msgspec.structs import replace

from leaderlease.base.log_fields import about
from leaderlease.client.sdk import Client
from leaderlease.controller.connections.quorum_view import EMPTY, LeaseHistory, apply_info, apply_transition
from leaderlease.controller.connections.unconfirmed import UnconfirmedChange, again_in_s, resolve, with_expiry
from leaderlease.errors import ConfigError, LeaderLeaseError, QuorumUnavailable
from leaderlease.paxos.lease import Holder
from leaderlease.wire.session import LeaseInfo, Transition

DECISIONS: Final = frozenset(("acquired", "transferred", "released", "revoked"))
READS_MAX: Final = 16
"""Maximum number of concurrent lease reads."""
CONFIRM_ATTEMPTS: Final = 3
"""Read attempts per lease in ``confirm``. Retrying keeps one slow response from forcing a reread of all leases."""
COMPARE_MIN_S: Final = 3.0
COMPARE_MAX_S: Final = 60.0
COMPARE_LEASES_PER_S: Final = 1_000
"""The interval between lease list comparisons is the lease count divided by this rate, within the bounds above."""
RETRY_S: Final = 1.0
"""The delay before restarting a lease watch that has stopped."""

logger = logging.getLogger("leaderlease.operator.quorum")


class LeaseHistories:
    """Tracks the recent terms of every lease in a quorum.

    Args:
        quorum: The quorum's name, for log messages.
        is_declared: Returns whether a lease is declared.
        on_lease: Called with the name of a lease whose history has changed.
    """

    def __init__(self, quorum: str, is_declared: Callable[[str], bool], on_lease: Callable[[str], None]) -> None:
        self._quorum = quorum
        self._is_declared = is_declared
        self._on_lease = on_lease
        self._histories: dict[str, LeaseHistory] = {}
        self._unconfirmed: dict[str, UnconfirmedChange] = {}
        self._reads: dict[str, asyncio.Task[None]] = {}
        """The read task for each lease in ``_unconfirmed``."""
        self._delayed: dict[str, int] = {}
        """The term of each lease that was in its lock delay at the last comparison."""
        self._reading = asyncio.Semaphore(READS_MAX)

    @property
    def compare_every_s(self) -> float:
        """The interval in seconds between checks for lease changes that the watch missed. See :meth:`compare`."""
        return min(COMPARE_MAX_S, max(COMPARE_MIN_S, len(self._histories) / COMPARE_LEASES_PER_S))

    def get(self, name: str) -> LeaseHistory:
        """Return the recorded history of a lease."""
        return self._histories.get(name, EMPTY)

    def is_in_lock_delay(self, name: str) -> bool:
        """Return whether the holder of a lease has stopped renewing, and its time has run out."""
        history = self.get(name)
        return history.holder is not None and self._delayed.get(name) == history.term

    def clear(self) -> None:
        """Discard all lease histories and cancel pending reads. Called when the quorum has been recreated."""
        self._histories.clear()
        self._delayed.clear()
        for name in list(self._unconfirmed):
            self._cancel_read(name)

    async def follow(self, client: Client) -> None:
        """Watch all leases and update their histories, until the task is cancelled."""
        try:
            while True:
                try:
                    async with contextlib.aclosing(client.watch("", recent=True)) as transitions:
                        async for transition in transitions:
                            self.take(client, transition)
                except LeaderLeaseError as error:
                    logger.warning("quorum %s: the watch stopped: %s", self._quorum, error)
                await asyncio.sleep(RETRY_S)
        finally:
            reads = list(self._reads.values())
            for name in list(self._unconfirmed):
                self._cancel_read(name)
            await asyncio.gather(*reads, return_exceptions=True)

    def take(self, client: Client, transition: Transition) -> None:
        """Apply a lease transition from the watch, or start a majority read if it needs confirming."""
        name = transition.name
        before = self.get(transition.name)
        if transition.kind not in DECISIONS:
            if self._is_irrelevant(name, transition.holder):
                self._store(name, apply_transition(before, transition))
            elif not _matches_history(before, transition.term, transition.holder):
                self._start_read(client, name, transition if transition.holder is None else None)
            return
        if transition.kind == "acquired" and transition.term > before.term:
            before = with_expiry(before, self._unconfirmed.get(name, UnconfirmedChange()))
        after = apply_transition(before, transition)
        if after != self.get(name):
            self._cancel_read(name)
            self._store(name, after)

    async def compare(self, client: Client) -> None:
        """Compare the connected node's leases with the recorded histories, and verify differences by majority read.

        This detects changes that the watch has missed.

        Raises:
            LeaderLeaseError: The node did not respond.
        """
        listed = {info.name: info for info in await client.list(recent=True)}
        for name in {*listed, *self._histories} - self._unconfirmed.keys():
            info = listed.get(name)
            history = self.get(name)
            if self._is_irrelevant(name, info.holder if info is not None else None):
                self._store_listed(name, info)
            elif history.holder is not None if info is None else not _matches_history(history, info.term, info.holder):
                self._start_read(client, name, None)
        await self._find_lock_delays(client, [info for info in listed.values() if info.is_in_lock_delay])

    async def _find_lock_delays(self, client: Client, suspects: list[LeaseInfo]) -> None:
        """Record which leases are in their lock delay. One node may only have missed the renewals."""
        delayed = {}
        for listed in suspects:
            info = listed if self._delayed.get(listed.name) == listed.term else await _read_lease(client, listed.name)
            if info is not None and info.is_in_lock_delay:
                delayed[info.name] = info.term
        changed = {name for name, _ in delayed.items() ^ self._delayed.items()}
        self._delayed = delayed
        for name in changed:
            self._on_lease(name)

    async def confirm(self, client: Client, declared: list[str]) -> None:
        """Refresh the history of every declared or held lease with a majority read.

        Raises:
            LeaderLeaseError: The connected node, or a majority of nodes, did not respond.
        """
        listed = {info.name: info for info in await client.list(recent=True)}
        names = iter({*listed, *self._histories, *declared})

        async def work() -> None:
            for name in names:
                info = listed.get(name)
                if self._is_irrelevant(name, info.holder if info is not None else None):
                    self._store_listed(name, info)
                else:
                    await self._confirm_one(client, name, info)

        for outcome in await asyncio.gather(*(work() for _ in range(READS_MAX)), return_exceptions=True):
            if outcome is not None:
                raise outcome

    async def _confirm_one(self, client: Client, name: str, listed: LeaseInfo | None) -> None:
        before = self.get(name)
        info = await _read_with_retries(client, name)
        if self.get(name) != before:
            return  # A decision or a later read has superseded this read.
        if info is not None and info.state == "in transition" and before == EMPTY:
            # One node's view is more accurate than "never held".
            self._store_listed(name, listed and _without_nonce(listed))
        history, change = resolve(
            self.get(name),
            UnconfirmedChange(self._unconfirmed.get(name, UnconfirmedChange()).end),
            info,
            time.monotonic(),
        )
        self._store(name, history)
        if change is not None:
            self._start_read(client, name, None)

    def _is_irrelevant(self, name: str, holder: Holder | None) -> bool:
        """Return whether a lease is vacant and undeclared.

        Majority reads are skipped for such leases, because there may be many of them.
        """
        return holder is None and self.get(name).holder is None and not self._is_declared(name)

    def _store_listed(self, name: str, info: LeaseInfo | None) -> None:
        if info is None:
            self._histories.pop(name, None)
        else:
            self._store(name, apply_info(self.get(name), info))

    def _store(self, name: str, history: LeaseHistory) -> None:
        if history != self.get(name):
            self._histories[name] = history
            self._on_lease(name)

    def _cancel_read(self, name: str) -> None:
        if self._unconfirmed.pop(name, None) is not None:
            self._reads.pop(name).cancel()

    def _start_read(self, client: Client, name: str, end: Transition | None) -> None:
        """Start a majority read of a lease. Cancel any read in progress, because its result may already be stale."""
        known = self._unconfirmed.get(name, UnconfirmedChange()).end
        is_known_better = known is not None and (end is None or (end.term == known.term and known.kind == "expired"))
        self._cancel_read(name)
        self._unconfirmed[name] = UnconfirmedChange(known if is_known_better else end)
        self._reads[name] = asyncio.get_running_loop().create_task(self._read_until_resolved(client, name))

    async def _read_until_resolved(self, client: Client, name: str) -> None:
        for attempts in count():
            info = None
            try:
                async with self._reading:
                    before = self.get(name)
                    info = await _read_lease(client, name)
            except LeaderLeaseError as error:
                logger.debug("quorum %s: %s could not be read: %s", self._quorum, name, error, extra=about(name))
                # The nodes may be restarting, which resets their timers.
                self._unconfirmed[name] = UnconfirmedChange(self._unconfirmed[name].end)
            else:
                if self.get(name) == before:
                    history, change = resolve(before, self._unconfirmed[name], info, time.monotonic())
                    self._store(name, history)
                    if change is None:
                        del self._unconfirmed[name], self._reads[name]
                        return
                    self._unconfirmed[name] = change
            await asyncio.sleep(again_in_s(info, attempts))


def _without_nonce(info: LeaseInfo) -> LeaseInfo:
    """Hide which grant one node has accepted. It may never be chosen, and must not look like a repeated term then."""
    return replace(info, holder=info.holder and replace(info.holder, nonce=""))


def _matches_history(history: LeaseHistory, term: int, holder: Holder | None) -> bool:
    return (history.term, history.holder) == (term, holder)


async def _read_with_retries(client: Client, name: str) -> LeaseInfo | None:
    for _ in range(CONFIRM_ATTEMPTS - 1):
        with contextlib.suppress(QuorumUnavailable):
            return await _read_lease(client, name)
    return await _read_lease(client, name)


async def _read_lease(client: Client, name: str) -> LeaseInfo | None:
    """Read a lease from a majority of nodes.

    Return None if this version considers the name invalid, since such a lease cannot belong to a LeaderLease.
    """
    try:
        return await client.get(name)
    except ConfigError:
        return None
