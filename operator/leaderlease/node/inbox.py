"""Received messages that wait for their turn, so that no connection holds the event loop (S10).

Rule 1: one turn of the event loop handles a bounded number of messages, and only as many as fit into ``TURN_US``.
        Connections that share a ``TurnBudget`` share this budget, one message each.
Rule 2: a renewal or a ping passes the waiting messages of its connection, and the first one of each read needs no
        budget. Members tolerate any order. A keepalive passes no cancel: its answer confirms that to the client.
Rule 3: above ``BACKLOG_BYTES_MAX``, a connection with waiting messages is not read.
Rule 4: the end of a connection comes after its messages. A client may release its lease and close at once.
Rule 5: while the node is busy, a connection with more than ``FLOOD_MIN`` waiting messages starts no reads and ballots.
        So a flood is served as fast as the members answer, and nobody's requests time out behind it.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, Final

from leaderlease.paxos.messages import Ping, Pong, Renew, Renewed
from leaderlease.wire import session as wire

CLIENT_MESSAGES_PER_TURN: Final = 128
"""Of all clients together."""
MEMBER_MESSAGES_PER_TURN: Final = 512
"""Of each connection with a member. One request of a client causes several."""
KEEPALIVES_MAX: Final = 4
"""Keepalives of one client that wait. Older ones are dropped: the answer to a later one covers them."""
FLOOD_MIN: Final = 128
BUSY_PAUSE_S: Final = 0.002
"""How long a flood waits before the node is checked again."""
TURN_US: Final = 5_000
IDLE_US: Final = 1_000
"""After a pause of this length, the budget is whole again."""
BACKLOG_BYTES_MAX: Final = 4 << 20
"""Received bytes that may wait in all connections that share a budget. Each may exceed it by one read."""

END: Final = object()
"""Stands for the end of the connection among its messages."""
_URGENT: Final = frozenset({Renew, Renewed, Ping, Pong, wire.ResumeRequest})
_ASK_MEMBERS: Final = frozenset(
    {
        wire.GetRequest,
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
    """The budget of one or more connections (rule 1).

    Args:
        is_busy: See rule 5.

    Attributes:
        backlog_bytes: The size of the messages that wait in all of them.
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
        """Count work that a message has caused for later, as so many messages."""
        self._messages += messages

    def serve(self, inbox: "Inbox") -> None:
        """Handle the messages of an inbox: now, as far as the budget allows, and the rest in later turns."""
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
    """The waiting messages of one connection.

    Args:
        handle: Called with each message, and last with ``END``.
        read: Called with False when the connection must not be read any more, and with True when it may.

    Attributes:
        has_turn: It is in the rotation of ``turns``.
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
        """Both hold each message with its share of the bytes."""
        self._barriers = 0
        """The messages in ``_others`` that no keepalive may pass."""
        self._is_held = self._is_full = self._is_resting = False

    def put(self, messages: Sequence[Any], size_bytes: int) -> None:
        """Take the messages of one read."""
        share = size_bytes // len(messages)
        self.turns.backlog_bytes += share * len(messages)
        for message in messages:
            kind = type(message)
            if kind in _URGENT or (kind is wire.KeepAlive and not (self._barriers or message.dropped)):
                self._urgent.append((message, share))
                if len(self._urgent) > KEEPALIVES_MAX and kind is wire.KeepAlive is type(self._urgent[0][0]):
                    self.turns.backlog_bytes -= self._urgent.popleft()[1]
            else:
                self._barriers += kind not in _PASSED_BY_KEEPALIVES
                self._others.append((message, share))
        if not self._urgent or self.handle_next():
            self.turns.serve(self)
        if not self._is_full and self._must_not_read():
            self._is_full = True
            self._read(False)

    def hold(self, is_held: bool) -> None:
        """Handle only urgent messages from now on, or all again."""
        self._is_held = is_held
        if self._others and not is_held:
            self.turns.serve(self)

    def end(self) -> None:
        """Report the end of the connection after the waiting messages (rule 4)."""
        self._others.append((END, 0))
        self._barriers += 1
        self.hold(False)

    def clear(self) -> None:
        """Drop the waiting messages, but not the end."""
        self.turns.backlog_bytes -= sum(share for queue in (self._urgent, self._others) for _, share in queue)
        self._urgent.clear()
        self._others = deque(item for item in self._others if item[0] is END)
        self._barriers = len(self._others)

    def handle_next(self) -> bool:
        """Handle one message; return whether another one could follow."""
        if self._urgent:
            message, share = self._urgent.popleft()
        elif self._others and not self._is_held and not self._must_wait():
            message, share = self._others.popleft()
            self._barriers -= type(message) not in _PASSED_BY_KEEPALIVES
        else:
            return False
        self.turns.backlog_bytes -= share
        if self._is_full and not self._must_not_read():
            self._is_full = False
            self._read(True)
        self._handle(message)
        return bool(self._urgent or (self._others and not self._is_held))

    def _must_wait(self) -> bool:
        """Return whether the next message has to wait (rule 5), and plan the next check."""
        if len(self._others) <= FLOOD_MIN or not _asks_members(self._others[0][0]) or not self.turns.is_busy():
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


def _asks_members(message: Any) -> bool:
    """Return whether a request may start a read or a ballot, and is not needed to keep or to release a lease."""
    kind = type(message)
    return not message.term if kind is wire.AcquireRequest else kind in _ASK_MEMBERS
