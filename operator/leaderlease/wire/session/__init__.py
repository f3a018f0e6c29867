"""The messages between clients and nodes in one session.

The client counts its messages (``seq``) and keeps the clock reading of each from *before* it sent it. Grants and
keepalives name the ``seq`` that their round followed, so validity always runs from the client's own clock (R6).
Array encoding: fields are known by position, so new ones go to the end.
"""

from hashlib import blake2b
from typing import Any

import msgspec

from leaderlease.errors import HIDDEN
from leaderlease.paxos.lease import Holder
from leaderlease.wire.members import Endpoints, Members, MembersRequest
from leaderlease.wire.standing import CarriedPart, Inquiry, Standing

PROTOCOL_MIN = PROTOCOL_MAX = 1
"""Versions of the session and peer protocols that this code speaks."""
LEVEL = 4
"""The level of the protocol that this code speaks. Every change of a message raises it; see ``docs/protocol.md``."""
LOCKS_LEVEL = 3
"""The level from which a side knows ``ConfirmLocksRequest`` and ``Waits``."""
RESUME_LEVEL = 4
"""The level from which a node knows ``ResumeRequest``."""
RESUMED_MAX = 16_384
"""Maximum number of leases in one ``ResumeRequest``."""
STEP_DOWN_TERM_LEVEL = 4
"""The level from which a node compares ``StepDownRequest.term``."""
CANDIDATES_SHOWN = 16
"""Maximum number of candidates in an answer about a lease."""
UNREADY_MAX = 4_096
"""Maximum number of pods in a report of unready pods. Further ones count as ready."""


def lease_mark(nonce: str) -> int:
    """Return 64 bits that stand for a lease: client and node compare the XOR over all that the node renews."""
    return int.from_bytes(blake2b(nonce.encode(), digest_size=8).digest())


class _Message(msgspec.Struct, frozen=True, array_like=True, tag=True, gc=False):
    """One message; the tag is its first element."""


class Hello(_Message, frozen=True, tag="hello"):
    """First message of every connection, in both directions (R8).

    Attributes:
        role: ``peer`` or ``client``.
        cluster: uuid of the cluster; empty for a client that accepts any, and for a blank node.
        member: The sender's uuid; empty for clients.
        boot_nonce: Drawn at every start, to distinguish a copied disk from a reconnect (H24).
        earlier: Boot nonces of earlier starts, the latest first: a restored disk has different ones.
        epoch: The sender's epoch; 0 for a blank node.
        address: Address at which members reach the sender.
        initial: Names of the initial members in the sender's settings; empty if there are none.
        initial_cluster: uuid of the cluster that the sender would start.
        origin: uuid of the first cluster with these leases.
        era: How often that cluster was replaced by a new one, which clients follow.
        level: The sender's ``LEVEL``; 0 from releases before 0.2.0. Send it nothing that a higher level introduced.
        standing: What a node says about itself: to every peer, and to a client that sends an inquiry.
        inquiry: What the side that has connected wants.
        carried: The answer to ``Inquiry.carried_from``.
    """

    role: str
    version_min: int
    version_max: int
    cluster: str = ""
    member: str = ""
    incarnation: int = 0
    boot_nonce: str = ""
    epoch: int = 0
    name: str = ""
    address: str = ""
    software: str = ""
    token: str = ""
    configuration: bytes = b""
    earlier: tuple[str, ...] = ()
    initial: tuple[str, ...] = ()
    initial_cluster: str = ""
    origin: str = ""
    era: int = 0
    level: int = 0
    standing: Standing | None = None
    inquiry: Inquiry | None = None
    carried: CarriedPart | None = None

    def __repr__(self) -> str:
        fields = msgspec.structs.asdict(self) | {"token": HIDDEN if self.token else ""}
        return f"Hello({', '.join(f'{name}={value!r}' for name, value in fields.items())})"


def own_hello(role: str, **fields: Any) -> Hello:
    """Return a hello with the protocol versions and the level of this code, and these other fields."""
    return Hello(role, PROTOCOL_MIN, PROTOCOL_MAX, level=LEVEL, **fields)


class Refused(_Message, frozen=True, tag="refused"):
    """The connection is refused; ``text`` is the reason in one sentence. A node may add its standing."""

    code: str
    text: str
    standing: Standing | None = None


# --- client to node ------------------------------------------------------------------------------------------


class KeepAlive(_Message, frozen=True, tag="ka"):
    """Renew every lease of this session.

    Attributes:
        dropped: Nonces that the client has given up without a release. Their timers run until they expire.
        wants_list: Answer with ``KeptAlive.listed``. None from clients that know neither field.
    """

    seq: int
    dropped: tuple[str, ...] = ()
    wants_list: bool | None = None


class AcquireRequest(_Message, frozen=True, tag="acq"):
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


class ResumeRequest(_Message, frozen=True, tag="res"):
    """Renew these leases once, at any node: (name, nonce, term) of each. Later keepalives do not include them."""

    request: int
    leases: tuple[tuple[str, str, int], ...]


class CancelRequest(_Message, frozen=True, tag="can"):
    """Leave the queue; if the lease is still granted, it is released."""

    request: int
    is_final: bool = False
    """The nonce will never ask again, so whatever any node granted to it is released."""


class ReleaseRequest(_Message, frozen=True, tag="rel"):
    """The holder releases the lease: its work has ended. ``successor`` names the next holder.

    Attributes:
        is_holder: The holder itself releases. Otherwise the timers continue, and the holder is notified to stop.
    """

    request: int
    name: str
    nonce: str
    successor: str = ""
    is_holder: bool = True


class StepDownRequest(_Message, frozen=True, tag="sd"):
    """Ask the current holder to step down; ``successor`` names the next holder.

    Attributes:
        term: Ask only the holder of this term; 0 asks the current one. Nodes below level 4 ignore it.
    """

    request: int
    name: str
    successor: str = ""
    term: int = 0


class RevokeRequest(_Message, frozen=True, tag="rev"):
    """End a lease that never expires, without its holder: an operator's explicit command."""

    request: int
    name: str
    term: int


class GetRequest(_Message, frozen=True, tag="get"):
    """Read one lease from a majority."""

    request: int
    name: str


class ListRequest(_Message, frozen=True, tag="list"):
    """Read the leases that this node knows, one page in the order of their names."""

    request: int
    prefix: str = ""
    after: str = ""
    limit: int = 1000


class WatchRequest(_Message, frozen=True, tag="watch"):
    """Stream transitions of one lease, or of all that begin with ``prefix``; ``since`` is the last term seen."""

    request: int
    prefix: str
    is_exact: bool = True
    since: int = 0


class VerifyRequest(_Message, frozen=True, tag="ver"):
    """Ask a majority whether ``term`` is the current token."""

    request: int
    name: str
    term: int


class Spec(msgspec.Struct, frozen=True, array_like=True):
    """The declaration of a lease: its second register.

    Attributes:
        duration_ms: None for a permanent lock.
        lock_delay_ms: Time to wait after the lease expires before the next grant.
        identities: Names of permitted holders; empty admits everybody.
        mode: Active, Paused (no new holder) or ObserveOnly.
        service_accounts: Service accounts of permitted pods, in the lease's own namespace; empty admits all.
        pods: uids of permitted pods; None admits all.
        source: ``kubernetes`` for the operator, empty for people. Each withdraws only its own declarations.
        renew_deadline_ms: A holder stops if no renewal was confirmed for this time; 0 lets the client decide.
        retry_period_ms: Time between two renewals; 0 lets the client decide. Both take effect with the next grant.
        preference: One of ``PREFERENCES``.
        no_failback_ms: Time that a holder keeps the lease before a preferred candidate can replace it.
    """

    duration_ms: int | None
    lock_delay_ms: int = 0
    identities: tuple[str, ...] = ()
    mode: str = "Active"
    service_accounts: tuple[str, ...] = ()
    pods: tuple[str, ...] | None = None
    source: str = ""
    renew_deadline_ms: int = 0
    retry_period_ms: int = 0
    preference: str = "None"
    no_failback_ms: int = 0


class DeclareRequest(_Message, frozen=True, tag="dec"):
    """Write the specification of a lease; None withdraws it.

    Attributes:
        after: The generation that this replaces, 0 where nothing was declared; None replaces whatever is declared.
    """

    request: int
    name: str
    spec: Spec | None
    after: int | None = None


class SpecsRequest(_Message, frozen=True, tag="specs"):
    """Read the declarations that this node knows, one page in the order of their names.

    Attributes:
        is_exact: ``prefix`` is one lease, and a majority answers, with its generation even if nothing is declared.
    """

    request: int
    prefix: str = ""
    after: str = ""
    is_exact: bool = False


class KeysRequest(_Message, frozen=True, tag="keys"):
    """Write the public keys (a JSON web key set) that ServiceAccount tokens are verified with."""

    request: int
    issuer: str
    audience: str
    jwks: bytes


class StatusRequest(_Message, frozen=True, tag="stat"):
    """Ask for the state of this node and of the quorum.

    Attributes:
        unready: A report of an administrator for all nodes: uids of the pods that are not ready. None: no report.
    """

    request: int
    unready: tuple[str, ...] | None = None


class ConfirmLocksRequest(_Message, frozen=True, tag="locks"):
    """Confirm that the holders of permanent locks from before this era have stopped (F8)."""

    request: int
    era: int


class UnwatchRequest(_Message, frozen=True, tag="unw"):
    """End a watch."""

    request: int


# --- node to client ------------------------------------------------------------------------------------------


class Granted(_Message, frozen=True, tag="G"):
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


class Denied(_Message, frozen=True, tag="D"):
    """Another client holds the lease. ``holder`` may be stale; ``retry_after_ms`` is None if no expiry is known."""

    request: int
    name: str
    holder: Holder | None
    term: int
    retry_after_ms: int | None


class Waits(_Message, frozen=True, tag="W"):
    """A candidate stays in the queue until an administrator acts. ``text`` says how, and is empty once that is done."""

    request: int
    text: str


class Failed(_Message, frozen=True, tag="F"):
    """The request failed; ``code`` is that of the error class (``errors.py``)."""

    request: int
    code: str
    text: str


class KeptAlive(_Message, frozen=True, tag="KA"):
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


class Resumed(_Message, frozen=True, tag="R"):
    """A majority has renewed every lease of a ``ResumeRequest``, except those in ``failed``.

    Attributes:
        has_majority: A majority has answered. A failed lease then needs a new ballot, or has ended.
    """

    request: int
    has_majority: bool
    failed: tuple[str, ...] = ()


class LeaseConfirmed(_Message, frozen=True, tag="K"):
    """One lease was renewed by a separate round that followed ``seq``."""

    name: str
    nonce: str
    seq: int


class Lost(_Message, frozen=True, tag="L"):
    """The lease is lost: somebody else holds it, or no majority renews it.

    Attributes:
        ordinal: Number of this change, as in ``Granted``; 0 if the session did not have the lease.
    """

    name: str
    nonce: str
    reason: str
    ordinal: int = 0


class StepDownRequested(_Message, frozen=True, tag="SD"):
    """Asks the holder to release the lease when its work has ended."""

    name: str
    nonce: str
    successor: str


class Done(_Message, frozen=True, tag="OK"):
    """The request took effect; ``term`` is the resulting term or generation."""

    request: int
    term: int = 0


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


class Leases(_Message, frozen=True, tag="LS"):
    """Answer to ``GetRequest`` (one item or none) and ``ListRequest``; ``after`` continues the list."""

    request: int
    items: tuple[LeaseInfo, ...]
    after: str = ""


class DeclaredSpecs(_Message, frozen=True, tag="SP"):
    """Answer to ``SpecsRequest``: (name, specification) in name order; ``after`` continues the list."""

    request: int
    items: tuple[tuple[str, Spec], ...]
    after: str = ""
    generations: tuple[int, ...] = ()
    """Generation of each item, which a replacement must name."""
    carried: tuple[str, ...] = ()
    """The items that come from an earlier era, and may be out of date (F9)."""


class Transition(_Message, frozen=True, tag="T"):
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


class Verified(_Message, frozen=True, tag="V"):
    """Whether the token is current, and the current term."""

    request: int
    is_current: bool
    term: int


class NodeStatus(_Message, frozen=True, tag="ST"):
    """One node's view: itself first, then how it sees its peers."""

    request: int
    name: str
    member: str
    cluster: str
    incarnation: int
    epoch: int
    version: str
    ballot_highest: int
    fsync_p99_ms: float
    leases_held: int
    sessions: int
    members_total: int
    members_healthy: int
    can_lose: int
    is_quorum_available: bool
    peers: tuple[tuple[str, str, bool, float], ...]
    """(name, member uuid, reachable, round trip in ms or -1)."""
    unready: int | None = None
    """Number of pods reported as not ready. Earlier versions, which do not accept such reports, send None."""
    learners: int | None = None
    """How many nodes wait to become members. None from earlier versions, which cannot change members."""
    era: int = 0
    """The era of the cluster; see ``paxos.membership``."""
    locks_wait: bool = False
    """Permanent locks wait for a confirmation of this era (F8)."""
    carried: int = 0
    """Number of declarations that come from an earlier era, and may be out of date (F9)."""
    longest_grant_ms: int = 0
    """The longest duration plus lock delay of any declaration that this node has seen since it started (F7)."""
    is_disk_stalled: bool = False
    """A record has been waiting for the disk, so the node grants no leases (H26)."""


class GoAway(_Message, frozen=True, tag="GA"):
    """Asks the client to reconnect to another node, with the same nonces."""

    reason: str


ClientMessage = (
    KeepAlive
    | AcquireRequest
    | ResumeRequest
    | CancelRequest
    | ReleaseRequest
    | StepDownRequest
    | RevokeRequest
    | GetRequest
    | ListRequest
    | WatchRequest
    | UnwatchRequest
    | VerifyRequest
    | DeclareRequest
    | KeysRequest
    | SpecsRequest
    | StatusRequest
    | MembersRequest
    | ConfirmLocksRequest
    | Hello
    | Refused
)
NodeMessage = (
    Granted
    | Denied
    | Waits
    | Failed
    | KeptAlive
    | Resumed
    | LeaseConfirmed
    | Lost
    | StepDownRequested
    | Done
    | Leases
    | DeclaredSpecs
    | Transition
    | Verified
    | NodeStatus
    | Members
    | Endpoints
    | GoAway
    | Hello
    | Refused
)
