"""An external checker for the safety properties of the Paxos core (see "what is checked" in the testing docs).

It has access to the true time and every disk, and is notified of each durable record, reply and grant. It never reads
an acceptor's state, so the core cannot hide a bug by misreporting that state.
"""

from typing import Any, NamedTuple

from leaderlease.paxos.acceptor import Ceiling, Record
from leaderlease.paxos.ballot import ZERO, Ballot
from leaderlease.paxos.lease import RHO_PPM_DEFAULT, Value, digest, validity_ms
from leaderlease.paxos.majority import Quorum
from leaderlease.paxos.messages import Accepted, Promise
from support.checkers.history import Violation


class Belief(NamedTuple):
    """A client's term, and the simulated time until which the client considers itself the holder."""

    nonce: str
    term: int
    until_ms: float


class Referee:
    """Checks agreement, Paxos promises, durability, mutual exclusion and term order for all registers.

    Args:
        quorum: The voting members. The referee counts majorities itself instead of relying on ``Quorum``.
    """

    def __init__(self, quorum: Quorum) -> None:
        self.members = quorum.members
        self.rho_ppm = RHO_PPM_DEFAULT
        self.values: dict[tuple[str, Ballot], bytes] = {}
        self.accepted_by: dict[tuple[str, Ballot], set[str]] = {}
        self.chosen: dict[tuple[str, int], str] = {}
        self.promised: dict[tuple[str, str], Ballot] = {}
        self.beliefs: dict[str, Belief] = {}
        self.terms: dict[str, int] = {}

    def is_majority(self, members: set[str]) -> bool:
        """Return whether these members form a majority."""
        return 2 * len(self.members & members) > len(self.members)

    def durable(self, member: str, record: Record | Ceiling) -> None:
        """Check agreement when a record becomes durable: one value per ballot, one holder per (register, term)."""
        if isinstance(record, Ceiling) or record.value is None:
            return
        key = (record.key, record.accepted)
        if record.accepted < self.promised.get((member, record.key), ZERO) and member not in self.accepted_by.get(
            key, ()
        ):
            raise Violation(f"promise: {member} accepted {record.accepted} below what it had promised")
        if self.values.setdefault(key, digest(record.value)) != digest(record.value):
            raise Violation(f"agreement: two values under ballot {record.accepted}")
        members = self.accepted_by.setdefault(key, set())
        members.add(member)
        if self.is_majority(members) and record.value.holder is not None:
            first = self.chosen.setdefault((record.key, record.value.term), record.value.nonce)
            if first != record.value.nonce:
                raise Violation(f"agreement: two holders chosen for term {record.value.term}")

    def answered(self, member: str, reply: Any, disk: Any) -> None:
        """Check that the state on which an acceptor's reply is based is already on its disk."""
        if isinstance(reply, Promise):
            record = disk.records.get(reply.key)
            if disk.ceiling < reply.ballot.counter and (record is None or record.promised < reply.ballot):
                raise Violation(f"durability: {member} promised {reply.ballot} without a record")
            before = self.promised.get((member, reply.key), ZERO)
            self.promised[member, reply.key] = max(before, reply.ballot)
        elif isinstance(reply, Accepted):
            record = disk.records.get(reply.key)
            if record is None or record.accepted < reply.ballot:
                raise Violation(f"durability: {member} accepted {reply.ballot} without a record")

    def is_really_chosen(self, key: str, ballot: Ballot, value: Value) -> None:
        """Check that a majority has accepted the value that a proposer reports as chosen."""
        members = self.accepted_by.get((key, ballot), set())
        if not self.is_majority(members) or self.values[key, ballot] != digest(value):
            raise Violation(f"honesty: {ballot} was reported as chosen, but {sorted(members)} accepted it")

    def believe(self, nonce: str, key: str, value: Value, sent_ms: float, now_ms: float, rate: float) -> bool:
        """Check that a grant does not overlap with another holder's lease, and that a new holder has a higher term.

        Args:
            sent_ms: The true time just before the holder sent this attempt.
            now_ms: The true time at which the reply arrived.
            rate: The rate of the holder's clock relative to true time.

        Returns: False if the reply arrived after its validity had expired (R6).
        """
        until_ms = sent_ms + validity_ms(value.duration_ms, self.rho_ppm) / rate
        if until_ms <= now_ms:
            return False
        before = self.beliefs.get(key)
        if before is not None and before.nonce != nonce:
            if before.until_ms > now_ms:
                raise Violation(f"belief: {nonce} and {before.nonce} both believe at {now_ms}")
            if value.term <= self.terms[key]:
                raise Violation(f"tokens: term {value.term} after {self.terms[key]}")
        if value.term < self.terms.get(key, 0):
            raise Violation(f"tokens: term {value.term} after {self.terms[key]}")
        if before is not None and before.nonce == nonce:
            until_ms = max(until_ms, before.until_ms)
        self.beliefs[key] = Belief(nonce, value.term, until_ms)
        self.terms[key] = value.term
        return True

    def released(self, nonce: str, key: str) -> None:
        """Record that a holder gave up its lease voluntarily."""
        before = self.beliefs.get(key)
        if before is not None and before.nonce == nonce:
            self.beliefs[key] = before._replace(until_ms=float("-inf"))
