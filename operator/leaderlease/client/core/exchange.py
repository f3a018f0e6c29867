"""The part of ``SessionCore`` that sends requests, starts watches, and matches responses to requests.

Rule: a holder's release request is retried, across reconnects if necessary, until a majority has responded (S9).
"""

from typing import Any, Final

import msgspec

from leaderlease.client.core.alarms import Alarms
from leaderlease.client.core.campaign import Campaign, pause_ms
from leaderlease.client.core.clock import Instant
from leaderlease.client.core.events import Event, Failure, Observed, Replied
from leaderlease.client.core.greeting import unsendable
from leaderlease.client.core.requests import Request, Watch
from leaderlease.errors import ConnectionFailed, LeaderLeaseError, LeaseRefused
from leaderlease.wire import session as wire

REQUESTS_MAX: Final = 65_536
"""Maximum number of pending requests in one session."""
RELEASE_PAUSE_MAX_MS: Final = 8_000
"""The maximum delay between retries of a release that has not been confirmed by a majority."""
PASSING: Final = frozenset({"quorum", "unknown"})
"""The codes for transient errors, after which a retry may succeed."""


class Exchange:
    """A session's outgoing messages, unreported events and pending requests."""

    def __init__(self) -> None:
        self.outgoing: list[Any] = []
        self.events: list[Event] = []
        self.is_open = False
        self.is_ready = False
        self.hello: wire.Hello | None = None
        """The connected node's hello message, including its protocol level. Valid only while ``is_ready``."""
        self._request = 0
        self._requests: dict[int, Request] = {}
        self._releases: dict[str, Request] = {}
        """Releases that no majority has confirmed yet, by nonce."""
        self._watches: dict[int, Watch] = {}
        self._alarms: Alarms[Campaign | Request] = Alarms()

    def ask(self, message: Any, *, is_repeatable: bool) -> Request:
        """Assign a request ID to ``message`` and send it as soon as a connection is available.

        A holder's release request is retried until a majority has responded.

        Raises:
            ConnectionFailed: ``REQUESTS_MAX`` requests are already pending.
        """
        if len(self._requests) >= REQUESTS_MAX:
            raise ConnectionFailed(f"too many pending requests (limit {REQUESTS_MAX}); send fewer concurrent requests")
        request = Request(msgspec.structs.replace(message, request=self._next_request()), is_repeatable)
        self._requests[request.id] = request
        if isinstance(message, wire.ReleaseRequest) and message.is_holder:
            if (earlier := self._releases.get(message.nonce)) is not None and not earlier.is_awaited:
                self._requests.pop(earlier.id, None)
            request.is_kept = True
            self._releases[message.nonce] = request
        self._send(request)
        return request

    def drop(self, request: Request) -> None:
        """Stop waiting for the response to a request. A holder's release request is still retried in the background."""
        request.is_awaited = False
        if not request.is_kept:
            self._requests.pop(request.id, None)

    def watch(self, prefix: str, is_exact: bool, since: int, *, is_recent: bool = False) -> Watch:
        """Subscribe to lease state changes. The subscription is restored after each reconnect."""
        watch = Watch(self._next_request(), prefix, is_exact, since, is_recent=is_recent)
        self._watches[watch.id] = watch
        if self.is_ready:
            self.outgoing.append(watch.message())
        return watch

    def read(self, watch: Watch) -> list[wire.Transition]:
        """Return the unread transitions of a watch, and ask for more of its initial state if the node has paused it."""
        if watch.paused_after and self.is_ready and watch.id in self._watches:
            self.outgoing.append(watch.message(after=watch.paused_after))
        return watch.read()

    def unwatch(self, watch: Watch) -> None:
        """Cancel a watch."""
        if self._watches.pop(watch.id, None) is not None and self.is_ready:
            self.outgoing.append(wire.UnwatchRequest(watch.id))

    def _observed(self, message: wire.Transition | wire.WatchPaused) -> None:
        watch = self._watches.get(message.request)
        if watch is None:
            return
        if isinstance(message, wire.WatchPaused):
            watch.paused_after = message.after
        elif not watch.take(message):
            return
        self.events.append(Observed(watch))

    def _send(self, request: Request) -> None:
        if self.is_ready and (text := unsendable(request.message, self.hello)):
            del self._requests[request.id]
            self.events.append(Failure(request, LeaseRefused(text)))
        elif (self.is_ready or (self.is_open and request.is_kept)) and not request.is_sent:
            request.is_sent = True
            self.outgoing.append(request.message)

    def _replied(self, number: int, answer: Any, now: Instant) -> None:
        request = self._requests.pop(number, None)
        if request is None:
            if number in self._watches and isinstance(answer, LeaderLeaseError):
                self.events.append(Observed(self._watches.pop(number), answer))
            return
        if request.has_next(answer):
            self._requests[number] = request
            self._send(request)
            return
        error = answer if isinstance(answer, LeaderLeaseError) else None
        if request.is_awaited:
            self.events.append(Replied(request, answer) if error is None else Failure(request, error))
        if not request.is_kept:
            return
        if error is not None and error.code in PASSING:
            request.is_awaited = request.is_sent = False
            request.failures += 1
            self._requests[number] = request
            self._alarms.set(request, now, pause_ms(request.failures, RELEASE_PAUSE_MAX_MS))
        else:
            self._releases.pop(request.message.nonce, None)

    def _release_at_node(self, name: str, nonce: str) -> None:
        """Release a lease in the background, in case a node granted a request that the client has abandoned.

        The release request is retried until a majority of nodes responds.
        """
        if nonce not in self._releases and len(self._requests) < REQUESTS_MAX:
            self.ask(wire.ReleaseRequest(0, name, nonce), is_repeatable=True).is_awaited = False

    def _release_once(self, name: str, nonce: str) -> None:
        if self.is_ready:
            self.outgoing.append(wire.ReleaseRequest(self._next_request(), name, nonce))

    def _next_request(self) -> int:
        self._request += 1
        return self._request
