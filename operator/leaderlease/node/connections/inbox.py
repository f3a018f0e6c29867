"""Queues incoming messages and schedules them fairly, so that no connection monopolizes the event loop (S10).

- Each event loop iteration handles a limited number of messages, for at most ``TURN_US``. Connections that share a
  ``TurnBudget`` are served round-robin.
- Renewals and pings overtake other queued messages on their connection, and the first such message in each socket read
  is exempt from the budget. Members tolerate reordering. A keepalive never overtakes a cancel request, because the
  client treats the keepalive response as confirming the cancellation.
- While the backlog exceeds ``BACKLOG_BYTES_MAX``, reading is paused on connections that have queued messages.
- A disconnect is handled after the connection's queued messages, so a client can release its lease and disconnect
  immediately.
- While the node is busy, a connection with more than ``FLOOD_MIN`` queued messages cannot start reads or ballots. A
  flood of requests is thus served only as fast as the members respond, and does not cause other clients' requests to
  time out.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, Final

from leaderlease.paxos.messages import Ping, Pong, Renew, Renewed
from leaderlease.wire import session as wire

CLIENT_MESSAGES_PER_TURN: Final = 128
"""The message budget per event loop iteration, shared by all clients."""
MEMBER_MESSAGES_PER_TURN: Final = 512
"""The message budget per event loop iteration for each member connection. A client request causes several messages."""
KEEPALIVES_MAX: Final = 4
"""Maximum number of queued keepalives per client. Older ones are dropped: the reply to a later one covers them."""
FLOOD_MIN: Final = 128
BUSY_PAUSE_S: Final = 0.002
"""How long a throttled connection waits before it checks again whether the node is busy."""
TURN_US: Final = 5_000
IDLE_US: Final = 1_000
"""The budget is reset after this much idle time."""
BACKLOG_BYTES_MAX: Final = 4 << 20
"""Maximum bytes queued across all connections that share a budget. Each connection may overshoot by one read."""

END: Final = object()
"""A sentinel in the message queue that marks the end of the connection."""
_URGENT: Final = frozenset({Renew, Renewed, Ping, Pong, wire.ResumeRequest})
_ASK_MEMBERS: Final = frozenset(
    {
        wire.GetRequest,
        wire.WatchRequest,
        wire.VerifyRequest,
        wire.DeclareRequest,
        wire.SpecsRequest,
        wire.StepDownRequest,
        wire.RevokeRequest,
    }
)
_PASSED_BY_KEEPALIVES: Final = frozenset(
    {
        wire.AcquireRequest,
        wire.ReleaseRequest,
        wire.StepDownRequest,
        wire.RevokeRequest,
        wire.GetRequest,
        wire.ListRequest,
        wire.WatchRequest,
        wire.UnwatchRequest,
        wire.VerifyRequest,
        wire.DeclareRequest,
        wire.SpecsRequest,
        wire.StatusRequest,
    }
)


class TurnBudget:
    """The message budget per event loop iteration, shared by one or more connections.

    Args:
        is_busy: Returns whether the node is so busy that flooding connections must be throttled.

    Attributes:
        backlog_bytes: Total size of the messages queued on the connections that share this budget.
    """

    def __init__(
        self, now_us: Callable[[], float], messages_max: int, is_busy: Callable[[], bool] = lambda: False
    ) -> None:
        self.is_busy = is_busy
        self._messages_max = messages_max
        self.backlog_bytes = 0
        self._now_us = now_us
        self._waiting: deque[Inbox] = deque()
        self._messages = 0
        self._spent_us = self._ended_us = 0.0
        self._is_planned = self._is_working = False

    def charge(self, messages: int) -> None:
        """Deduct the cost of deferred work, measured in messages, from this event loop iteration's budget."""
        self._messages += messages

    def serve(self, inbox: Inbox) -> None:
        """Handle as many of an inbox's messages as the budget allows, and defer the rest to later loop iterations."""
        if not inbox.has_turn:
            inbox.has_turn = True
            self._waiting.append(inbox)
        if not (self._is_planned or self._is_working):
            self._work()

    def _next_turn(self) -> None:
        self._is_planned = False
        self._messages = 0
        self._spent_us = 0
        self._work()

    def _work(self) -> None:
        waiting = self._waiting
        now_us = self._now_us()
        if now_us - self._ended_us >= IDLE_US:
            self._messages = 0
            self._spent_us = 0
        began_us = now_us - self._spent_us
        self._is_working = True
        try:
            while waiting and self._messages < self._messages_max and now_us - began_us < TURN_US:
                inbox = waiting[0]
                waiting.rotate(-1)
                self._messages += 1
                if not inbox.handle_next():
                    waiting.pop().has_turn = False
                now_us = self._now_us()
        finally:
            self._is_working = False
            self._spent_us = now_us - began_us
            self._ended_us = now_us
            if waiting:
                self._is_planned = True
                waiting[0].loop.call_soon(self._next_turn)


class Inbox:
    """The queue of received but unhandled messages for one connection.

    Args:
        handle: Called with each message, and finally with ``END`` after the connection has closed.
        read: Called with False to pause reading from the connection, and with True to resume reading.

    Attributes:
        has_turn: Whether this inbox is in the round-robin queue of ``turns``.
    """

    def __init__(
        self,
        turns: TurnBudget,
        loop: asyncio.AbstractEventLoop,
        handle: Callable[[Any], None],
        read: Callable[[bool], None],
    ) -> None:
        self.turns = turns
        self.loop = loop
        self.has_turn = False
        self._handle = handle
        self._read = read
        self._urgent: deque[tuple[Any, int]] = deque()
        self._others: deque[tuple[Any, int]] = deque()
        """Both queues store each message with its share of the received bytes."""
        self._barrier: object = None
        """The last message in ``_others`` that a keepalive must not overtake, or None."""
        self._is_held = self._is_full = self._is_resting = False

    def put(self, messages: Sequence[Any], size_bytes: int) -> None:
        """Queue the messages decoded from one socket read."""
        share = size_bytes // len(messages)
        self.turns.backlog_bytes += share * len(messages)
        for message in messages:
            kind = type(message)
            if kind in _URGENT or (kind is wire.KeepAlive and self._barrier is None and not message.dropped):
                self._urgent.append((message, share))
                if len(self._urgent) > KEEPALIVES_MAX and kind is wire.KeepAlive is type(self._urgent[0][0]):
                    self.turns.backlog_bytes -= self._urgent.popleft()[1]
            else:
                if kind not in _PASSED_BY_KEEPALIVES:
                    self._barrier = message
                self._others.append((message, share))
        if not self._urgent or self.handle_next():
            self.turns.serve(self)
        if not self._is_full and self._must_not_read():
            self._is_full = True
            self._read(False)

    def hold(self, is_held: bool) -> None:
        """Pause or resume the handling of non-urgent messages."""
        self._is_held = is_held
        if self._others and not is_held:
            self.turns.serve(self)

    def end(self) -> None:
        """Queue the ``END`` sentinel, so that the disconnect is handled after all queued messages."""
        self._others.append((END, 0))
        self._barrier = END
        self.hold(False)

    def clear(self) -> None:
        """Drop the queued messages, except the ``END`` sentinel."""
        self.turns.backlog_bytes -= sum(share for queue in (self._urgent, self._others) for _, share in queue)
        self._urgent.clear()
        self._others = deque(item for item in self._others if item[0] is END)
        self._barrier = END if self._others else None

    def handle_next(self) -> bool:
        """Handle the next queued message, and return whether more messages are ready to be handled."""
        if self._urgent:
            message, share = self._urgent.popleft()
        elif self._others and not self._is_held and not (len(self._others) > FLOOD_MIN and self._must_wait()):
            message, share = self._others.popleft()
            if message is self._barrier:
                self._barrier = None
        else:
            return False
        self.turns.backlog_bytes -= share
        if self._is_full and not self._must_not_read():
            self._is_full = False
            self._read(True)
        self._handle(message)
        if message is END:
            # The callbacks refer to the connection. A full garbage collection could be 50,000 connections away.
            self._handle = self._read = _ignore
        return bool(self._urgent or (self._others and not self._is_held))

    def _must_wait(self) -> bool:
        """Return whether the next message of a flood is throttled. If so, schedule another check."""
        if not _asks_members(self._others[0][0]) or not self.turns.is_busy():
            return False
        if not self._is_resting:
            self._is_resting = True
            self.loop.call_later(BUSY_PAUSE_S, self._resume_handling)
        return True

    def _resume_handling(self) -> None:
        self._is_resting = False
        self.turns.serve(self)

    def _must_not_read(self) -> bool:
        return self.turns.backlog_bytes > BACKLOG_BYTES_MAX and bool(self._urgent or self._others)


def _ignore(unused: object) -> None:
    """Take the place of a closed connection's callbacks."""


def _asks_members(message: Any) -> bool:
    """Return whether a request may be throttled because it can start a quorum read or a ballot.

    Requests that are needed to keep or release a lease are exempt.
    """
    kind = type(message)
    return not message.term if kind is wire.AcquireRequest else kind in _ASK_MEMBERS
