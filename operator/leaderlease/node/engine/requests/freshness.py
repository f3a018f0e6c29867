"""Delays lists and new watches until this node's view is known to be current (S18).

- The view is current when the node has fetched the changes of a majority, with requests that were sent after the
  client's, and has read the leases in doubt from a majority.
- All clients that wait share those requests, and none waits for longer than a bounded time.
- Clients that become ready together are answered in separate turns of the event loop (S10).
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from leaderlease.node.engine.core.background import Job
from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.core.reads import majority_read_ms
from leaderlease.node.engine.members.catchup import CatchUp
from leaderlease.node.engine.views.chosen import Watch
from leaderlease.node.engine.views.corrections import Views
from leaderlease.paxos.register import LEASE
from leaderlease.wire.session import Transition

CATCH_UP_MAX_MS: Final = 1_500
CATCH_UP_TRIPS_MAX: Final = 8
"""The longest wait of a list while a majority answers, and of a watch in any case."""
RETRY_MS: Final = 100
"""The pause before a watch that is held back asks the members again."""
HELD_BACK_MAX: Final = 1_024
"""Maximum number of events kept for a watch that is held back. After more, it starts with the state at that time."""

OnEnd = Callable[[bool], None]
"""Called with whether the view is current."""


class Freshness:
    """Finds out whether this node's view is current."""

    def __init__(self, driver: Driver, catchup: CatchUp, views: Views) -> None:
        self._driver = driver
        self._catchup = catchup
        self.views = views
        self._fetching: dict[Callable[[], None], int] = {}
        """The calls that wait for the members' changes, each with its number from ``CatchUp.fetch``."""

    def on_progress(self) -> None:
        """Continue with the clients whose changes have been fetched."""
        for then, number in list(self._fetching.items()):
            if not self._catchup.has_fetched(number):
                break
            del self._fetching[then]
            self._driver.background.run(_in_turn(then))

    def confirm(self, prefix: str | None, on_end: OnEnd) -> None:
        """Bring the declarations up to date, and the leases that start with ``prefix`` unless that is None."""
        driver = self._driver
        if not driver.is_quorum_connected():
            on_end(False)
            return
        is_over = False

        def end(is_current: bool) -> None:
            nonlocal is_over
            if not is_over:
                is_over = True
                self._fetching.pop(on_fetched, None)
                driver.background.run(_in_turn(partial(on_end, is_current)))

        def on_fetched() -> None:
            if prefix is None:
                end(True)
            else:
                self.views.check_all(prefix, end)

        def on_late() -> None:
            if not is_over and (self._catchup.has_answered(number) or driver.is_moving()):
                driver.ports.call_later(self._longest_ms() - answer_ms, partial(end, False))
            else:
                end(False)

        answer_ms = majority_read_ms(driver.trips)
        driver.ports.call_later(answer_ms, on_late)
        number = self._fetching[on_fetched] = self._catchup.fetch()
        if self._catchup.has_fetched(number):
            # This node is the only member.
            self.on_progress()

    def check(self, watch: Watch, on_end: OnEnd) -> None:
        """Bring the leases of a watch up to date."""
        if watch.is_exact:
            self.views.check(LEASE + watch.prefix, on_end)
        else:
            self.confirm(watch.prefix, on_end)

    def hold_back(self, watch: Watch, since: int, then: Callable[[], None]) -> None:
        """Subscribe a watch, but send it nothing until its leases are current or the time is up. Then call ``then``.

        If the view turns out to have been right, the watch gets the events that it would have got without the delay.
        """
        driver = self._driver
        chosen = self.views.chosen
        push = watch.push
        events: list[Transition] = []
        corrected = self.views.corrected
        was_current = not self._catchup.may_have_missed()

        def keep(event: Transition) -> None:
            if len(events) < HELD_BACK_MAX:
                events.append(event)

        def is_held_back() -> bool:
            return watch.push is keep and chosen.is_subscribed(watch)

        def begin(is_right: bool) -> None:
            timer.cancel()
            if not is_held_back():
                return
            watch.push = push
            if is_right and len(events) < HELD_BACK_MAX:
                for event in events:
                    push(event)
            else:
                chosen.unsubscribe(watch)
                chosen.subscribe(watch, since)
            then()

        def on_checked(is_current: bool) -> None:
            nonlocal was_current
            if is_current:
                begin(was_current and self.views.corrected == corrected)
            else:
                was_current = False
                driver.ports.call_later(RETRY_MS, ask)

        def ask() -> None:
            if is_held_back():
                self.check(watch, on_checked)

        timer = driver.ports.call_later(self._longest_ms(), partial(begin, False))
        watch.push = keep
        chosen.subscribe(watch, since)
        ask()

    def _longest_ms(self) -> float:
        return self._driver.trips.for_majority(CATCH_UP_MAX_MS, trips=CATCH_UP_TRIPS_MAX)


def _in_turn(call: Callable[[], None]) -> Job:
    yield 0
    call()
