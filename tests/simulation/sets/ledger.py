"""Judges the records of scheduled jobs and the starts of their callers, by what the acceptors have stored (J1, J2)."""

from collections import Counter, defaultdict
from dataclasses import dataclass, field
from itertools import pairwise

from leaderlease.paxos.acceptor import Record
from leaderlease.paxos.ballot import Ballot
from leaderlease.wire.session.job_records import FAILED, NO_STEP, JobRecord
from support.checkers.history import Violation

Rank = tuple[int, int]


def rank_of(record: JobRecord) -> Rank:
    """Return the period and the step, without relying on the product's order."""
    return record.start_s, record.step


@dataclass
class Ledger:
    """The history of one job in one era.

    Attributes:
        requested: The periods and steps to which any client has asked to raise the record, in any era. A read has
            the time that it names, and ``NO_STEP``.
        chosen: The record of each generation that a majority has accepted under one ballot, in the ballot's epoch.
        runs: How often the job has really started in each period.
    """

    name: str
    starts_max: int
    requested: set[Rank]
    chosen: dict[int, JobRecord] = field(default_factory=lambda: {0: JobRecord()})
    runs: Counter[int] = field(default_factory=Counter)
    _acceptors: defaultdict[Ballot, set[str]] = field(default_factory=lambda: defaultdict(set))

    @property
    def latest(self) -> Rank:
        """The rank of the latest chosen record."""
        return rank_of(self.chosen[max(self.chosen)])

    def accept(self, member: str, stored: Record, record: JobRecord, *, members: int) -> None:
        """Count an acceptance by one of so many members, and check the history if that has chosen the record."""
        assert stored.value is not None
        self._acceptors[stored.accepted].add(member)
        if len(self._acceptors[stored.accepted]) <= members // 2:
            return
        if (other := self.chosen.setdefault(stored.value.term, record)) != record:
            raise Violation(f"chosen: {self.name} has both {other} and {record} in generation {stored.value.term}")
        for (_, before), (generation, after) in pairwise(sorted(self.chosen.items())):
            is_first_read = generation == 1 and after == JobRecord(caller=after.caller, added_s=after.added_s)
            has_risen = rank_of(after) > rank_of(before) and after.succeeded_s >= before.succeeded_s
            if not (is_first_read or (has_risen and not after.added_s)):
                raise Violation(f"chosen: {self.name} has gone from {before} to {after}")
        if (record.added_s or record.start_s, record.step) not in self.requested:
            raise Violation(f"chosen: {self.name} has the record {record}, which no client has asked for")
        if self.starts_max < record.step < FAILED:
            raise Violation(f"limit: {self.name} may start {self.starts_max} times, and has the record {record}")

    def fault_of_answer(self, answer: JobRecord, *, asked: Rank, known: Rank) -> str:
        """Return what is wrong with the answer to a request that was sent when ``known`` was chosen, if anything."""
        if answer not in self.chosen.values():
            return f"answer: {self.name} was reported as {answer}, which is not chosen"
        if rank_of(answer) < known:
            return f"answer: {self.name} was reported as {answer}, after {known} was chosen"
        if asked[1] != NO_STEP and rank_of(answer) < asked:
            return f"answer: {self.name} was raised to {asked}, and reported as {answer}"
        return ""

    def start(self, start_s: int, *, known: Rank) -> None:
        """Count a real start, whose caller sent its last request when ``known`` was chosen.

        A former holder's result can still arrive between the recording of this start and the start itself.
        """
        if known >= (start_s, FAILED):
            raise Violation(f"final: {self.name} starts in the period {start_s}, after {known} was chosen")
        self.runs[start_s] += 1
        runs = self.runs[start_s]
        if runs > self.starts_max:
            raise Violation(f"limit: {self.name} starts {runs} times in the period {start_s}")
        recorded = sum(one.start_s == start_s and NO_STEP < one.step < FAILED for one in self.chosen.values())
        if runs > recorded:
            raise Violation(f"unrecorded: {self.name} has {runs} runs and {recorded} starts in the period {start_s}")
