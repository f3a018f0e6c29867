"""The asyncio side of a session: one connection at a time, failover and timers. The core makes all decisions.

The session tries endpoints in list order, so the nearest node should come first; ``spread`` starts at a random one. It
stays with a node until the connection fails, and then tries the others (``dialing``). The endpoints of the members,
which it learns from the nodes, come last (``routes``).
"""

import asyncio
import logging
import random
import socket
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from leaderlease.client import arguments
from leaderlease.client.campaign import Campaign
from leaderlease.client.clock import Clock, Instant, elapsed_ms
from leaderlease.client.core import SessionCore
from leaderlease.client.dialing import first_to_answer, timed_out
from leaderlease.client.endpoints import Endpoint
from leaderlease.client.events import Announced, Ended, Event, Failure, Ready, Replied
from leaderlease.client.routes import Route, Routes
from leaderlease.errors import ConfigError, ConnectionFailed, LocalProtocolError, RemoteProtocolError
from leaderlease.wire.codec import CLIENT
from leaderlease.wire.names import Names
from leaderlease.wire.reasons import CLOSED, reason_of
from leaderlease.wire.session import Failed

if TYPE_CHECKING:
    import ssl

CONNECT_TIMEOUT_MS: Final = 1_000
CONNECT_MIN_MS: Final = 100
"""Bounds of the connect timeout, which is a third of the session's shortest lease duration."""
BACKOFF_FIRST_MS: Final = 50
BACKOFF_MAX_MS: Final = 2_000
"""Bounds of the random pause after all endpoints failed in a row; doubles with each such turn."""
STABLE_MS: Final = 1_000
"""A connection that lasts this long resets the failure count."""
WRITE_BUFFER_MAX: Final = 8 << 20
"""Maximum number of bytes that the node has not read. Beyond it, the client closes the connection."""
CLOSE_TIMEOUT_S: Final = 1.0
"""How long closing waits for the connection to end."""
TICK_MAX_MS: Final = 250.0
"""Longest sleep. The loop's timers stop during a suspend, so a loss can be reported this long after the resume."""
UNREACHABLE_S = 3.0
"""A client that reaches no node for this long logs a warning."""
PAUSE_MIN_MS: Final = 100.0
"""A timer that fires later than this indicates that the loop was paused."""

logger = logging.getLogger("leaderlease.session")


class Pause(NamedTuple):
    """A time in which this process did nothing: its event loop was blocked, or it did not run at all."""

    ended: Instant
    length_ms: float
    is_suspend: bool

    def __str__(self) -> str:
        what = (
            "the machine was suspended"
            if self.is_suspend
            else "the event loop was blocked, or the process was stopped,"
        )
        return f"{what} for {self.length_ms / 1000:.1f} s"


class _Link(asyncio.Protocol):
    """One connection."""

    def __init__(self, session: "Session", *, sends_token: bool = True) -> None:
        self._session = session
        self.sends_token = sends_token
        self._decoder = CLIENT.decoder()
        self.transport: asyncio.Transport | None = None
        self.reason = ""
        self.has_heard = False
        self.ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Say hello."""
        # A cast: uvloop's transports do not inherit from asyncio's.
        self.transport = cast(asyncio.Transport, transport)
        self._session.linked(self)

    def data_received(self, data: bytes) -> None:
        """Pass complete messages to the session. An invalid frame closes the connection."""
        try:
            messages = self._decoder.feed(data)
        except RemoteProtocolError as error:
            self.drop(str(error))
            return
        self.has_heard = True
        self._session.received(self, messages)

    def connection_lost(self, exc: Exception | None) -> None:
        """Notify the session once."""
        text = reason_of(exc) if exc is not None else ""
        self.reason = self.reason or text or CLOSED
        self._session.unlinked(self)
        if not self.ended.done():
            self.ended.set_result(None)

    def drop(self, reason: str) -> None:
        """End the connection now."""
        self.reason = self.reason or reason
        if self.transport is not None:
            self.transport.abort()


class Session:
    """Keeps one core connected to one of the endpoints.

    Args:
        on_event: Called with every event of the core about a lease or a watch.
        tls: Called for each connection, so that renewed files are used.
        token: Called for each connection, so that a renewed token is used. ``OSError`` fails the attempt.
        learns: Also connect to the members that the nodes announce.

    Attributes:
        pause: The last detected pause of this process.
        routes: Where it connects.
        on_learned: Called when a node has announced the members.
    """

    def __init__(
        self,
        endpoints: Sequence[Endpoint],
        core: SessionCore,
        clock: Clock,
        on_event: Callable[[Event], None],
        *,
        tls: "Callable[[], ssl.SSLContext | None]" = lambda: None,
        spread: bool = False,
        token: Callable[[], str | None] | None = None,
        learns: bool = True,
    ) -> None:
        self.endpoints = tuple(endpoints)
        self.core = core
        self.clock = clock
        self._on_event = on_event
        self._tls = tls
        self._token = token
        self._learns = learns
        self.on_learned: Callable[[], None] = lambda: None
        self.routes = Routes(self.endpoints, has_tls=tls() is not None)
        self._current = random.choice(self.routes.own) if spread else self.routes.own[0]
        self._link: _Link | None = None
        self._ending: set[asyncio.Future[None]] = set()
        self._task: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._timer_s = 0.0
        self._planned: tuple[Instant, float, float] | None = None
        self.pause: Pause | None = None
        self._flush: asyncio.Handle | None = None
        self._reasons: dict[Route, str] = {}
        self._names = Names()
        self.log_level = logging.INFO
        """The level at which the session logs where it connects, and why it disconnects."""
        self._is_up = False
        self._left_at: float | None = None
        """When the last working connection ended; None while connected, and after the warning was logged."""
        self._first: asyncio.Future[bool] | None = None
        self._is_closed = False
        self._is_pumping = False

    @property
    def endpoint(self) -> Endpoint | None:
        """The endpoint of the current connection; None while disconnected."""
        return self._current.endpoint if self.core.is_ready else None

    async def start(self, wait_s: float = 0.0) -> None:
        """Connect to the first endpoint that accepts this client, and reconnect whenever the connection is lost.

        Args:
            wait_s: Seconds to keep trying when no endpoint answers at first.

        Raises:
            ConnectionFailed: No endpoint answered. No task is left.
        """
        loop = asyncio.get_running_loop()
        self._is_closed = False
        self._first = loop.create_future()
        give_up_at = loop.time() + wait_s
        self._task = loop.create_task(self._run(), name="leaderlease session")
        try:
            while not await asyncio.shield(self._first):
                if loop.time() >= give_up_at:
                    raise self.unreachable()
                self._first = loop.create_future()
        except BaseException:
            await self.close()
            raise

    async def close(self) -> None:
        """End the connection; requests that wait fail with ``ConnectionFailed``. May be called again."""
        self._is_closed = True
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        link = self._link
        if self._flush is not None:
            self._write()
        try:
            if self._task is not None:
                self._task.cancel()
                await asyncio.wait({self._task})
            if link is not None and link.transport is not None:
                link.transport.close()
            if self._ending:
                # Include connections that were just dropped: an aborted TLS transport needs a few loop iterations to
                # close.
                await asyncio.wait(self._ending, timeout=CLOSE_TIMEOUT_S)
        finally:
            if link is not None and not link.ended.done():
                link.drop("the client was closed")
                await asyncio.wait({link.ended})
            if self._flush is not None:
                self._flush.cancel()
            self._flush = self._planned = None

    def unreachable(self) -> ConnectionFailed:
        """Return an error that lists the endpoints and why each one failed."""
        names = ", ".join(str(endpoint) for endpoint in self.endpoints)
        reasons = {str(route): self._reasons.get(route, "not tried yet") for route in self.routes.own}
        if len(set(reasons.values())) == 1:
            why = next(iter(reasons.values()))
        else:
            why = "; ".join(f"{endpoint}: {reason}" for endpoint, reason in reasons.items())
        if learned := {str(route): self._reasons[route] for route in self.routes.learned if route in self._reasons}:
            why += "".join(f"; the member at {endpoint}: {reason}" for endpoint, reason in learned.items())
        if any("refuses" in reason or "versions" in reason for reason in reasons.values()):
            return ConnectionFailed(f"none of {names} accepts this client: {why}", reasons)
        return ConnectionFailed(f"none of {names} answers: {why}; is a node running there?", reasons)

    def pause_behind(self, campaign: Campaign) -> Pause | None:
        """Return the pause of this process that caused the loss of this lease; None if no pause did."""
        pause, belief = self.pause, campaign.belief
        if pause is None or belief is None or campaign.duration_ms is None:
            return None
        is_recent = elapsed_ms(pause.ended, self.clock()) < belief.validity_ms
        is_long = pause.length_ms > (belief.validity_ms - campaign.give_up_ms) / 2
        return pause if is_recent and is_long else None

    def pump(self) -> None:
        """Carry out what the core has decided. Call this after every call of the core."""
        if self._is_pumping:
            return
        self._is_pumping = True
        try:
            while self.core.events:
                events, self.core.events = self.core.events, []
                for event in events:
                    self._handle(event)
        finally:
            self._is_pumping = False
        if self.core.outgoing and self._link is not None and self._flush is None:
            self._flush = asyncio.get_running_loop().call_soon(self._write)
        self._arm()

    # --- what the link reports -------------------------------------------------------------------------------

    def linked(self, link: _Link) -> None:
        """Record that a connection is established."""
        if self._token is not None and (problem := self._renew_token(self._token)):
            link.drop(f"the token cannot be read: {problem}")
            return
        self._link = link
        self._ending.add(link.ended)
        link.ended.add_done_callback(self._ending.discard)
        self.core.open(self._now(), sends_token=link.sends_token)
        self.pump()

    def received(self, link: _Link, messages: Sequence[Any]) -> None:
        """Hand messages to the core, with the clock's current reading."""
        if link is not self._link:
            return
        now = self._now()
        for message in messages:
            self.core.receive(message, now)
        self.pump()

    def unlinked(self, link: _Link) -> None:
        """Record that a connection is lost."""
        if link is self._link:
            self.core.close(link.reason, self._now())
            self._link = None
            self.pump()

    # --- internals -------------------------------------------------------------------------------------------

    def _renew_token(self, read: Callable[[], str | None]) -> str:
        """Give the core the current token. Return why that failed, or an empty string."""
        try:
            token = read()
        except Exception as error:  # noqa: BLE001  (whatever a function of the caller raises ends this attempt)
            # The text of the caller's error can contain the token.
            return (isinstance(error, OSError) and error.strerror) or f"its function raised {type(error).__name__}"
        try:
            self.core.use_token(arguments.token(token))
        except ConfigError as error:
            return str(error)
        return ""

    def _handle(self, event: Event) -> None:
        match event:
            case Ready():
                logger.log(self.log_level, "connected to %s", self.endpoint)
                self._is_up, self._left_at = True, None
                self._reasons.clear()
                self._tell_first(True)
            case Announced(endpoints):
                if self._learns:
                    self.routes.learn(endpoints)
                    self.on_learned()
            case Ended():
                link, self._link = self._link, None
                if self._is_up:
                    self._is_up, self._left_at = False, asyncio.get_running_loop().time()
                if link is not None:
                    link.drop(event.reason)
            case Replied(request, message):
                if request.owner is not None and not request.owner.done():
                    request.owner.set_result(message)
            case Failure(request, error):
                if request.owner is not None and not request.owner.done():
                    request.owner.set_exception(error)
            case _:
                self._on_event(event)

    def _tell_first(self, is_ready: bool) -> None:
        if self._first is not None and not self._first.done():
            self._first.set_result(is_ready)

    def _write(self) -> None:
        self._flush = None
        link, messages = self._link, self.core.outgoing
        if link is None or link.transport is None or not messages:
            return
        self.core.outgoing = []
        try:
            frames = CLIENT.encode_many(messages)
        except LocalProtocolError:
            frames = b"".join(map(self._encode_alone, messages))
        link.transport.write(frames)
        if link.transport.get_write_buffer_size() > WRITE_BUFFER_MAX:
            link.drop("the node stopped reading")

    def _encode_alone(self, message: Any) -> bytes:
        """Encode one message as a frame. If it cannot be encoded, fail only its request, as if a node refused it."""
        try:
            return CLIENT.encode([message])
        except LocalProtocolError as error:
            self.core.receive(Failed(getattr(message, "request", 0), ConfigError.code, str(error)), self._now())
            asyncio.get_running_loop().call_soon(self.pump)
            return b""

    def _arm(self) -> None:
        """Schedule the next tick, even if nothing is due: only a clock reading can detect a suspend."""
        if self._is_closed:
            return
        loop, now = asyncio.get_running_loop(), self._now()
        delay_ms = min(self.core.due_ms(now), TICK_MAX_MS)
        loop_s = loop.time()
        self._planned = (now, loop_s, delay_ms)
        if self._timer is not None:
            if self._timer_s <= loop_s + delay_ms / 1000:
                # A tick that comes early only plans the next one.
                return
            self._timer.cancel()
        self._timer_s = loop_s + delay_ms / 1000
        self._timer = loop.call_later(delay_ms / 1000, self._tick)

    def _tick(self) -> None:
        self._timer = None
        self.core.tick(self._now())
        self.pump()

    def _now(self) -> Instant:
        """Read the clock, and record if the loop did not run when it should have."""
        now = self.clock()
        if self._planned is not None:
            since, loop_s, delay_ms = self._planned
            length_ms = elapsed_ms(since, now)
            if length_ms - delay_ms > PAUSE_MIN_MS:
                counted_ms = (asyncio.get_running_loop().time() - loop_s) * 1000
                self.pause = Pause(now, length_ms, is_suspend=counted_ms < length_ms / 2)
        return now

    async def _run(self) -> None:
        loop = asyncio.get_running_loop()
        first, turn = self._current, 0
        failed: set[Route] = set()

        def untried() -> list[Route]:
            return [route for route in self.routes.in_order(first) if route not in failed]

        def on_failure(route: Route, reason: str) -> None:
            failed.add(route)
            if self._reasons.get(route) != reason:
                logger.log(self.log_level, "%s: %s", route, reason)
            self._reasons[route] = reason

        while True:
            limit_s = min(CONNECT_TIMEOUT_MS, max(CONNECT_MIN_MS, self.core.pace.answer_ms)) / 1000
            if reached := await first_to_answer(untried(), self._names, limit_s, on_failure):
                began, (self._current, connected) = loop.time(), reached
                reason = await self._use(connected, limit_s)
                if (loop.time() - began) * 1000 > STABLE_MS + CONNECT_TIMEOUT_MS:
                    first, turn = self._current, 0
                    failed.clear()
                on_failure(self._current, reason)
            if not untried():
                self._tell_first(False)
                self._say_why(loop.time())
                failed.clear()
                turn += 1
                pause_ms = min(BACKOFF_MAX_MS, BACKOFF_FIRST_MS << min(turn, 10))
                await asyncio.sleep(random.uniform(pause_ms / 2, pause_ms) / 1000)

    def _say_why(self, now_s: float) -> None:
        """Log once why the client has been disconnected for a long time. Otherwise the user would see only a wait."""
        if self._left_at is not None and now_s - self._left_at >= UNREACHABLE_S:
            self._left_at = None
            logger.warning("%s (the client keeps trying)", self.unreachable())

    async def _use(self, connected: socket.socket, limit_s: float) -> str:
        """Use a connection to the current endpoint until it ends, and return the reason."""
        loop = asyncio.get_running_loop()
        route, tls = self._current, self._tls()
        link = _Link(self, sends_token=route.may_get_token(has_tls=tls is not None))
        options: dict[str, Any] = {}
        if tls is not None:
            from leaderlease.wire.tls_dial import dial_options

            by_certified = {"ssl": tls, "server_hostname": route.certified}
            options |= by_certified if route.certified else dial_options(tls, route.endpoint.host)
        try:
            async with asyncio.timeout(limit_s):
                await loop.create_connection(lambda: link, sock=connected, **options)
        except TimeoutError:
            link.drop("")
            return timed_out(limit_s)
        except (OSError, UnicodeError) as error:
            return reason_of(error)
        # Do not await the future directly: cancelling this task would cancel it, and ``close`` waits for it.
        await asyncio.wait({link.ended})
        if not link.has_heard and link.reason == CLOSED:
            hint = "may require TLS" if tls is None else "may require a client certificate, or not accept this one"
            return f"{CLOSED} before its hello: it {hint}"
        return link.reason
