"""Decides when an acceptor may ignore a running lease timer because the holder has been superseded (R1)."""

from collections.abc import Iterable

from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.messages import Evidence


def lifts_guard(
    seen: Iterable[Evidence], guarded: Ballot, value: Value, epoch: int, asking: Ballot | None = None
) -> bool:
    """Return whether other members' accepted values prove that a lease holder has been superseded.

    Without this exception, two half-finished attempts would block a permanent lock forever.

    The only valid proof is a durably accepted value with a *different* nonce. Its ballot must be higher than
    ``guarded`` and lower than ``asking``. Relying on a promise, on the holder's own higher ballot, or on a lower ballot
    would break mutual exclusion.

    Such a value shows that a majority renews ``guarded`` no more. A new epoch forgets their promises (K5), so a value
    of an earlier epoch proves nothing against a lease with a duration. A permanent lock gains nothing from a renewal.

    Args:
        seen: The ballots and nonces that members have accepted.
        guarded: The holder's ballot, for which the acceptor's lease timer is still running.
        value: The holder's value.
        epoch: The current epoch.
        asking: The ballot for which a promise is requested, or None for a read.
    """
    return any(
        guarded < pair.ballot and pair.nonce != value.nonce and (asking is None or pair.ballot < asking)
        for pair in seen
        if pair.ballot.epoch == epoch or value.is_permanent
    )
