"""Helpers for testing a single acceptor whose disk writes complete immediately."""

from leaderlease.paxos.acceptor import Acceptor, Persist
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Value, digest
from leaderlease.paxos.membership import first_configuration
from leaderlease.paxos.messages import Accept, Release, Renew, Renewed, RenewItem
from leaderlease.paxos.register import Record
from support.core import ALICE, KEY

VALUE = Value(1, ALICE, 1_000)
EXPIRY_MS = 1_001
"""The expiry of a timer for ``VALUE`` that starts at 0: the duration, rounded up."""
BALLOT, HIGHER = Ballot(1, "3", 1), Ballot(2, "3", 1)
FIRST = first_configuration("cluster", {uuid: (f"node-{uuid}", "") for uuid in "123"})
SECOND = FIRST.next(FIRST.members[:2])


def holding(*keys: str) -> Acceptor:
    """Return an acceptor that starts in epoch 1 at time 0, with ``VALUE`` accepted under ``BALLOT`` for each key."""
    return Acceptor(1, [Record(key, BALLOT, BALLOT, VALUE) for key in keys], 0, 0, first_change=1)


def accept(acceptor: Acceptor, key: str, ballot: Ballot, value: Value = VALUE) -> None:
    """Make the acceptor accept and persist a value at time 0."""
    (effect,) = acceptor.handle(ballot.member, Accept(acceptor.epoch, key, ballot, value), 0)
    assert isinstance(effect, Persist)
    acceptor.persisted(effect.record, 0)


def having_accepted(value: Value = VALUE, ballot: Ballot = BALLOT, *, epoch: int = 1) -> Acceptor:
    """Return an acceptor that has accepted a value for ``KEY`` at time 0, and has not restarted since."""
    acceptor = Acceptor(epoch, [], 0, 0)
    accept(acceptor, KEY, ballot, value)
    return acceptor


def release(acceptor: Acceptor, key: str, ballot: Ballot = BALLOT) -> None:
    """Send the acceptor a ``Release`` message for ``VALUE``."""
    acceptor.release(Release(acceptor.epoch, key, ballot, digest(VALUE)))


def renews(acceptor: Acceptor, key: str, now_ms: int) -> bool:
    """Renew ``VALUE`` under ``BALLOT``, and return whether the acceptor acknowledged the renewal."""
    items = (RenewItem(key, BALLOT.counter, digest(VALUE)),)
    return acceptor.renew(Renew(acceptor.epoch, 7, BALLOT.member, BALLOT.incarnation, items), now_ms) == Renewed(7)


def changed_since(acceptor: Acceptor, cursor: int) -> list[str]:
    """Return the keys of the registers that have changed since ``cursor``."""
    return [key for key, _ in acceptor.changes.after(cursor)]
