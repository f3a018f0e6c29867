"""The registers that survive a recovery: declarations, withdrawals, permanent locks and token keys (F9). Pure.

Rule 1: of several copies of a register, the newest by era, then by ballot, counts.
Rule 2: a permanent lock survives if any disk shows it as held, or if the newest declaration is that of a lock. A
        release on another disk proves nothing, because the lost majority may have granted the lock again.
Rule 3: a lock that was carried and not yet confirmed is a held lock, so the next recovery carries it again.
Rule 4: a confirmation never survives: every era above 0 begins unconfirmed (F8).
"""

from collections.abc import Iterable
from itertools import chain

import msgspec

from leaderlease.node.engine.core.client_session import LEASE, SPEC
from leaderlease.node.engine.grants.carried_values import LOCKS_KEY, UNCONFIRMED, carried_declaration, carried_lock
from leaderlease.node.engine.requests.auth import KEYS_KEY
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.membership import Configuration, configuration_value
from leaderlease.paxos.register import Record
from leaderlease.wire.session import Spec

_encode = msgspec.msgpack.Encoder().encode
_decode_spec = msgspec.msgpack.Decoder(Spec).decode


class Carried(msgspec.Struct, frozen=True, array_like=True):
    """One register that survives, as a disk of ``era`` had accepted it."""

    key: str
    era: int
    ballot: Ballot
    value: Value


def carry(records: Iterable[Record], era: int) -> tuple[Carried, ...]:
    """Return what a founder keeps of a disk of this era, sorted by key."""
    kept = (
        Carried(record.key, era, record.accepted, record.value)
        for record in records
        if record.value is not None and _survives(record.key, record.value)
    )
    return merge([kept])


def merge(copies: Iterable[Iterable[Carried]]) -> tuple[Carried, ...]:
    """Return the newest copy of each register, sorted by key. Order, grouping and repeats do not change the result."""
    newest = {one.key: one for one in sorted(chain.from_iterable(copies), key=_order)}
    return tuple(newest.values())


def first_records(carried: Iterable[Carried], configuration: Configuration) -> list[Record]:
    """Return the records that every founder stores in one transaction with the first configuration of an era."""
    values: dict[str, Value] = {}
    for one in merge([carried]):
        if one.key.startswith(SPEC):
            values[one.key] = carried_declaration(one.value)
            if _declares_lock(one.value):
                lock = carried_lock(None, one.era, configuration.floor)
                values.setdefault(LEASE + one.key.removeprefix(SPEC), lock)
        elif one.value.holder is not None:
            values[one.key] = carried_lock(one.value, one.era, configuration.floor)
        else:
            values[one.key] = one.value
    if configuration.era:
        values[LOCKS_KEY] = UNCONFIRMED
    ballot, _ = configuration_value(configuration)
    return [Record(key=key, promised=ballot, accepted=ballot, value=values[key]) for key in sorted(values)]


def _survives(key: str, value: Value) -> bool:
    return key.startswith(SPEC) or key == KEYS_KEY or (key.startswith(LEASE) and value.is_permanent)


def _order(one: Carried) -> tuple[str, int, Ballot, bytes]:
    # The bytes decide between the disks of an era that was founded twice.
    return one.key, one.era, one.ballot, _encode(one.value)


def _declares_lock(declaration: Value) -> bool:
    try:
        return bool(declaration.body) and _decode_spec(declaration.body).duration_ms is None
    except msgspec.DecodeError:
        # Nodes admit no holder under a declaration that they cannot read.
        return False
