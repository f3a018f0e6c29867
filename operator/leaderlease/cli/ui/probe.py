"""Keeps one session at one node, and asks the node for its status twice a second."""

import asyncio
import time
from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Final

from leaderlease.base.net.reasons import reason_at
from leaderlease.cli.survey import announced_to
from leaderlease.client.sdk import Client
from leaderlease.diagnosis.facts import NodeFacts
from leaderlease.errors import LeaderLeaseError
from leaderlease.wire.session import NodeStatus
from leaderlease.wire.standing import VOTING, Standing

PERIOD_S: Final = 1.0
"""The pause between two attempts to connect."""
STATUS_PERIOD_S: Final = 0.5
LATE_S: Final = 0.75
"""A status that takes this much longer than the previous one is late."""
FRESH_S: Final = 4.0
"""A node whose last answer is older than this counts as unreachable."""

Connect = Callable[[Sequence[str]], AbstractAsyncContextManager[Client]]


def age_s(then_s: float) -> float:
    """Return the time since ``then_s`` on the wall clock, which also runs while a laptop is suspended."""
    return abs(time.time() - then_s)


class Probe:
    """What is known about the node at one endpoint.

    Attributes:
        last: The node's last status, however old. It says which member was at this endpoint.
        reported: The result of the last inquiry about the node's lifecycle state. The owner of the probe sets it.
        steady_since_s: Since when the same process has answered, and has had a majority, without a break.
        is_tried: Whether the first attempt has ended.
    """

    def __init__(self, endpoint: str, connect: Connect) -> None:
        self.endpoint = endpoint
        self.client: Client | None = None
        self.last: NodeStatus | None = None
        self.reported = NodeFacts(endpoint)
        self.round_trip_ms = 0.0
        self.steady_since_s = 0.0
        self.is_tried = False
        self._connect = connect
        self._answered_s = 0.0
        self._asked_s: float | None = None
        self._failure = ""

    @property
    def is_late(self) -> bool:
        """Whether the node may be frozen, although it does not count as unreachable yet."""
        if self.status is None or self._asked_s is None:
            return False
        return time.perf_counter() - self._asked_s > LATE_S + self.round_trip_ms / 1000

    @property
    def status(self) -> NodeStatus | None:
        """The node's status, or None unless it is connected and has answered recently."""
        is_connected = self.client is not None and bool(self.client.endpoint)
        return self.last if is_connected and age_s(self._answered_s) < FRESH_S else None

    @property
    def standing(self) -> Standing | None:
        """The node's lifecycle state, unless the status, which is more recent, contradicts it."""
        standing = self.reported.standing
        is_voting = standing is not None and standing.state == VOTING
        return standing if is_voting == (self.status is not None) else None

    @property
    def answer(self) -> NodeFacts:
        """What the node says now, as ``leaderlease status`` would get it."""
        status = self.status
        return NodeFacts(
            endpoint=self.endpoint,
            status=status,
            standing=self.standing,
            failure="" if status is not None else self._failure or "it does not answer",
            is_too_old=status is None and self.reported.is_too_old,
            round_trip_ms=self.round_trip_ms,
            announced=announced_to(self.client) if self.client is not None else (),
        )

    @property
    def has_majority(self) -> bool:
        """Whether the node answers and is connected to a majority of the members."""
        status = self.status
        return status is not None and status.is_quorum_available

    async def run(self) -> None:
        """Ask the node, and reconnect whenever necessary, until cancelled."""
        while True:
            try:
                async with self._connect([self.endpoint]) as self.client:
                    while self.client.endpoint:
                        await self._ask(self.client)
                        await asyncio.sleep(STATUS_PERIOD_S)
            except LeaderLeaseError as error:
                self._failure = reason_at(self.endpoint, error)
                self.is_tried = True
            finally:
                self.client = None
                self._answered_s = 0.0
            await asyncio.sleep(PERIOD_S)

    async def _ask(self, client: Client) -> None:
        began_s = self._asked_s = time.perf_counter()
        status = await client.status()
        self._asked_s = None
        self.round_trip_ms = (time.perf_counter() - began_s) * 1000
        last = self.last
        is_same = last is not None and (last.member, last.incarnation) == (status.member, status.incarnation)
        if not (is_same and self.has_majority):
            self.steady_since_s = time.monotonic()
        self.last = status
        self.is_tried = True
        self._answered_s = time.time()
        self._failure = ""
