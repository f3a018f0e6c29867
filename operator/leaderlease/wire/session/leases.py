"""The messages that acquire, renew and release leases."""

from hashlib import blake2b

from leaderlease.paxos.lease import Holder
from leaderlease.wire.session.base import SessionMessage

RESUMED_MAX = 16_384
"""Maximum number of leases in one ``ResumeRequest``."""


def lease_mark(nonce: str) -> int:
    """Return 64 bits that stand for a lease: client and node compare the XOR over all that the node renews."""
    return int.from_bytes(blake2b(nonce.encode(), digest_size=8).digest())


class KeepAlive(SessionMessage, frozen=True, tag="ka"):
    """Renew every lease of this session.

    Attributes:
        dropped: Nonces that the client has given up without a release. Their timers run until they expire.
        wants_list: Answer with ``KeptAlive.listed``. None from clients that know neither field.
    """

    seq: int
    dropped: tuple[str, ...] = ()
    wants_list: bool | None = None


class AcquireRequest(SessionMessage, frozen=True, tag="acq"):
    """Ask for a lease. The same nonce can ask again, at any node, to learn the outcome (H35).

    Attributes:
        duration_ms: 0 uses the declared duration, or the default; None is a permanent lock.
        is_waiting: Stay in the queue until granted. Otherwise, answer at once.
        term: The term that this nonce already holds and wants to keep through this node. It gets no other (H18).
        priority: The candidate's own priority, for leases with the preference ``Priority``.
        since_ms: Wall clock at the candidate's start, for leases that prefer the newest; 0 is unknown.
        is_unready: The candidate ranks as unready, whatever an operator reports. Nodes below level 2 ignore it.
    """

    request: int
    seq: int
    name: str
    holder: Holder
    duration_ms: int | None
    is_waiting: bool
    term: int = 0
    priority: int = 0
    since_ms: int = 0
    is_unready: bool = False


class ResumeRequest(SessionMessage, frozen=True, tag="res"):
    """Renew these leases once, at any node: (name, nonce, term) of each. Later keepalives do not include them."""

    request: int
    leases: tuple[tuple[str, str, int], ...]


class CancelRequest(SessionMessage, frozen=True, tag="can"):
    """Leave the queue; if the lease is still granted, it is released."""

    request: int
    is_final: bool = False
    """The nonce will never ask again, so whatever any node granted to it is released."""


class ReleaseRequest(SessionMessage, frozen=True, tag="rel"):
    """The holder releases the lease: its work has ended. ``successor`` names the next holder.

    Attributes:
        is_holder: The holder itself releases. Otherwise the timers continue, and the holder is notified to stop.
    """

    request: int
    name: str
    nonce: str
    successor: str = ""
    is_holder: bool = True


class StepDownRequest(SessionMessage, frozen=True, tag="sd"):
    """Ask the current holder to step down; ``successor`` names the next holder.

    Attributes:
        term: Ask only the holder of this term; 0 asks the current one. Nodes below level 4 ignore it.
    """

    request: int
    name: str
    successor: str = ""
    term: int = 0


class Granted(SessionMessage, frozen=True, tag="G"):
    """The lease is granted: a majority has accepted it durably.

    Attributes:
        seq: The client's message that the round followed. Validity counts from when that was sent.
        ordinal: Number of this change in what the node renews for the session. Keepalives renew up to their ordinal.
        renew_deadline_ms: As declared, like ``retry_period_ms``; see ``Spec``.
        lock_delay_ms: The lock delay of this term. None from nodes below level 2.
    """

    request: int
    name: str
    nonce: str
    term: int
    duration_ms: int | None
    seq: int
    ordinal: int
    renew_deadline_ms: int = 0
    retry_period_ms: int = 0
    lock_delay_ms: int | None = None


class Denied(SessionMessage, frozen=True, tag="D"):
    """Another client holds the lease. ``holder`` may be stale; ``retry_after_ms`` is None if no expiry is known."""

    request: int
    name: str
    holder: Holder | None
    term: int
    retry_after_ms: int | None


class Waits(SessionMessage, frozen=True, tag="W"):
    """A candidate stays in the queue until an administrator acts. ``text`` says how, and is empty once that is done."""

    request: int
    text: str


class KeptAlive(SessionMessage, frozen=True, tag="KA"):
    """Every lease of the session up to ``ordinal`` was renewed, except those in ``failed``.

    Attributes:
        ordinal: The last change that the round included; 0 renews nothing.
        mark: XOR of the ``lease_mark`` of every lease in the round. Earlier versions send None.
        listed: The marks of these leases, 8 bytes each, if the client has asked for them.
        asks: The client should send a keepalive now, because one of its candidates is about to get a lease.
    """

    seq: int
    ordinal: int
    failed: tuple[str, ...] = ()
    mark: int | None = None
    listed: bytes | None = None
    asks: bool = False


class Resumed(SessionMessage, frozen=True, tag="R"):
    """A majority has renewed every lease of a ``ResumeRequest``, except those in ``failed``.

    Attributes:
        has_majority: A majority has answered. A failed lease then needs a new ballot, or has ended.
    """

    request: int
    has_majority: bool
    failed: tuple[str, ...] = ()


class LeaseConfirmed(SessionMessage, frozen=True, tag="K"):
    """One lease was renewed by a separate round that followed ``seq``."""

    name: str
    nonce: str
    seq: int


class Lost(SessionMessage, frozen=True, tag="L"):
    """The lease is lost: somebody else holds it, or no majority renews it.

    Attributes:
        ordinal: Number of this change, as in ``Granted``; 0 if the session did not have the lease.
    """

    name: str
    nonce: str
    reason: str
    ordinal: int = 0


class StepDownRequested(SessionMessage, frozen=True, tag="SD"):
    """Asks the holder to release the lease when its work has ended."""

    name: str
    nonce: str
    successor: str
