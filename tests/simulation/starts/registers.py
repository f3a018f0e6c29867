"""The registers modeled for a recovery: a lease declaration, a permanent lock and the ``confirm-locks`` record.

See rules F8 and F9.
"""

from typing import Final

from leaderlease.node.engine.core.client_session import SPEC
from leaderlease.node.engine.grants.carried_values import LOCKS_KEY, UNCONFIRMED, is_carried_lock
from leaderlease.paxos.ballot import ZERO, Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.register import LEASE, Record
from simulation.starts.world import Host, Quorum

LOCK_KEY: Final = f"{LEASE}lock"
DECLARATION_KEY: Final = f"{SPEC}job"


def newest(hosts: tuple[Host, ...], key: str) -> Record:
    """Return the record for ``key`` with the highest accepted ballot among ``hosts``."""
    records = (record for host in hosts for record in host.registers if record.key == key)
    return max(records, key=lambda record: record.accepted, default=Record(key, ZERO, ZERO, None))


def written(voters: tuple[Host, ...], key: str, value: Value) -> tuple[Host, ...]:
    """Return the voters after they have accepted a value under the next ballot."""
    ballot = Ballot(newest(voters, key).accepted.counter + 1, voters[0].member, 1)
    return tuple(host.with_record(Record(key, ballot, ballot, value)) for host in voters)


def is_locked(quorum: Quorum) -> bool:
    value = newest(quorum.voters, LOCK_KEY).value
    return value is not None and value.is_permanent


def is_confirmed(quorum: Quorum) -> bool:
    return newest(quorum.voters, LOCKS_KEY).value != UNCONFIRMED


def confirmed(quorum: Quorum) -> tuple[Host, ...]:
    """Return the voters after ``confirm-locks``, which releases any lock preserved from before the recovery."""
    voters = written(quorum.voters, LOCKS_KEY, Value(2, None, None))
    if is_carried_lock(newest(voters, LOCK_KEY).value):
        return written(voters, LOCK_KEY, Value(quorum.configuration.floor))
    return voters
