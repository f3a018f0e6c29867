"""The part of a session core that sends requests and watches, and matches their answers.

Rule: a release by the holder is repeated until a majority has answered, also over later connections (S9).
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
"""Longest pause before a release that no majority has answered is repeated."""
PASSING: Final = frozenset({"quorum", "unknown"})
"""Codes of errors after which the same request may succeed."""


class Exchange:
    """What a session has to send and to report, and its open requests."""

    def __init__(self) -> None:
        self.outgoing: list[Any] = []
        self.events: list[Event] = []
        self.is_open = False
        self.is_ready = False
        self.hello: wire.Hello | None = None
        """The hello of the connected node, with its level; valid while ``is_ready``."""
        self._request = 0
        self._requests: dict[int, Request] = {}
        self._releases: dict[str, Request] = {}
        """Releases that no majority has confirmed yet, by nonce."""
        self._watches: dict[int, Watch] = {}
        self._alarms: Alarms[Campaign | Request] = Alarms()

    def ask(self, message: Any, *, is_repeatable: bool) -> Request:
        """Send a request, now or as soon as there is a connection; ``message.request`` is filled in.

        A release by the holder is repeated until a majority has answered.

        Raises:
            ConnectionFailed: ``REQUESTS_MAX`` requests are already pending.
        """
        if len(self._requests) >= REQUESTS_MAX:
            raise ConnectionFailed(f"{REQUESTS_MAX} requests are already waiting for an answer; send fewer at a time")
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
        """Stop waiting for an answer; a release continues."""
        request.is_awaited = False
        if not request.is_kept:
            self._requests.pop(request.id, None)

    def watch(self, prefix: str, is_exact: bool, since: int) -> Watch:
        """Subscribe to transitions, over all connections of this session."""
        watch = Watch(self._next_request(), prefix, is_exact, since)
        self._watches[watch.id] = watch
        if self.is_ready:
            self.outgoing.append(watch.message())
        return watch

    def unwatch(self, watch: Watch) -> None:
        """End a subscription."""
        if self._watches.pop(watch.id, None) is not None and self.is_ready:
            self.outgoing.append(wire.UnwatchRequest(watch.id))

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
        """Release any lease granted to a nonce that is no longer in use. Retry until a majority has answered."""
        if nonce not in self._releases and len(self._requests) < REQUESTS_MAX:
            self.ask(wire.ReleaseRequest(0, name, nonce), is_repeatable=True).is_awaited = False

    def _release_once(self, name: str, nonce: str) -> None:
        if self.is_ready:
            self.outgoing.append(wire.ReleaseRequest(self._next_request(), name, nonce))

    def _next_request(self) -> int:
        self._request += 1
        return self._request
