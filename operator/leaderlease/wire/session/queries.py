"""The messages that read, watch and verify leases."""

import msgspec

from leaderlease.paxos.lease import Holder
from leaderlease.wire.session.base import SessionMessage

CANDIDATES_SHOWN = 16
"""Maximum number of candidates in an answer about a lease."""


class GetRequest(SessionMessage, frozen=True, tag="get"):
    """Read one lease from a majority."""

    request: int
    name: str


class ListRequest(SessionMessage, frozen=True, tag="list"):
    """Read the leases that this node knows, one page in the order of their names."""

    request: int
    prefix: str = ""
    after: str = ""
    limit: int = 1000


class WatchRequest(SessionMessage, frozen=True, tag="watch"):
    """Stream transitions of one lease, or of all that begin with ``prefix``; ``since`` is the last term seen."""

    request: int
    prefix: str
    is_exact: bool = True
    since: int = 0


class UnwatchRequest(SessionMessage, frozen=True, tag="unw"):
    """End a watch."""

    request: int


class VerifyRequest(SessionMessage, frozen=True, tag="ver"):
    """Ask a majority whether ``term`` is the current token."""

    request: int
    name: str
    term: int


class LeaseInfo(msgspec.Struct, frozen=True, array_like=True):
    """The state of a lease.

    Attributes:
        state: ``held``, ``vacant``, or ``in transition`` (no majority reports one value).
        remaining_ms: Time until the acceptors' guards expire, as the answering node sees it; None if they never do.
        duration_ms: None for a permanent lock.
        acquired_at_ms: Wall clock, for display.
        preference: The declared preference.
        unready: The candidates that are not ready, as they say themselves or as an operator reports.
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
    """Answer to ``GetRequest`` (one item or none) and ``ListRequest``; ``after`` continues the list."""

    request: int
    items: tuple[LeaseInfo, ...]
    after: str = ""


class Transition(SessionMessage, frozen=True, tag="T"):
    """A change of a watched lease.

    Attributes:
        kind: ``acquired``, ``released``, ``expired``, ``revoked``, ``transferred``; ``state`` for the first answer,
            and ``resync`` where transitions may be missing between the last one and this.
    """

    request: int
    name: str
    kind: str
    term: int
    holder: Holder | None
    at_ms: int


class Verified(SessionMessage, frozen=True, tag="V"):
    """Whether the token is current, and the current term."""

    request: int
    is_current: bool
    term: int
