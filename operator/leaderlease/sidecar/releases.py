"""Sends lease release requests to the quorum. A lease's saved record is preserved until a majority has responded."""

import asyncio
import logging
from collections.abc import Coroutine, Iterable
from typing import Any, Final, NamedTuple

from leaderlease.base.backoff import grown
from leaderlease.base.log_fields import about
from leaderlease.client.lease import Lease
from leaderlease.client.sdk import Client
from leaderlease.errors import LeaderLeaseError, NotHolder
from leaderlease.pod.state_dir import DISK_TIMEOUT_S, StateDir
from leaderlease.sidecar.lease.state import Term
from leaderlease.sidecar.view import Outlet, View

RETRY_FIRST_S: Final = 0.25
RETRY_MAX_S: Final = 5.0
"""Maximum delay between retries of a release that has failed.

The delay starts at ``RETRY_FIRST_S`` and doubles after each attempt.
"""
SUCCESSOR_TIMEOUT_S: Final = 0.3
"""Timeout for looking up a successor before releasing a lease."""
CONFIRM_TIMEOUT_S: Final = 2.0
"""How long a majority may take to confirm that a released term has ended."""
DISK_HANGS: Final = "the disk of --state-dir or --file is not responding"

log = logging.getLogger(__name__)


class Released(NamedTuple):
    """The outcome of an attempt to release a lease.

    Attributes:
        duration: The lease duration in seconds. None for a permanent lock, or if the lease was no longer being renewed.
        problem: Why the release was not confirmed, or an empty string if a node confirmed it.
    """

    term: int
    is_permanent: bool
    duration: float | None
    problem: str


class PendingReleases:
    """Manages the pending release requests for one lease.

    Args:
        preference: How to choose a successor if the lease itself declares no preference.
    """

    def __init__(self, view: View, client: Client, directory: StateDir, *, preference: str, outlet: Outlet) -> None:
        self._outlet = outlet
        self._view = view
        self._client = client
        self._directory = directory
        self._preference = preference
        self._attempts: dict[str, asyncio.Task[str]] = {}
        """The first release attempt for each nonce, while that attempt is in progress."""
        self._postponed: asyncio.Task[Any] | None = None
        self._tasks: set[asyncio.Task[Any]] = set()

    def start(self, term: Term, lease: Lease | None, successor: str | None) -> None:
        """Start releasing a term in the background. The application must have stopped its work.

        Args:
            lease: The term's lease, if this process is still renewing it.
            successor: The candidate to hand the lease to. If None, a successor is chosen using the sidecar's
                preference.
        """
        attempt = self._attempts[term.nonce] = self._start(self._release(term, lease, successor))
        attempt.add_done_callback(lambda _: self._attempts.pop(term.nonce, None))

    async def outcome(self, term: Term) -> str:
        """Wait for any pending release of ``term``. Return the reason if it failed, or an empty string otherwise."""
        attempt = self._attempts.get(term.nonce)
        return "" if attempt is None else await asyncio.shield(attempt)

    async def finish(self) -> None:
        """Wait until the first attempt of every pending release request has finished."""
        await asyncio.gather(*self._attempts.values())

    def close(self) -> None:
        """Cancel all pending release attempts. The next sidecar process retries them."""
        for task in self._tasks:
            task.cancel()

    async def confirm(self, released: Released) -> str:
        """Check with a majority that the lease was released. Return an error message, or an empty string on success."""
        if released.problem:
            return released.problem
        try:
            async with asyncio.timeout(CONFIRM_TIMEOUT_S):
                is_current = bool(await self._client.verify(self._view.name, released.term))
        except TimeoutError:
            return f"no majority confirmed it within {CONFIRM_TIMEOUT_S:g} s"
        except LeaderLeaseError as error:
            return str(error)
        return "a majority still guards it" if is_current else ""

    def _start[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _release(self, term: Term, lease: Lease | None, successor: str | None) -> str:
        try:
            async with asyncio.timeout(DISK_TIMEOUT_S):
                await self._until_written()
        except TimeoutError:
            extra = about(self._view.name, term=term.number, holder=self._view.identity)
            log.warning(
                "%s: the release of term %d is delayed: %s", self._view.name, term.number, DISK_HANGS, extra=extra
            )
            if lease is not None and not term.is_permanent:
                self._client.let_expire(lease)
                lease = None
            self._start(self._release_later(term, lease, successor))
            return DISK_HANGS
        return await self._send(term, lease, successor)

    async def _until_written(self) -> None:
        """Wait until the saved record is marked as released (H18) and ``leader.json`` is updated (H23).

        Marking the record prevents the next sidecar process from resuming a released term.
        """
        await self._directory.is_written()
        await self._outlet.leave_file(self._view)

    async def _release_later(self, term: Term, lease: Lease | None, successor: str | None) -> None:
        # One such task is enough: a later term proves that the earlier one has ended.
        if self._postponed is not None:
            self._postponed.cancel()
        self._postponed = asyncio.current_task()
        await self._until_written()
        await self._send(term, lease, successor)

    async def _send(self, term: Term, lease: Lease | None, successor: str | None) -> str:
        if successor is None:
            successor = await self._find_successor()
        problem = await self._try_release(term, lease, successor)
        if problem and lease is None:
            self._start(self._repeat(term, successor))
        return problem

    async def _repeat(self, term: Term, successor: str) -> None:
        """Ask again until a majority has responded to the release of a lease that the client no longer holds.

        The client repeats the release too, but it does not report a late answer, which is needed to erase the record.
        """
        retry_s = RETRY_FIRST_S
        while True:
            await asyncio.sleep(retry_s)
            if not await self._try_release(term, None, successor):
                return
            retry_s = grown(retry_s, first=RETRY_FIRST_S, longest=RETRY_MAX_S)

    async def _try_release(self, term: Term, lease: Lease | None, successor: str) -> str:
        name = self._view.name
        extra = about(name, term=term.number, holder=self._view.identity)
        problem = ""
        try:
            if lease is None:
                await self._client.release_for(name, term.nonce, successor)
            elif not await lease.release(successor) and lease.is_released:  # A lost lease needs no release.
                problem = "no node confirmed it in time"
        except NotHolder:
            log.info("%s: term %d has already ended", name, term.number, extra=extra)
        except LeaderLeaseError as error:
            problem = str(error)
        if problem:
            log.warning("%s: the release of term %d is not confirmed: %s", name, term.number, problem, extra=extra)
        else:
            self._directory.erase(name, term.nonce)
        return problem

    async def _find_successor(self) -> str:
        """Return the successor selected by the sidecar's preference, or an empty string to let the quorum choose."""
        if self._preference == "none":
            return ""
        try:
            async with asyncio.timeout(SUCCESSOR_TIMEOUT_S):
                info = await self._client.get(self._view.name)
        except TimeoutError, LeaderLeaseError:
            return ""
        if info is None or info.preference != "None":
            # The nodes know all candidates and the preference of the lease.
            return ""
        names = [name for name in info.candidates if name not in info.unready]
        return choose_successor(self._preference, self._view.identity, names)


def choose_successor(preference: str, identity: str, candidates: Iterable[str]) -> str:
    """Return the preferred successor, or an empty string to let the quorum choose.

    The sidecar knows only the names of the pods. Those of a StatefulSet are ``app-<ordinal>``, and those of a
    Deployment ``app-<template hash>-<suffix>``. A pod that is terminated during a rollout belongs to the old
    ReplicaSet, so a candidate with another template hash belongs to the new one.

    Args:
        preference: ``none``, ``newest-replicaset`` or ``lowest-ordinal``.
        identity: The identity of the holder that is releasing the lease.
        candidates: The waiting candidates, in queue order.
    """
    others = [name for name in candidates if name != identity]
    if preference == "lowest-ordinal":
        numbered = [(int(tail), name) for name in others if (tail := name.rpartition("-")[2]).isdecimal()]
        return min(numbered)[1] if numbered else ""
    if preference == "newest-replicaset":
        app, own_hash = _deployment(identity)
        for name in others:
            their_app, their_hash = _deployment(name)
            if own_hash and their_hash and their_app == app and their_hash != own_hash:
                return name
    return ""


def _deployment(pod: str) -> tuple[str, str]:
    """Return the Deployment name and template hash from a pod name, or two empty strings if it does not match."""
    parts = pod.rsplit("-", 2)
    return (parts[0], parts[1]) if len(parts) == 3 else ("", "")
