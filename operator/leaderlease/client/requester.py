"""Sends the requests of one client, and waits for their answers."""

import asyncio
import logging
import math
from collections.abc import Callable, Sequence
from typing import Any, Final, Protocol

from leaderlease.client.core.campaign import Campaign
from leaderlease.client.core.repeats import Repeat, is_write
from leaderlease.client.core.requests import Request, Watch
from leaderlease.client.core.session import SessionCore
from leaderlease.client.owner import ClientOwner
from leaderlease.client.transport.credentials import TokenFunction
from leaderlease.client.transport.driver import SessionDriver
from leaderlease.client.transport.endpoints import Endpoint
from leaderlease.errors import (
    ConnectionFailed,
    LeaderLeaseError,
    OutcomeUnknown,
    RemoteProtocolError,
)
from leaderlease.wire import session as wire
from leaderlease.wire.session.members import Endpoints, MemberEndpoint

PAGES_MAX: Final = 10_000
"""The limit for the pages of one list."""

logger = logging.getLogger("leaderlease.session")


class HasRequester(Protocol):
    """A ``Client``, whose module imports this one."""

    _requester: Requester


class Requester:
    """The session of a ``Client``, and the calls that wait for it.

    Attributes:
        endpoints: The endpoints that the client was given.
        token: The bearer token, or the function that returns it.
        timeout: The default timeout in seconds.
        waiting: The futures that fail when the client is closed.
        owner: Where the client was opened, or None while it is closed.
    """

    def __init__(
        self,
        core: SessionCore,
        session: SessionDriver,
        *,
        endpoints: Sequence[Endpoint],
        token: str | TokenFunction,
        timeout: float,
    ) -> None:
        self.core = core
        self.session = session
        self.endpoints = endpoints
        self.token = token
        self.timeout = timeout
        self.waiting: set[asyncio.Future[Any]] = set()
        self.owner: ClientOwner | None = None
        self._was_stale = False

    @staticmethod
    def of(client: HasRequester) -> Requester:
        """Return the session of a client."""
        return client._requester  # noqa: SLF001

    @property
    def endpoint(self) -> str:
        """The connected node's address, or an empty string."""
        return str(self.session.endpoint or "")

    def check_open(self) -> None:
        """Raise ``ConnectionFailed`` unless the client is open in this process and event loop."""
        if self.owner is not None:
            self.owner.check()
        else:
            raise ConnectionFailed("the client is not connected; use it inside its `async with` block")

    def create_future(self) -> asyncio.Future[Any]:
        """Return a future that fails when the client is closed. The caller removes it from ``waiting``."""
        future: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self.waiting.add(future)
        return future

    def ask(self, message: Any, repeat: Repeat | None = None) -> Request:
        """Queue a request."""
        self.check_open()
        return self.core.exchange.ask(message, self.session.clock(), repeat)

    async def send_request[Answer](
        self, message: Any, kind: type[Answer], *, timeout: float | None = None, repeat: Repeat | None = None
    ) -> Answer:
        """Send a request, and return its answer."""
        request = self.ask(message, repeat)
        return await self.wait_for_answer(request, kind, self.timeout if timeout is None else timeout)

    async def read_pages[Page: (wire.Leases, wire.DeclaredSpecs, wire.Jobs)](
        self, request_for: Callable[[str], Any], kind: type[Page], pages_max: int = PAGES_MAX
    ) -> list[Page]:
        """Return the pages of a list. ``request_for`` gets the name after which a page begins."""
        pages: list[Page] = []
        after = ""
        for _ in range(pages_max):
            pages.append(await self.send_request(request_for(after), kind))
            if pages[-1].after in ("", after):
                break
            after = pages[-1].after
        is_stale = any(page.is_stale for page in pages)
        if is_stale and not self._was_stale and not self.core.is_pinned:
            logger.warning("no majority of the nodes has confirmed this list, so it may be out of date")
        self._was_stale = is_stale
        return pages

    async def wait_for(self, call: Request | Campaign, timeout_s: float) -> Any:
        """Wait for the outcome of a call, or raise ``TimeoutError``.

        A timer costs much less than ``asyncio.timeout``, and can still give the call an answer that was held back.
        """
        call.owner = future = self.create_future()
        self.session.pump()

        def expire() -> None:
            self.core.stop_holding(call, self.session.clock())
            self.session.pump()
            if not future.done():
                future.set_exception(TimeoutError())

        timer = None if timeout_s == math.inf else future.get_loop().call_later(timeout_s, expire)
        try:
            return await future
        finally:
            self.waiting.discard(future)
            if timer is not None:
                timer.cancel()

    def timed_out(self, text: str) -> LeaderLeaseError:
        """Return the error for a call that got no answer in time."""
        if not self.core.exchange.is_ready:
            return self.session.unreachable()
        why = self.session.why_waiting()
        return OutcomeUnknown(f"{text}; {why}" if why else text)

    async def wait_for_answer[Answer](self, request: Request, kind: type[Answer], timeout: float) -> Answer:
        """Return the answer to a request. An error says whether the request may have taken effect."""
        try:
            answer = await self.wait_for(request, timeout)
        except TimeoutError:
            text = f"timed out after {timeout:g} s waiting for a response"
            if is_write(request.message):
                text += ", so the request may still take effect"
            raise request.truthful(self.timed_out(text)) from None
        except ConnectionFailed as error:
            raise request.truthful(error) from None
        finally:
            self.core.exchange.drop(request)
        if not isinstance(answer, kind):
            raise RemoteProtocolError(
                f"unexpected response from the node: expected {kind.__name__}, got {type(answer).__name__}"
            )
        return answer

    def wake_watch(self, watch: Watch, error: LeaderLeaseError | None) -> None:
        """Let the reader of a watch continue."""
        watch.error = error
        if watch.owner is not None and not watch.owner.done():
            watch.owner.set_result(None)

    async def pause(self, time_s: float) -> None:
        """Sleep, but no longer than the client stays open."""
        self.check_open()
        closed = self.create_future()
        try:
            await asyncio.wait({closed}, timeout=time_s)
        finally:
            self.waiting.discard(closed)

    # --- for the programs of this package --------------------------------------------------------------------

    def finds_only_older_nodes(self) -> bool:
        """Return whether every endpoint has answered the client's latest attempt with a version that it cannot use."""
        return self.session.too_old.issuperset(self.session.routes.own)

    def allow_handshakes_of(self, time_s: float) -> None:
        """Raise the limit for a handshake to this time. After half of it, the client also dials the next node."""
        self.core.idle_hello_timeout_ms = max(self.core.idle_hello_timeout_ms, round(time_s * 1_000))

    def follow_members(self, report: Callable[[Sequence[MemberEndpoint]], None]) -> None:
        """Call ``report`` with the members that the client knows, now and whenever a node announces them."""
        session = self.session
        session.on_learned = lambda: report(session.routes.members)
        report(session.routes.members)

    def unfollow_members(self) -> None:
        """End the calls of ``follow_members``."""
        self.session.on_learned = None

    def use_members(self, members: Sequence[MemberEndpoint]) -> None:
        """Let the client also connect to the members that were announced to another client (F11)."""
        self.session.routes.learn(Endpoints(tuple(members)))
