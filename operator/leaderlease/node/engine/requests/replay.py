"""Sends the initial state of a prefix watch, from memory and from disk.

- New transitions are delivered immediately, even while the initial state is being sent.
- The client sets the pace. It cannot stop reading from its connection, which also brings its renewals, so it asks for
  each page when its application has taken the previous one.
"""

from collections.abc import Callable
from functools import partial
from itertools import islice
from typing import Final

from leaderlease.node.engine.core.background import STEP_ITEMS, Job, SlowJob
from leaderlease.node.engine.core.client_session import Session
from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.core.list_filter import is_hidden, listed, next_key
from leaderlease.node.engine.core.vacant import keys_of
from leaderlease.node.engine.views.chosen import ChosenValues, Watch
from leaderlease.paxos.register import lease_name
from leaderlease.wire.session import WatchPaused, WatchRequest

CONGESTED_MS: Final = 10
"""How long the initial replay of a prefix watch pauses when the client's connection is congested."""


class Replay:
    """Sends the state of the leases that one ``WatchRequest`` asks for."""

    def __init__(
        self,
        driver: Driver,
        chosen: ChosenValues,
        session: Session,
        watch: Watch,
        request: WatchRequest,
        is_congested: Callable[[], bool],
    ) -> None:
        self._driver = driver
        self._chosen = chosen
        self._session = session
        self._watch = watch
        self._request = request
        self._is_congested = is_congested
        self._after = request.after
        self._sent = 0

    def start(self) -> None:
        """Send the first leases now, and the others in the background."""
        self._driver.background.run(self._from_memory())

    def _from_memory(self) -> Job:
        driver = self._driver
        while self._chosen.is_subscribed(self._watch):
            if driver.acceptor.is_partial and not self._request.is_recent:
                driver.background.run_slowly(self._with_disk())
                return
            if self._is_congested():
                yield CONGESTED_MS
                continue
            names_from = partial(self._chosen.names.following, self._after)
            names = list(islice(listed(self._watch.prefix, names_from), STEP_ITEMS))
            for name in names:
                self._chosen.replay(self._watch, name, self._request.since)
            if len(names) < STEP_ITEMS or self._pauses(names):
                return
            yield 0

    def _with_disk(self) -> SlowJob:
        chosen = self._chosen
        first, end = keys_of(self._watch.prefix, self._after)
        while first != end and chosen.is_subscribed(self._watch):
            if self._is_congested():
                yield CONGESTED_MS
                continue
            page = yield from self._driver.vacant.page(first, end)
            if not chosen.is_subscribed(self._watch):
                return
            terms = {lease_name(one.key): one.value.term for one in page.unloaded if one.value is not None}
            known = {*chosen.names.between(lease_name(first), lease_name(page.end)), *terms}
            names = sorted(name for name in known if not is_hidden(name, self._watch.prefix))
            for name in names:
                chosen.replay(self._watch, name, self._request.since, vacant_term=terms.get(name, 0))
            first = next_key(page.end, self._watch.prefix)
            if first != end and names and self._pauses(names):
                return
            yield 0

    def _pauses(self, sent: list[str]) -> bool:
        """Record the progress, and return whether the client must now ask for more."""
        self._after = sent[-1]
        self._sent += len(sent)
        is_full = 0 < self._request.pause_after <= self._sent
        if is_full:
            self._session.push(WatchPaused(self._watch.request, self._after))
        return is_full
