"""Creates and recognizes register values that are preserved across a disaster recovery (F8, F9).

These "carried" values contain a marker. Because the marker is part of the value, it survives new ballots, copying
between nodes and compaction, and is cleared by the next write.
"""

from typing import Final

from leaderlease.base.parsing.names import IDENTITY_CHARS_MAX
from leaderlease.paxos.lease import Holder, Value

LOCKS_KEY: Final = "e/locks"
"""Key of the register that records whether permanent locks are blocked pending confirmation after a recovery.

If the register does not exist, permanent locks are not blocked.
"""
UNCONFIRMED: Final = Value(1, None, None, body=b"unconfirmed")
"""The initial value of the ``LOCKS_KEY`` register in a new era."""
CONFIRMED: Final = b"confirmed"
"""The body written to the ``LOCKS_KEY`` register to unblock permanent locks."""
CARRIED_NONCE: Final = "ca771ed0" * 4
"""The reserved nonce that identifies a lock carried over from an earlier era. Clients cannot acquire with it."""
CARRIED_AT_MS: Final = 1
"""The ``acquired_at_ms`` value that marks a declaration as carried over from an earlier era. Normally it is 0."""


def carried_lock(before: Value | None, era: int, floor: int) -> Value:
    """Return a placeholder value that keeps a permanent lock held after a disaster recovery. No client can renew it.

    The placeholder's term is ``floor``, the recovered cluster's lower bound for terms, which is never granted to a
    client. The holder name gets a suffix, as in ``alice (era 0)``, so that applications and the operator do not mistake
    it for the process or pod ``alice``.

    Args:
        before: The lock's stored value from the cluster generation ``era``, or None if only its declaration is known.
    """
    if before is None or before.holder is None:
        return Value(floor, Holder(f"unknown (era {era})", "", CARRIED_NONCE), None)
    suffix = "" if is_carried_lock(before) else f" (era {era})"
    name = before.holder.name[: IDENTITY_CHARS_MAX - len(suffix)] + suffix
    return Value(floor, Holder(name, "", CARRIED_NONCE), None, acquired_at_ms=before.acquired_at_ms)


def is_carried_lock(value: Value | None) -> bool:
    """Return whether ``value`` is a permanent lock that was preserved from before a disaster recovery."""
    return value is not None and value.holder is not None and value.holder.nonce == CARRIED_NONCE


def carried_declaration(value: Value) -> Value:
    """Return a copy of a lease declaration, marked as possibly stale because it predates a disaster recovery.

    The declaration's generation is unchanged.
    """
    return Value(value.term, None, None, acquired_at_ms=CARRIED_AT_MS, body=value.body)


def is_carried_declaration(value: Value) -> bool:
    """Return whether a lease declaration predates a disaster recovery and has not been rewritten since."""
    return value.acquired_at_ms == CARRIED_AT_MS
