"""The messages that declare and revoke leases, and administer a node."""

from leaderlease.wire.session.base import SessionMessage
from leaderlease.wire.spec import Spec

UNREADY_MAX = 4_096
"""Maximum number of pods in a report of unready pods. Further ones count as ready."""


class RevokeRequest(SessionMessage, frozen=True, tag="rev"):
    """End a lease that never expires, without its holder: an operator's explicit command."""

    request: int
    name: str
    term: int


class DeclareRequest(SessionMessage, frozen=True, tag="dec"):
    """Write the specification of a lease; None withdraws it.

    Attributes:
        after: The generation that this replaces, 0 where nothing was declared; None replaces whatever is declared.
    """

    request: int
    name: str
    spec: Spec | None
    after: int | None = None


class SpecsRequest(SessionMessage, frozen=True, tag="specs"):
    """Read the declarations that this node knows, one page in the order of their names.

    Attributes:
        is_exact: ``prefix`` is one lease, and a majority answers, with its generation even if nothing is declared.
    """

    request: int
    prefix: str = ""
    after: str = ""
    is_exact: bool = False


class KeysRequest(SessionMessage, frozen=True, tag="keys"):
    """Write the public keys (a JSON web key set) that ServiceAccount tokens are verified with."""

    request: int
    issuer: str
    audience: str
    jwks: bytes


class StatusRequest(SessionMessage, frozen=True, tag="stat"):
    """Ask for the state of this node and of the quorum.

    Attributes:
        unready: A report of an administrator for all nodes: uids of the pods that are not ready. None: no report.
    """

    request: int
    unready: tuple[str, ...] | None = None


class ConfirmLocksRequest(SessionMessage, frozen=True, tag="locks"):
    """Confirm that the holders of permanent locks from before this era have stopped (F8)."""

    request: int
    era: int


class DeclaredSpecs(SessionMessage, frozen=True, tag="SP"):
    """Answer to ``SpecsRequest``: (name, specification) in name order; ``after`` continues the list."""

    request: int
    items: tuple[tuple[str, Spec], ...]
    after: str = ""
    generations: tuple[int, ...] = ()
    """Generation of each item, which a replacement must name."""
    carried: tuple[str, ...] = ()
    """The items that come from an earlier era, and may be out of date (F9)."""


class NodeStatus(SessionMessage, frozen=True, tag="ST"):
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
