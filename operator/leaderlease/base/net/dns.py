"""Caches DNS results so that connections do not have to wait for a name server.

- Host names are resolved in advance, and refreshed every ``REFRESH_S``.
- A connection attempt tries cached addresses immediately, and new addresses as soon as a lookup returns them.
- Cached addresses survive a failed lookup. They are dropped once the name has not existed for ``GONE_MAX_S``.
- A lookup outlives the connection attempt that started it, so the next attempt can use a late response.
- If a name is not cached and its lookup is slow, a result from another cache in this process is used, provided that it
  is at most ``REFRESH_S`` old. Short-lived clients, such as those that poll each node, depend on this.

Lookups run in daemon threads, at most one per name. The event loop's thread pool is avoided because the application may
have exhausted it, and because its threads block process exit.
"""

import asyncio
import contextlib
import random
import socket
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from typing import Any, ClassVar, Final

from aiohappyeyeballs import start_connection

from leaderlease.base.background.threads import call_in_thread
from leaderlease.base.backoff import doubled, jittered
from leaderlease.base.net.reasons import UNANSWERED

LOOKUP_MAX_S: Final = 15.0
"""DNS lookup timeout for a host name with no cached addresses. Each unresponsive name server adds 5 s to a lookup."""
REFRESH_S: Final = 30.0
"""Maximum delay before a DNS result is refreshed. This matches the CoreDNS cache lifetime."""
RETRY_FIRST_S: Final = 1.0
"""Initial retry delay after a failed DNS lookup. The delay doubles up to ``REFRESH_S``."""
GONE_MAX_S: Final = 600.0
"""How long to keep using cached addresses after their host name ceases to exist.

The time is limited because the addresses may be reassigned to another pod.
"""
PATIENCE_S: Final = 0.1
"""How long to wait for a DNS lookup before falling back to cached addresses."""
OTHERS_MAX: Final = 64
"""Maximum number of cached names, in addition to those passed to ``keep``."""

Addresses = list[tuple[Any, Any, int, str, Any]]
"""A list of addresses in the format returned by ``socket.getaddrinfo``."""
Place = tuple[str, int]
"""Host and port."""
Answer = Addresses | Exception


@dataclass(frozen=True)
class Known:
    """The cached lookup results for one host name.

    Attributes:
        failures: The number of consecutive failed lookups.
        gone_s: When a name server first reported that the name does not exist.
    """

    found: Addresses = field(default_factory=list)
    failures: int = 0
    gone_s: float | None = None


def after(known: Known, answer: Answer, now_s: float) -> Known:
    """Return the cache entry updated with the result of a lookup."""
    if isinstance(answer, list):
        return Known(answer)
    if getattr(answer, "errno", None) != socket.EAI_NONAME:
        return Known(known.found, known.failures + 1, known.gone_s)
    gone_s = now_s if known.gone_s is None else known.gone_s
    return Known(known.found if now_s - gone_s < GONE_MAX_S else [], known.failures + 1, gone_s)


def refresh_in_s(failures: int, chance: float) -> float:
    """Return the delay in seconds before the next DNS lookup.

    ``chance`` is a random number from 0 to 1 that adds jitter, scaling the delay to between 75% and 100%.
    """
    pause_s = doubled(failures - 1, first=RETRY_FIRST_S, longest=REFRESH_S) if failures else REFRESH_S
    return jittered(pause_s, chance=chance, least_share=0.75)


@dataclass
class _Name:
    known: Known = field(default_factory=Known)
    lookup: asyncio.Future[Answer] | None = None
    """The lookup in progress. It is never cancelled."""
    asked_s: float = 0.0
    refresh: asyncio.TimerHandle | None = None

    def stop_refreshing(self) -> None:
        if self.refresh is not None:
            self.refresh.cancel()
            self.refresh = None


class Names:
    """A DNS cache that belongs to a single client session or node."""

    _recent: ClassVar[dict[Place, tuple[Addresses, float]]] = {}
    """Recent DNS results and their timestamps, shared by the whole process.

    For thread safety, the dictionary is replaced rather than modified.
    """

    def __init__(self) -> None:
        self._names: dict[Place, _Name] = {}
        self._kept: set[Place] = set()

    def keep(self, endpoints: Iterable[Place]) -> None:
        """Set the endpoints to resolve in advance and keep refreshed. Must be called on the event loop."""
        before = self._kept
        self._kept = {(host, port) for host, port in endpoints if _is_name(host)}
        for place in before - self._kept:
            self._names[place].stop_refreshing()
        for place in self._kept - before:
            self._look_up(place)

    def close(self) -> None:
        """Stop refreshing DNS entries. Cached addresses are preserved, and calling ``keep`` resumes refreshing."""
        self.keep(())

    async def connect(self, host: str, port: int, limit_s: float, *, ip: str = "") -> socket.socket:
        """Connect to one of the host's addresses and return the socket. This method is safe to cancel.

        If no address is cached, wait up to ``LOOKUP_MAX_S`` for the DNS lookup. If the cached addresses fail, wait only
        until the lookup has been running for ``limit_s``, so that the caller can retry those addresses.

        Args:
            limit_s: The TCP connection timeout for each address.
            ip: An IP address to try before the cached addresses.

        Raises:
            OSError: The host cannot be resolved, or no address accepts the connection. This includes ``TimeoutError``.
            UnicodeError: ``host`` is not a valid host name.
        """
        first = _numeric(ip, port) if ip else []
        if numeric := _numeric(host, port):
            return await _connect(first + numeric, limit_s)
        lookup = self._look_up((host, port))
        name = self._names[host, port]
        found = name.known.found or await self._reuse_recent_answer((host, port), lookup)
        known = first + [one for one in found if one not in first]
        until_s = name.asked_s + limit_s if known else asyncio.get_running_loop().time() + LOOKUP_MAX_S
        return await _race(known, lookup, limit_s=limit_s, until_s=until_s)

    async def addresses(self, host: str, port: int) -> Addresses:
        """Resolve a host, falling back to its cached addresses if the lookup fails or is slow.

        Raises:
            OSError, UnicodeError: The lookup has failed, and no address is known.
        """
        if numeric := _numeric(host, port):
            return numeric
        lookup = self._look_up((host, port))
        name = self._names[host, port]
        await asyncio.wait({lookup}, timeout=PATIENCE_S if name.known.found else LOOKUP_MAX_S)
        if name.known.found:
            return name.known.found
        raise error if lookup.done() and not isinstance(error := lookup.result(), list) else _timeout_error()

    async def _reuse_recent_answer(self, place: Place, lookup: asyncio.Future[Answer]) -> Addresses:
        """Return the addresses that any cache in this process has found recently, if ``lookup`` is slow.

        Return none if they are older than ``REFRESH_S``, or if ``lookup`` ends within ``PATIENCE_S``: the caller then
        uses the result of ``lookup``, which is newer.
        """
        found, at_s = Names._recent.get(place, ([], 0.0))
        if not found or time.monotonic() > at_s + REFRESH_S:
            return []
        await asyncio.wait({lookup}, timeout=PATIENCE_S)
        return [] if lookup.done() else found

    def _look_up(self, place: Place) -> asyncio.Future[Answer]:
        """Return the future for the endpoint's DNS lookup, starting a lookup if none is in progress."""
        loop = asyncio.get_running_loop()
        name = self._names[place] = self._names.pop(place, _Name())
        for oldest in [one for one in self._names if one not in self._kept][:-OTHERS_MAX]:
            del self._names[oldest]
        if name.lookup is not None and name.lookup.get_loop() is loop:
            return name.lookup
        name.stop_refreshing()
        lookup = name.lookup = loop.create_future()
        name.asked_s = loop.time()
        _start_resolver(place, partial(self._answered, place, name, lookup))
        return lookup

    def _answered(self, place: Place, name: _Name, lookup: asyncio.Future[Answer], answer: Answer) -> None:
        loop = lookup.get_loop()
        name.known = after(name.known, answer, loop.time())
        name.lookup = None
        lookup.set_result(answer)
        if isinstance(answer, list):
            others = [one for one in Names._recent.items() if one[0] != place][-OTHERS_MAX:]
            Names._recent = dict([*others, (place, (answer, time.monotonic()))])
        if place in self._kept and self._names[place] is name:
            name.refresh = loop.call_later(refresh_in_s(name.known.failures, random.random()), self._look_up, place)


async def resolve_any(endpoints: Iterable[Place]) -> None:
    """Wait until any endpoint is resolved or all lookups fail. Later connections can reuse the result."""
    names = Names()
    lookups = [asyncio.create_task(names.addresses(host, port)) for host, port in endpoints]
    try:
        for lookup in asyncio.as_completed(lookups):
            with contextlib.suppress(OSError, UnicodeError):
                await lookup
                return
    finally:
        for task in lookups:
            task.cancel()
        await asyncio.gather(*lookups, return_exceptions=True)


async def _race(known: Addresses, lookup: asyncio.Future[Answer], *, limit_s: float, until_s: float) -> socket.socket:
    """Try the cached addresses and any newly resolved addresses concurrently, and return the first connected socket.

    If no connection attempt is in progress, wait for the DNS lookup only until ``until_s``.
    """
    loop = asyncio.get_running_loop()
    attempts = {loop.create_task(_connect(known, limit_s))} if known else set()
    lookups = {lookup}
    error: BaseException = _timeout_error()
    try:
        while attempts or (lookups and loop.time() < until_s):
            waiting: set[asyncio.Future[Any]] = {*attempts, *lookups}
            timeout_s = None if attempts else until_s - loop.time()
            await asyncio.wait(waiting, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
            for attempt in [one for one in attempts if one.done()]:
                attempts.remove(attempt)
                if (failure := attempt.exception()) is None:
                    return attempt.result()
                error = failure
            if lookups and lookup.done():
                lookups.clear()
                if not isinstance(answer := lookup.result(), list):
                    error = answer
                elif fresh := [one for one in answer if one not in known]:
                    attempts.add(loop.create_task(_connect(fresh, limit_s)))
        raise error
    finally:
        for attempt in attempts:
            attempt.cancel()
            attempt.add_done_callback(_close_unused)


async def _connect(found: Addresses, limit_s: float) -> socket.socket:
    """Return a socket connected to the first address that accepts the connection.

    Connection attempts overlap, because a stale address may never respond.
    """
    async with asyncio.timeout(limit_s):
        return await start_connection(found, happy_eyeballs_delay=limit_s / (len(found) + 1), interleave=1)


def _close_unused(attempt: asyncio.Task[socket.socket]) -> None:
    if not attempt.cancelled() and attempt.exception() is None:
        attempt.result().close()


def _timeout_error() -> OSError:
    return socket.gaierror(socket.EAI_AGAIN, UNANSWERED)


def _start_resolver(place: Place, on_answer: Callable[[Answer], None]) -> None:
    """Run ``getaddrinfo`` in a thread, and pass the result to ``on_answer`` on the running event loop."""
    host, port = place

    def look_up() -> Addresses:
        return socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)

    call_in_thread(look_up, name=f"resolve {host}", on_done=on_answer)


def _numeric(host: str, port: int) -> Addresses:
    """Return an IP address in ``getaddrinfo`` format, or an empty list for a host name. Sends no DNS query."""
    try:
        return socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
    except socket.gaierror:
        return []


def _is_name(host: str) -> bool:
    try:
        return not _numeric(host, 0)
    except UnicodeError:
        return False
