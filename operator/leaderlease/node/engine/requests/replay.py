"""Sends the initial state of a prefix watch, from memory and from disk."""

from collections.abc import Callable
from typing import Final

from leaderlease.node.engine.core.background import STEP_ITEMS, Job, SlowJob
from leaderlease.node.engine.core.chosen import Watch
from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.core.vacant import keys_of
from leaderlease.paxos.register import LEASE
from leaderlease.wire.session import WatchRequest

CONGESTED_MS: Final = 10
"""How long the initial replay of a prefix watch pauses when the client's connection is congested."""


def replay(driver: Driver, watch: Watch, request: WatchRequest, is_congested: Callable[[], bool]) -> Job:
    """Send the initial state of every lease that matches a prefix watch, pausing if the connection is congested.

    New transitions are delivered immediately, even while the replay is in progress.
    """
    chosen = driver.chosen
    since = request.since
    after = ""
    while chosen.is_subscribed(watch):
        if driver.acceptor.is_partial and not request.is_recent:
            driver.background.run_slowly(_replay_with_disk(driver, watch, since, is_congested, after))
            return
        if is_congested():
            yield CONGESTED_MS
            continue
        names = chosen.names.page(watch.prefix, after, STEP_ITEMS)
        for name in names:
            chosen.replay(watch, name, since)
        if len(names) < STEP_ITEMS:
            return
        after = names[-1]
        yield 0


def _replay_with_disk(
    driver: Driver, watch: Watch, since: int, is_congested: Callable[[], bool], after: str
) -> SlowJob:
    chosen = driver.chosen
    first, end = keys_of(watch.prefix, after)
    while first != end and chosen.is_subscribed(watch):
        if is_congested():
            yield CONGESTED_MS
            continue
        page = yield from driver.vacant.page(first, end)
        if not chosen.is_subscribed(watch):
            return
        terms = {record.key[len(LEASE) :]: record.value.term for record in page.unloaded if record.value is not None}
        known = chosen.names.between(first[len(LEASE) :], page.end[len(LEASE) :])
        for name in sorted({*known, *terms}):
            chosen.replay(watch, name, since, vacant_term=terms.get(name, 0))
        first = page.end
        yield 0
