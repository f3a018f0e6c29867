"""The route ``/v1/terms``, with which a library follows a lease or a set of shards (P20, P21).

One request does the work of an event stream and of a timer: the sidecar holds it until the terms change, or until the
caller needs a new deadline. So no library has that logic, and a new leader needs no second request before it begins.
"""

import asyncio
import contextlib
import logging
import math
from collections.abc import Callable, Iterable
from typing import Annotated, Final, Protocol

import msgspec

from leaderlease.base.http.messages import HttpError, Response, json_response
from leaderlease.base.http.overload import Overloads
from leaderlease.base.log_fields import LogEvent, about
from leaderlease.client.core.clock import Clock
from leaderlease.errors import CauseCode
from leaderlease.pod.client import Trouble
from leaderlease.pod.tasks import Tasks
from leaderlease.sidecar.api.bodies import decode_body
from leaderlease.sidecar.api.feed import Entry, Feed
from leaderlease.sidecar.api.waits import waited_ms
from leaderlease.sidecar.callers import CALLERS_MAX, HOLD_MAX_MS, Callers, Term
from leaderlease.sidecar.driver import LeaseDriver

REQUESTS_MAX: Final = 256
"""Maximum number of unanswered requests. Each has a connection, outside the limit of the server."""
CALLER_CHARS_MAX: Final = 64
PERMANENT_MS: Final = 60_000
"""The time that a permanent lock promises. Without an end, a crashed caller would prevent every later release."""
EXAMPLE: Final = '{"lease": "billing", "caller": "5f0c1e7a", "wait_ms": 0}'
GONE: Final = (
    "no call of the library asks for terms any more, so the process has exited or hangs, or the call has ended"
)
SHARED: Final = "a caller has ended its work, and the release waits for another, or for the deadline of one that died"

log = logging.getLogger(__name__)


class TermSource(Protocol):
    """A single lease, or a set of shards."""

    @property
    def name(self) -> str:
        """The full name."""

    @property
    def count(self) -> int:
        """The number of shards. It is 0 for a single lease, and while it is not known."""

    @property
    def is_resuming(self) -> bool:
        """Whether the quorum has yet to confirm a term of the sidecar's previous process."""

    def terms(self) -> Iterable[tuple[int, int, float]]:
        """Return the shard, the number and the remaining milliseconds of each term, in a lasting order."""

    def why_idle(self) -> Trouble:
        """Return why there is no term to work in."""


class Wanted(msgspec.Struct, forbid_unknown_fields=True):
    """The body of a request. It is for the set of ``shards``, or else for ``lease``, or else for the first lease."""

    caller: Annotated[str, msgspec.Meta(min_length=1, max_length=CALLER_CHARS_MAX)]
    lease: str = ""
    shards: str | None = None
    wait_ms: Annotated[int, msgspec.Meta(ge=0, le=HOLD_MAX_MS)] = 0


def parse_wanted(body: bytes) -> Wanted:
    """Return the fields of a request, or raise ``HttpError``."""
    wanted = decode_body(body, Wanted, EXAMPLE)
    if wanted.lease and wanted.shards is not None:
        raise HttpError(400, "lease and shards exclude each other; send one request for each")
    return wanted


class TermsApi:
    """Answers the requests for terms. The caller has checked their sender.

    Args:
        on_change: Called with the name of a lease or set when it enters or leaves ``deserted``.

    Attributes:
        deserted: The leases and sets that have had a caller, and have none now.
    """

    def __init__(self, feed: Feed, *, clock: Clock, tasks: Tasks, on_change: Callable[[str], None]) -> None:
        self.deserted: set[str] = set()
        self._feed = feed
        self._clock = clock
        self._tasks = tasks
        self._on_change = on_change
        self._started_ms = clock().boot_ms
        self._callers: dict[str, Callers] = {}
        self._held_back: dict[str, tuple[LeaseDriver, int] | None] = {}
        """The release of each permanent lock that waits for another caller. The machine has no timer for it."""
        self._timers: dict[str, asyncio.TimerHandle] = {}
        self._requests: set[asyncio.Event] = set()
        """For each unanswered request, the event that wakes it."""
        self._is_closed = False
        self._overloads = Overloads()

    async def answer(self, source: TermSource, wanted: Wanted) -> Response:
        """Answer when the terms differ from those of the caller's previous answer, or it needs a new deadline."""
        arrived_s = asyncio.get_running_loop().time()
        if source.is_resuming:  # An answer without the term would end work that can go on.
            raise HttpError(503, f"the sidecar has restarted, and asks the quorum for its term of {source.name}")
        callers = self._callers.setdefault(source.name, Callers())
        if len(self._requests) >= REQUESTS_MAX or not callers.arrive(wanted.caller, self._now_ms()):
            limits = f"limit {CALLERS_MAX} for one lease or set, and {REQUESTS_MAX} for all"
            raise self._overloads.refusal(429, f"too many callers ask for terms ({limits})")
        changed = asyncio.Event()
        self._requests.add(changed)
        try:
            self._check(source.name)
            await self._hold(source, callers, wanted, changed)
            waited = waited_ms(arrived_s)
            terms = _terms(source)
        except BaseException:
            callers.hang_up(wanted.caller, self._now_ms())
            raise
        else:
            wait_ms = callers.answer(wanted.caller, terms, self._now_ms())
        finally:
            self._requests.remove(changed)
            self._check(source.name)
        cause, reason = ("", "") if any(one.remaining_ms for one in terms) else source.why_idle()
        content = {"lease": source.name, "count": source.count, "terms": terms, "reason": reason, "cause": cause}
        return json_response(200, content | {"waited_ms": waited, "wait_ms": wait_ms})

    def hold_back_release(self, name: str, driver: LeaseDriver, *, caller: str, shard: int, term: int) -> bool:
        """Step down instead of releasing if another caller may still work in the term. Return whether one may."""
        callers = self._callers.setdefault(name, Callers())
        callers.release(caller, shard=shard, term=term, now_ms=self._now_ms())
        is_held_back = driver.current_term == term and self._now_ms() < self._free_at_ms(name, driver, shard, term)
        if is_held_back:
            driver.step_down("", SHARED)
        if driver.current_term == term and driver.is_permanent:
            self._held_back[name] = (driver, term) if is_held_back else None
        self._check(name)
        return is_held_back

    def has_crashed(self, name: str) -> bool:
        """Return whether the callers of a deserted lease or set have gone without a release."""
        return self._callers[name].has_unreleased_work

    def close(self) -> None:
        """Hold no more requests, because the sidecar waits for its answers before it exits."""
        self._is_closed = True
        for changed in self._requests:
            changed.set()

    async def _hold(self, source: TermSource, callers: Callers, wanted: Wanted, changed: asyncio.Event) -> None:
        def on_entry(entry: Entry) -> None:
            if entry.lease == source.name:
                changed.set()

        last_ms = self._now_ms() + wanted.wait_ms
        self._feed.listen(on_entry)
        try:
            with contextlib.suppress(TimeoutError):
                while (left_ms := min(last_ms, callers.due_ms(wanted.caller, _terms(source))) - self._now_ms()) > 0:
                    if self._is_closed:
                        raise HttpError(503, "the sidecar is shutting down")
                    changed.clear()
                    async with asyncio.timeout(left_ms / 1_000):
                        await changed.wait()
        finally:
            self._feed.leave(on_entry)

    def _now_ms(self) -> float:
        return self._clock().boot_ms

    def _free_at_ms(self, name: str, driver: LeaseDriver, shard: int, term: int) -> float:
        """The callers of the sidecar's previous process are unknown, so they all count until their last deadline."""
        inherited_ms = driver.inherited_until_ms(permanent_until_ms=self._started_ms + PERMANENT_MS)
        return max(inherited_ms, self._callers[name].working_until_ms(shard=shard, term=term))

    def _check(self, name: str) -> None:
        """Act on the callers that have come or gone, and set the timer for the next check."""
        if (timer := self._timers.pop(name, None)) is not None:
            timer.cancel()
        now_ms, gone_at_ms = self._now_ms(), self._callers[name].gone_at_ms()
        times_ms = [gone_at_ms]
        if held_back := self._held_back.get(name):
            driver, term = held_back
            times_ms.append(self._free_at_ms(name, driver, 0, term))
            if now_ms >= times_ms[-1]:
                self._held_back[name] = None
                self._tasks.start(_release(driver, term))
        if coming := [at_ms for at_ms in times_ms if now_ms < at_ms < math.inf]:
            self._timers[name] = asyncio.get_running_loop().call_later((min(coming) - now_ms) / 1e3, self._check, name)
        self._report(name, is_deserted=now_ms >= gone_at_ms)

    def _report(self, name: str, *, is_deserted: bool) -> None:
        if is_deserted == (name in self.deserted):
            return
        self.deserted ^= {name}
        extra = about(name, event=LogEvent.HEALTH_CHANGED, cause=CauseCode.HEALTH_CHECK_FAILING if is_deserted else "")
        status = f"counts as unhealthy: {GONE}" if is_deserted else "asks for its terms again"
        log.info("%s: the application %s", name, status, extra=extra)
        self._on_change(name)


def _terms(source: TermSource) -> list[Term]:
    return [
        Term(shard, term, PERMANENT_MS if math.isinf(remaining_ms) else int(remaining_ms))
        for shard, term, remaining_ms in source.terms()
    ]


async def _release(driver: LeaseDriver, term: int) -> None:
    await driver.release(number=term)
