"""Finds the leases in which this node differs from a member, by reading some buckets from both disks (V3).

The disk has no index by bucket, so a comparison scans all keys, a page in each step. Only the leases in the wanted
buckets cross the network.
"""

from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

from leaderlease.errors import RemoteProtocolError
from leaderlease.node.engine.core.background import SlowJob
from leaderlease.node.engine.core.driver import PER_BOOT_BITS, Driver
from leaderlease.paxos.buckets import BUCKETS, bucket_of
from leaderlease.paxos.messages import BucketPage, BucketRequest, Copied
from leaderlease.paxos.unloaded import absent

STEP_TIMEOUT_MS: Final = 5_000
"""How long a step waits for the member's page."""
SLOW_JOBS_MAX: Final = 1_024
"""A member ignores a request for a page while this many slow jobs are waiting."""


class Compared(NamedTuple):
    """The result of one step of a comparison.

    Attributes:
        entries: The member's entries for the leases that differ. None of the local registers is unloaded.
        epoch: The epoch in which the member votes, or 0.
        end: The key at which the next step starts, or an empty string after the last step.
    """

    entries: list[Copied]
    epoch: int
    end: str


OnStep = Callable[[Compared | None], None]
"""Gets the result of a step, or None if the member has not answered."""
IsWanted = Callable[[Copied, Copied], bool]
"""Returns whether a difference matters, given the member's entry and the local one."""


class _Step(NamedTuple):
    member: str
    mine: dict[str, Copied]
    is_wanted: IsWanted
    on_step: OnStep


class Comparisons:
    """Runs the steps of comparisons, and answers those of other nodes."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._request = driver.proposer.incarnation << PER_BOOT_BITS
        self._steps: dict[int, _Step] = {}

    def step(self, member: str, buckets: bytes, first: str, is_wanted: IsWanted, on_step: OnStep) -> None:
        """Compare the leases in ``buckets`` with those of ``member``, for one page from the key ``first`` on."""
        driver = self._driver

        def ask() -> SlowJob:
            page = yield from driver.vacant.page(first)
            mine = {entry.key: entry for entry in driver.vacant.entries(page, partial(_is_in, buckets))}
            self._request += 1
            self._steps[self._request] = _Step(member, mine, is_wanted, on_step)
            driver.send(member, BucketRequest(self._request, buckets, first, page.end))
            driver.ports.call_later(STEP_TIMEOUT_MS, partial(self._out_of_time, self._request))

        driver.background.run_slowly(ask())

    def step_alone(self, first: str, is_missing: Callable[[str], bool], on_step: OnStep) -> None:
        """Find the leases of one page that a member lacks, where ``is_missing`` tells that without asking it."""
        driver = self._driver

        def look() -> SlowJob:
            page = yield from driver.vacant.page(first)
            entries = [absent(entry.key) for entry in driver.vacant.entries(page, is_missing)]
            self._report(Compared(entries, 0, page.end), on_step)

        driver.background.run_slowly(look())

    def on_request(self, origin: str, message: BucketRequest) -> None:
        """Answer with the next page of the leases in the requested buckets.

        Raises:
            RemoteProtocolError: The request has the wrong number of buckets.
        """
        if len(message.buckets) != BUCKETS:
            raise RemoteProtocolError(f"buckets: invalid length {len(message.buckets)}: must be {BUCKETS}")
        driver = self._driver

        def answer() -> SlowJob:
            page = yield from driver.vacant.page(message.first, message.end)
            entries = tuple(driver.vacant.entries(page, partial(_is_in, message.buckets)))
            epoch = driver.acceptor.epoch if driver.acceptor.next is None else 0
            driver.reply(origin, BucketPage(message.request, epoch, entries, page.end))

        if driver.background.waiting < SLOW_JOBS_MAX:
            driver.background.run_slowly(answer())

    def on_page(self, origin: str, message: BucketPage) -> None:
        """Compare a member's page with the local one, and end the step."""
        step = self._steps.get(message.request)
        if step is None or step.member != origin:
            return
        del self._steps[message.request]
        # The member's page may end before the local one.
        theirs = {key: absent(key) for key in step.mine if not message.end or key < message.end}
        theirs |= {entry.key: entry for entry in message.entries}
        entries = []
        for key, entry in theirs.items():
            mine = step.mine.get(key) or absent(key)
            if entry != mine and step.is_wanted(entry, mine):
                entries.append(entry)
        self._report(Compared(entries, message.epoch, message.end), step.on_step)

    def _report(self, compared: Compared, on_step: OnStep) -> None:
        self._driver.vacant.load([entry.key for entry in compared.entries], partial(on_step, compared))

    def _out_of_time(self, request: int) -> None:
        step = self._steps.pop(request, None)
        if step is not None and not self._driver.is_stopped:
            step.on_step(None)


def _is_in(buckets: bytes, key: str) -> int:
    return buckets[bucket_of(key)]
