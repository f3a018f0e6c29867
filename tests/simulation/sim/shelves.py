"""Checks the registers that a node has only on its disk (V1 to V5), against that disk and its queue of writes.

- Within an epoch, a voting member's promise and accepted ballot never go back. A value disappears only if it was
  vacant, with a term of at most the floor (V1, V5).
- A lease leaves memory only without a timer, and its record then says why. No timer runs while the record says that the
  lease has expired (V2).
- A node's sums, and its count of the leases on disk, equal those computed from scratch (V3).
- A member opens an epoch with the highest value that its sources had when they sent their last page (K3, V3).
- A closed member keeps its values while it offers them as a source to a member that has not opened (V4).
"""

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager
from functools import lru_cache
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

from leaderlease.node.engine.members import epochs
from leaderlease.paxos.acceptor import Acceptor
from leaderlease.paxos.ballot import ZERO, Ballot
from leaderlease.paxos.buckets import hash_of
from leaderlease.paxos.copies import Copy
from leaderlease.paxos.membership import Configuration
from leaderlease.paxos.messages import BucketPage, Copied, CopyPage, Renewed
from leaderlease.paxos.reconfiguration import Plan
from leaderlease.paxos.register import LEASE, Record

if TYPE_CHECKING:
    from simulation.sim.member import Node
    from simulation.sim.world import World

LOOK_MS = 100.0
Leases = dict[str, Copied]
_hash_of = lru_cache(maxsize=4_096)(hash_of)


class _Life:
    """What the checker remembers about one node process.

    Attributes:
        seen: By key, the promise and the entry at the last look in ``epoch``.
        pages: By source member and request, all leases that the source had when it sent a last page.
        stored: While the node opens an epoch, its records from before it queued the copied ones.
        expected: While the node opens an epoch, the leases that it must have afterwards.
        has_taken_over: Whether the node has replaced or dropped a lease since it stopped voting.
    """

    def __init__(self) -> None:
        self.epoch = 0
        self.seen: dict[str, tuple[Ballot, Copied]] = {}
        self.pages: dict[tuple[str, int], Leases] = {}
        self.stored: dict[str, Record] = {}
        self.expected: Leases = {}
        self.may_keep_dropped = False
        self.has_taken_over = False


class ShelfChecker:
    """Checks the rules of this module during one run."""

    def __init__(self, world: World) -> None:
        self._world, self._counts = world, world.counts
        self._lives: dict[str, _Life] = {}

    def started(self, node: Node) -> None:
        """Add the hooks to a new node process."""
        life = self._lives[node.name] = _Life()
        acceptor, counts = node.driver.acceptor, self._counts
        on_discarded, on_opened = node.engine_parts.on_discarded, node.on_opened
        unload, load, adopt, drop = acceptor.unload, acceptor.load, acceptor.adopt, acceptor.drop_unloaded
        counts["a node started with leases only on its disk"] += acceptor.unloaded > 0

        def judged_unload(key: str) -> tuple[Record, bool]:
            register = acceptor.registers[key]
            if register.is_live(node.ports.now_ms()):
                self._violated(f"belief: {node.name} unloads {key} while its timer runs (V2)")
            if life.epoch == acceptor.epoch:
                life.seen[key] = (register.promised, acceptor.entry(key))
            counts["an expired lease left memory" if key in acceptor.expired else "a lease left memory"] += 1
            return unload(key)

        def counted_load(record: Record) -> None:
            counts["a lease was read from disk"] += 1
            load(record)

        def counted_adopt(entry: Copied) -> Record:
            counts["a closed member took over a lease" if acceptor.epoch else "a learner took over a lease"] += 1
            life.has_taken_over = True
            return adopt(entry)

        def counted_drop(records: Any, floor: int) -> list[str]:
            dropped = drop(records, floor)
            counts["a compaction dropped a lease that was only on disk"] += len(dropped)
            return dropped

        def opened(configuration: Configuration) -> None:
            on_opened(configuration)
            self._opened(node, configuration)

        def discarded(key: str) -> None:
            on_discarded(key)
            is_voting = _is_voting(node)
            counts["a left-over lease was dropped" if is_voting else "a lease that the guide lacks was dropped"] += 1
            life.has_taken_over |= not is_voting

        vars(acceptor).update(unload=judged_unload, load=counted_load, adopt=counted_adopt, drop_unloaded=counted_drop)
        vars(node.engine_parts).update(on_discarded=discarded)
        vars(node).update(on_opened=opened)
        self._check(node)

    def look(self) -> None:
        """Check every node, now and every ``LOOK_MS``."""
        for node in self._world.nodes.values():
            if not node.process.is_dead:
                self._check(node)
        self._world.engine.later(LOOK_MS, self.look)

    def sent(self, node: Node, target: str, message: Any) -> None:
        """Check a node when it acknowledges a renewal, and remember its leases when it completes a copy."""
        kind = type(message)
        if kind is Renewed:
            self._check_timers(node)
        elif kind is BucketPage:
            self._counts["buckets were compared"] += 1
        elif kind is CopyPage and message.is_end:
            self._counts["a copy omitted leases"] += message.is_partial
            leases = self._leases(node)
            for reader in self._world.nodes.values():
                if reader.member == target:
                    self._lives[reader.name].pages[node.member, message.request] = leases
                    self._check_source(node, reader, message)

    # --- what a node has ---

    def _records(self, node: Node) -> dict[str, Record]:
        """Return the records of the leases that a node does not have in memory, as they are after its queued writes."""
        is_opening = node.engine_parts.membership.opening is not None
        records = self._lives[node.name].stored if is_opening else node.storage.records_to_be()
        registers = node.driver.acceptor.registers
        return {key: record for key, record in records.items() if key.startswith(LEASE) and key not in registers}

    def _leases(self, node: Node) -> Leases:
        acceptor = node.driver.acceptor
        entries = [acceptor.entry(key) for key in acceptor.registers if key.startswith(LEASE)]
        entries += map(_entry, self._records(node).values())
        return {entry.key: entry for entry in entries if entry.value is not None}

    # --- within an epoch ---

    def _check(self, node: Node) -> None:
        records = self._records(node)
        for key, record in records.items():
            if record.value is not None and record.value.holder is not None and not (record.released or record.expired):
                self._violated(f"belief: {node.name} has no timer for {key}, and its disk does not say why (R5, V2)")
        self._check_timers(node)
        self._check_sums(node, records)
        if _is_voting(node):
            self._check_memory(node, records)

    def _check_timers(self, node: Node) -> None:
        now_ms = node.ports.now_ms()
        for key, register in node.driver.acceptor.registers.items():
            record = node.disk.records.get(key)
            if record is not None and record.expired and (register.is_live(now_ms) or register.since is not None):
                self._violated(f"belief: {node.name} times or renews {key}, which its disk shows as expired (V2)")

    def _check_sums(self, node: Node, records: dict[str, Record]) -> None:
        acceptor = node.driver.acceptor
        entries = [_entry(record) for record in records.values() if record.value is not None]
        if len(entries) != acceptor.unloaded:
            self._violated(f"sums: {node.name} counts {acceptor.unloaded} leases on disk, and has {len(entries)} (V3)")
        total = sum(map(_hash_of, entries))
        for key, register in acceptor.registers.items():
            # A register that has changed is added again before the sums are used.
            is_due = acceptor.changes.latest(key) > acceptor._settled
            total += register.hash if is_due else _hash_of(acceptor.entry(key))
        if total != acceptor.sums.total:
            self._violated(f"sums: {node.name} has another sum than its registers give (V3)")

    def _check_memory(self, node: Node, records: dict[str, Record]) -> None:
        acceptor, life = node.driver.acceptor, self._lives[node.name]
        before = life.seen if life.epoch == acceptor.epoch else {}
        life.epoch, life.seen = acceptor.epoch, dict(_promises(acceptor, records))
        for key, (promised, entry) in before.items():
            now, current = life.seen.get(key, (acceptor._initial_promise, Copied(key, ZERO, None)))
            if promised.epoch == acceptor.epoch and now < promised:
                self._violated(f"promise: {node.name} had promised {promised} of {key}, and now {now} (V1)")
            is_covered = entry.value is None or entry.value.term <= node.driver.configuration.floor
            may_be_dropped = is_covered and entry.ballot.epoch < acceptor.epoch
            if current.ballot < entry.ballot and not may_be_dropped:
                self._violated(f"durability: {node.name} has forgotten {entry.ballot} of {key} (V1, V5)")

    # --- between epochs ---

    def watching_plans(self) -> AbstractContextManager[Any]:
        """Return a context in which the checker is told the sources from which each node opens an epoch."""
        plan = epochs.plan

        def judged(own: Acceptor, target: Configuration, others: Sequence[Copy], now: int, *, is_source: bool) -> Plan:
            planned = plan(own, target, others, now, is_source=is_source)
            node = next(node for node in self._world.nodes.values() if node.driver.acceptor is own)
            self._planned(node, others, is_source=is_source)
            return planned

        return patch.object(epochs, "plan", judged)

    def _planned(self, node: Node, others: Sequence[Copy], *, is_source: bool) -> None:
        life = self._lives[node.name]
        followed = node.engine_parts.membership.copying._followed.items()
        sources = [life.pages[member, one.ended_request] for member, one in followed if one.copy in others]
        if is_source:
            sources.append(self._leases(node))
            if life.has_taken_over:
                self._violated(f"epoch: {node.name} is its own source after it has taken over leases (V4)")
        entries = sorted((entry for leases in sources for entry in leases.values()), key=lambda entry: entry.ballot)
        life.expected = {entry.key: entry for entry in entries}
        # Without sums, a reader does not learn what its source has dropped since it was sent.
        life.may_keep_dropped = not all(copy.is_partial for copy in others)
        life.stored = node.storage.records_to_be()

    def _opened(self, node: Node, configuration: Configuration) -> None:
        life = self._lives[node.name]
        life.has_taken_over = False
        life.pages.clear()
        self._counts["an epoch was opened with leases only on disk"] += node.driver.acceptor.unloaded > 0
        for where, leases in (("memory", self._leases(node)), ("disk", _on_disk(node))):
            for key in sorted(leases.keys() | life.expected.keys()):
                has, due = leases.get(key), life.expected.get(key)
                is_covered = has is not None and has.value is not None and has.value.term <= configuration.floor
                if due is None and is_covered and life.may_keep_dropped:
                    continue
                if has is None or due is None or (has.ballot, has.value) != (due.ballot, due.value):
                    self._violated(f"epoch: {node.name} opens with {has} in {where}, its sources had {due} (K3, V3)")
        self._check(node)

    def _check_source(self, node: Node, reader: Node, page: CopyPage) -> None:
        membership = reader.engine_parts.membership
        is_used = page.is_sealed and membership.is_behind and membership.known.epoch == page.epoch + 1
        if is_used and self._lives[node.name].has_taken_over and not reader.process.is_dead:
            self._violated(f"epoch: {node.name} is a source for {reader.name} after it has taken over leases (V4)")

    def _violated(self, text: str) -> None:
        self._world.referee.violated(text)


def _is_voting(node: Node) -> bool:
    return node.driver.acceptor.epoch > 0 and node.driver.acceptor.next is None


def _entry(record: Record) -> Copied:
    is_released = record.released and record.value is not None and record.value.holder is not None
    return Copied(record.key, record.accepted, record.value, is_released, record.value is not None)


def _on_disk(node: Node) -> Leases:
    records = node.disk.records.values()
    return {one.key: _entry(one) for one in records if one.key.startswith(LEASE) and one.value is not None}


def _promises(acceptor: Acceptor, records: dict[str, Record]) -> Iterator[tuple[str, tuple[Ballot, Copied]]]:
    for key, register in acceptor.registers.items():
        yield key, (register.promised, acceptor.entry(key))
    for key, record in records.items():
        yield key, (max(record.promised, acceptor._initial_promise), _entry(record))
