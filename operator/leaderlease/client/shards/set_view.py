"""Keeps a candidate's view of a set of shards up to date, without listing a set that has not changed (P18).

A watch only says that something has changed. The view always comes from a list, which also has the timers of the seats.
"""

import asyncio
import logging
import math
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Final, Protocol

from leaderlease.base.log_fields import about
from leaderlease.client.core.balance import ShardView, is_at_rest, view_of, with_answers
from leaderlease.client.requester import HasRequester, Requester
from leaderlease.errors import LeaderLeaseError
from leaderlease.wire.session import LeaseInfo, Transition

REPAIR_PERIOD_S: Final = 9.0
"""The age at which a view is listed again, in case the watch has missed a change."""
WATCH_RETRY_S: Final = 10.0

logger = logging.getLogger("leaderlease.lease")


class ViewClient(HasRequester, Protocol):
    """The part of ``Client`` that a ``SetView`` uses."""

    async def list(self, prefix: str = "", *, recent: bool = False) -> Sequence[LeaseInfo]:
        """Return one node's view of the leases with this prefix."""

    def watch(self, name: str = "", *, recent: bool = False) -> AsyncIterator[Transition]:
        """Yield the state of the leases with this prefix, and then their transitions."""


class SetView:
    """Lists and watches the parts of one set.

    Args:
        on_change: Called with the name of a part that has changed.

    Attributes:
        latest: The latest view, if any. It is kept while no node answers.
        reads: How often that view has been listed, or found to be still current.
        granted: The names of the parts that were granted since the latest list began, as far as the watch knows.
    """

    def __init__(self, client: ViewClient, name: str, on_change: Callable[[str], None]) -> None:
        self._client = client
        self._session = Requester.of(client).session
        self._name = name
        self._on_change = on_change
        self.latest: ShardView | None = None
        self.reads = 0
        self.granted: set[str] = set()
        self._is_changed = True
        self._listed_at_s = -math.inf
        self._watching: asyncio.Task[None] | None = None
        self._is_watched = False

    async def read(self, count: int, *, must_list: bool) -> ShardView:
        """Return the current view, and watch the set from now on."""
        loop = asyncio.get_running_loop()
        if self._watching is None:
            self._watching = loop.create_task(self._watch(), name=f"watch of {self._name}")
        if self.latest is None or must_list or not is_at_rest(self.latest) or self._may_have_changed():
            began_s = loop.time()
            self._listed_at_s = -math.inf  # in case the list fails
            self._is_changed = False
            self.granted.clear()
            parts = await self._client.list(f"{self._name}/", recent=True)
            self.latest = with_answers(view_of(count, parts), self.latest, now_ms=loop.time() * 1000)
            self._listed_at_s = began_s
        self.reads += 1
        return self.latest

    def close(self) -> None:
        """End the watch."""
        if self._watching is not None:
            self._watching.cancel()

    def _may_have_changed(self) -> bool:
        is_old = asyncio.get_running_loop().time() - self._listed_at_s >= REPAIR_PERIOD_S
        return self._is_changed or is_old or not self._is_watched or self._session.why_waiting() is not None

    async def _watch(self) -> None:
        while True:
            self._is_watched = True
            try:
                async for transition in self._client.watch(f"{self._name}/", recent=True):
                    self._is_changed = True
                    if transition.holder is not None:
                        self.granted.add(transition.name)
                    self._on_change(transition.name)
            except LeaderLeaseError as error:
                logger.debug("%s: listing at every step: %s", self._name, error, extra=about(self._name))
            self._is_watched = False
            await asyncio.sleep(WATCH_RETRY_S)
