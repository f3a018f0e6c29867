"""Pure functions that select and merge the data that a disaster recovery copies into the new cluster (F9).

Declarations, withdrawn declarations, permanent locks and token keys are preserved. Each recovery starts a new era
(cluster generation).

- If several disks have the same register, the version with the highest era, then the highest ballot, is used.
- A permanent lock is preserved if any disk shows it as held, or if the newest declaration defines the lease as a
  permanent lock. A release recorded on another disk is ignored, because the lost majority may have granted the lock
  again.
- A preserved lock counts as held until an administrator confirms that its holder has stopped, so a second recovery
  preserves the lock again.
- The administrator's confirmation is never preserved. Every era above 0 needs its own confirmation (F8).
"""

from collections.abc import Iterable
from itertools import chain

import msgspec

from leaderlease.node.engine.core.client_session import SPEC
from leaderlease.node.engine.grants.carried_values import LOCKS_KEY, UNCONFIRMED, carried_declaration, carried_lock
from leaderlease.node.engine.requests.auth import KEYS_KEY
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.membership import Configuration, configuration_value
from leaderlease.paxos.register import LEASE, Record
from leaderlease.wire.session import Spec

_encode = msgspec.msgpack.Encoder().encode
_decode_spec = msgspec.msgpack.Decoder(Spec).decode


class Carried(msgspec.Struct, frozen=True, array_like=True):
    """A Paxos register that a disaster recovery copies into the new cluster.

    ``era`` is the cluster generation in which the ballot and value were accepted.
    """

    key: str
    era: int
    ballot: Ballot
    value: Value


def carry(records: Iterable[Record], era: int) -> tuple[Carried, ...]:
    """Select the records that a disaster recovery copies into the new cluster, sorted by key.

    Each result is tagged with ``era``, the cluster generation that the records come from.
    """
    kept = (
        Carried(record.key, era, record.accepted, record.value)
        for record in records
        if record.value is not None and _survives(record.key, record.value)
    )
    return merge([kept])


def merge(copies: Iterable[Iterable[Carried]]) -> tuple[Carried, ...]:
    """Merge several sets of registers and return the newest version of each register, sorted by key.

    The result does not depend on the order or grouping of the inputs, or on duplicates.
    """
    newest = {one.key: one for one in sorted(chain.from_iterable(copies), key=_order)}
    return tuple(newest.values())


def first_records(carried: Iterable[Carried], configuration: Configuration) -> list[Record]:
    """Return the initial register records for a newly bootstrapped or recovered cluster.

    Each founding member stores these records atomically with the first configuration.
    """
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
    # The encoded value breaks ties between the disks of an era that was founded twice.
    return one.key, one.era, one.ballot, _encode(one.value)


def _declares_lock(declaration: Value) -> bool:
    try:
        return bool(declaration.body) and _decode_spec(declaration.body).duration_ms is None
    except msgspec.DecodeError:
        # Nodes admit no holder under a declaration that they cannot read.
        return False
