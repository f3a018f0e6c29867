"""The messages that read, watch and verify leases."""

import msgspec

from leaderlease.paxos.lease import Holder
from leaderlease.wire.session.base import SessionMessage

CANDIDATES_SHOWN = 16
"""Maximum number of candidates listed in a ``LeaseInfo``."""


class GetRequest(SessionMessage, frozen=True, tag="get"):
    """Read one lease from a majority."""

    request: int
    name: str


class ListRequest(SessionMessage, frozen=True, tag="list"):
    """List one page of the leases known to the node, sorted by name."""

    request: int
    prefix: str = ""
    after: str = ""
    limit: int = 1000


class WatchRequest(SessionMessage, frozen=True, tag="watch"):
    """Watch the transitions of one lease, or of all leases whose names start with ``prefix``.

    ``since`` is the last term that the client has seen.
    """

    request: int
    prefix: str
    is_exact: bool = True
    since: int = 0


class UnwatchRequest(SessionMessage, frozen=True, tag="unw"):
    """Cancel a watch."""

    request: int


class VerifyRequest(SessionMessage, frozen=True, tag="ver"):
    """Ask a majority whether ``term`` is the lease's current fencing token."""

    request: int
    name: str
    term: int


class LeaseInfo(msgspec.Struct, frozen=True, array_like=True):
    """The state of a lease.

    Attributes:
        state: ``held``, ``vacant``, or ``in transition`` if no majority agrees on a value.
        remaining_ms: The time until the lease expires at the acceptors, as seen by the responding node. None if the
            lease never expires.
        duration_ms: The lease duration, or None for a permanent lock.
        acquired_at_ms: The wall-clock time at which the lease was acquired, for display only.
        preference: The declared policy for ranking candidates.
        unready: The candidates that are not ready, according to their own report or the operator's.
    """

    name: str
    state: str
    holder: Holder | None
    term: int
    duration_ms: int | None
    remaining_ms: int | None
    acquired_at_ms: int
    candidates: tuple[str, ...] = ()
    preference: str = "None"
    unready: tuple[str, ...] = ()


class Leases(SessionMessage, frozen=True, tag="LS"):
    """The response to ``ListRequest``, or to ``GetRequest`` with at most one item.

    ``after`` is the cursor for the next page.
    """

    request: int
    items: tuple[LeaseInfo, ...]
    after: str = ""


class Transition(SessionMessage, frozen=True, tag="T"):
    """An event that reports a change to a watched lease.

    Attributes:
        kind: ``acquired``, ``released``, ``expired``, ``revoked`` or ``transferred``. The initial event has the kind
            ``state``. The kind ``resync`` means that transitions may have been missed since the previous event.
    """

    request: int
    name: str
    kind: str
    term: int
    holder: Holder | None
    at_ms: int


class Verified(SessionMessage, frozen=True, tag="V"):
    """The response to ``VerifyRequest``. It reports whether the fencing token is current, and the current term."""

    request: int
    is_current: bool
    term: int
