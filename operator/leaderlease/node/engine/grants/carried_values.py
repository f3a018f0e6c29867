"""The values with which a new era begins, and how a node recognizes them (F8, F9).

Each mark is part of the value, so it survives new ballots, copies and compactions, and ends with the next write.
Earlier releases read these values as ordinary ones.
"""

from typing import Final

from leaderlease.parsing.names import IDENTITY_CHARS_MAX
from leaderlease.paxos.lease import Holder, Value

LOCKS_KEY: Final = "e/locks"
"""The register that says whether permanent locks wait for a confirmation. An era without it counts as confirmed."""
UNCONFIRMED: Final = Value(1, None, None, body=b"unconfirmed")
"""The first value of that register."""
CONFIRMED: Final = b"confirmed"
"""The body of every later value."""
CARRIED_NONCE: Final = "ca771ed0" * 4
"""The nonce of every carried lock. No client can acquire a lease with it."""
CARRIED_AT_MS: Final = 1
"""The ``acquired_at_ms`` of a carried declaration. A declaration that a client writes has 0."""


def carried_lock(before: Value | None, era: int, floor: int) -> Value:
    """Return a permanent lock that nobody can renew.

    Its term is the floor of the new era, which no client ever holds. Its holder is named like ``alice (era 0)``, so
    that neither a program nor the operator treats it as the process or pod ``alice``.

    Args:
        before: The lock on a disk of ``era``; None if it was only declared.
    """
    if before is None or before.holder is None:
        return Value(floor, Holder(f"unknown (era {era})", "", CARRIED_NONCE), None)
    suffix = "" if is_carried_lock(before) else f" (era {era})"
    name = before.holder.name[: IDENTITY_CHARS_MAX - len(suffix)] + suffix
    return Value(floor, Holder(name, "", CARRIED_NONCE), None, acquired_at_ms=before.acquired_at_ms)


def is_carried_lock(value: Value | None) -> bool:
    """Return whether this is a permanent lock of an earlier era."""
    return value is not None and value.nonce == CARRIED_NONCE


def carried_declaration(value: Value) -> Value:
    """Return the same declaration and generation, marked as possibly out of date."""
    return Value(value.term, None, None, acquired_at_ms=CARRIED_AT_MS, body=value.body)


def is_carried_declaration(value: Value) -> bool:
    """Return whether nobody has written this declaration in the present era."""
    return value.acquired_at_ms == CARRIED_AT_MS
