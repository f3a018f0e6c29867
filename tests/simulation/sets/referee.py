"""Records what the applications of a simulation see, and judges it."""

import asyncio
import logging
from collections import Counter
from collections.abc import Collection

from leaderlease import Lease
from support.checkers.belief import check_belief
from support.checkers.history import Event, Kind, Violation
from support.checkers.terms import check_tokens
from support.virtual_time import clock, elapsed_ms

LOOK_S = 0.25
"""How often a holder asks how long it may work."""

logger = logging.getLogger("simulation")


class Referee:
    """The record of one run.

    Attributes:
        seen: How often each kind of event has occurred.
        counts: The number of shards that the quorum has confirmed for each name.
        possible_counts: The names and numbers of the declarations that succeeded, or whose outcome is unknown.
        moved_ms: When work on a shard last began or ended.
    """

    def __init__(self) -> None:
        self.seen: Counter[str] = Counter()
        self.counts: dict[str, int] = {}
        self.possible_counts: set[tuple[str, int]] = set()
        self.moved_ms = 0
        self._history: list[Event] = []
        self._shards: dict[Lease, int] = {}

    def note(self, event: str, *details: object) -> None:
        """Count an event, and add it to the log that pytest shows after a failure."""
        self.seen[event] += 1
        logger.info("%7d ms %s: %s", elapsed_ms(), event, " ".join(map(str, details)))

    async def work(self, lease: Lease, stop_s: float) -> None:
        """Work until cancelled, and for ``stop_s`` longer.

        After a loss, every other holder uses all the time that the lease promised. The others return earlier, and the
        SDK may then release their leases, so their belief ends with their work.
        """
        kind, until_ms = Kind.BELIEVE, 0.0
        try:
            while True:
                if lease.remaining() > 0:
                    until_ms = self._record(kind, lease).until_ms
                    kind = Kind.RENEWED
                await asyncio.sleep(LOOK_S)
        finally:
            try:
                await asyncio.sleep(stop_s)
                if lease.lost.is_set() and int(lease.nonce, 16) % 2:
                    await asyncio.sleep((until_ms - clock().boot_ms) / 1000)
            finally:
                self._record(Kind.UNBELIEVE, lease)

    async def work_on_shard(self, stop_s: float, shard: int, lease: Lease) -> None:
        """Like :meth:`work`, and note who owns the shard."""
        self._shards[lease] = shard
        self._moved("shard taken", lease)
        try:
            await self.work(lease, stop_s)
        finally:
            del self._shards[lease]
            self._moved("shard lost" if lease.lost.is_set() else "shard drained", lease)

    def confirm_count(self, name: str, count: int) -> None:
        """Check a number of shards that the quorum has accepted or reported (P12)."""
        if self.counts.setdefault(name, count) != count:
            raise Violation(f"count: {name} had {self.counts[name]} shards, and has {count} at {elapsed_ms()} ms")

    def check_failed_declarations(self) -> None:
        """Check that no set has a number of shards from a declaration whose caller was told that it had failed."""
        for name, count in self.counts.items() - self.possible_counts:
            raise Violation(f"effect: {name} has {count} shards, although every such declaration has failed")

    def check_holders(self) -> None:
        """Check that each part had one believer at a time, and rising terms."""
        check_belief(self._history)
        check_tokens(self._history)

    def check_balance(self, count: int, candidates: Collection[str]) -> None:
        """Check that all shards are owned, and that no candidate has two more than another."""
        owners = {shard: lease.identity for lease, shard in self._shards.items() if lease.remaining() > 0}
        if vacant := [shard for shard in range(count) if owners.get(shard) not in candidates]:
            raise Violation(f"vacant: no candidate owns the shards {vacant}")
        owned = {candidate: list(owners.values()).count(candidate) for candidate in candidates}
        if max(owned.values()) - min(owned.values()) > 1:
            raise Violation(f"uneven: the candidates own {owned}")

    def _moved(self, event: str, lease: Lease) -> None:
        self.moved_ms = elapsed_ms()
        self.note(event, lease, lease.reason)

    def _record(self, kind: Kind, lease: Lease) -> Event:
        now_ms = clock().boot_ms
        until_ms = now_ms + 1000 * lease.remaining()
        self._history.append(Event(now_ms, kind, lease.name, nonce=lease.nonce, term=lease.term, until_ms=until_ms))
        return self._history[-1]
