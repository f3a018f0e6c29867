"""What a node keeps for each session that it serves, and the names of the registers."""

from typing import Any, Final, Protocol

from leaderlease.node.engine.core.relayed import plain_holder
from leaderlease.node.engine.lease.state import Tenure
from leaderlease.paxos.lease import Holder
from leaderlease.paxos.messages import RenewItem
from leaderlease.paxos.register import LEASE as LEASE
from leaderlease.wire.reasons import NO_MAJORITY
from leaderlease.wire.session import RESUME_LEVEL, GoAway, lease_mark

SPEC = "s/"
"""Prefix of the registers that hold declarations."""

ANSWER_PERCENT: Final = 30
ANSWER_MAX_MS: Final = 4_000
"""A keepalive is answered after this share of its session's shortest duration, even if members have not answered."""
SETTLED_MS: Final = 1_000
"""A session younger than this is not redirected, so that clients do not spin when no node reaches a majority."""


def answer_ms(shortest_ms: int) -> int:
    """Return the time after which a renewal of leases with this shortest duration is answered with what is known."""
    return min(ANSWER_MAX_MS, shortest_ms * ANSWER_PERCENT // 100)


class Outbox(Protocol):
    """Where messages for a client go."""

    def push(self, message: Any) -> None:
        """Queue a message. It is dropped if the connection is lost."""


class Session:
    """One client connection, as the lease logic sees it.

    Attributes:
        number: Identifies the session at this node, starting at 1.
        boot: Member and incarnation of this node: the ballots that one Renew can name.
        level: The protocol level of the client. Send it nothing that a higher level introduced.
        last_seq: The client's last numbered message, and ``heard_ms`` when it came.
        tenures: The leases renewed for this session, by register. Only ``hold``, ``keep`` and ``drop`` change it.
        granted: The register of each tenure, by the request that it was granted for.
        items: Renewal entries of the leases that every keepalive renews. Excludes permanent locks, and leases that are
            still under another node's ballot.
        shortest_ms: The shortest duration among the tenures; None if it must be recomputed.
        ordinal: Counts the calls of ``hold`` and the dropped tenures.
        mark: XOR of the marks of all tenures: the client compares it with its own.
        can_be_asked: The client answers ``KeptAlive.asks``; clients of earlier versions do not.
        asked: The leases that wait for this session's next message.
        waits: Its requests that are neither granted nor refused yet, and their registers.
        resumes: The number of its unanswered ``ResumeRequest``.
        awaits_change: It has asked for a change of members, and has not heard the outcome yet.
    """

    __slots__ = (
        "asked",
        "awaits_change",
        "boot",
        "can_be_asked",
        "granted",
        "heard_ms",
        "is_closed",
        "items",
        "last_seq",
        "level",
        "mark",
        "name",
        "never_ms",
        "number",
        "opened_ms",
        "ordinal",
        "outbox",
        "principal",
        "resumes",
        "shortest_ms",
        "tenures",
        "waits",
        "watches",
    )

    def __init__(
        self,
        number: int,
        boot: tuple[str, int],
        outbox: Outbox,
        name: str,
        principal: Any,
        opened_ms: int,
        *,
        level: int = 0,
    ) -> None:
        self.number = number
        self.boot = boot
        self.outbox = outbox
        self.name = name
        self.principal = principal
        self.level = level
        self.opened_ms = self.heard_ms = self.never_ms = opened_ms
        self.last_seq = 0
        self.ordinal = 0
        self.mark = 0
        self.tenures: dict[str, Tenure] = {}
        self.granted: dict[int, str] = {}
        self.items: dict[str, RenewItem] = {}
        self.shortest_ms: int | None = None
        self.can_be_asked = False
        self.asked: set[str] = set()
        self.waits: dict[int, str] = {}
        self.watches: dict[int, Any] = {}
        self.resumes = 0
        self.awaits_change = False
        self.is_closed = False

    def hold(self, key: str, tenure: Tenure) -> None:
        """Start renewing a lease for this session. A repeated grant advances the ordinal, but keeps the mark."""
        before = self.tenures.get(key)
        if before is None or before.nonce != tenure.nonce:
            self.mark ^= lease_mark(tenure.nonce) ^ (lease_mark(before.nonce) if before is not None else 0)
        if before is not None:
            self.granted.pop(before.request, None)
        self.granted[tenure.request] = key
        self.shortest_ms = None
        self.keep(key, tenure)
        self.ordinal += 1

    def keep(self, key: str, tenure: Tenure) -> None:
        """Keep renewing a lease, perhaps under another ballot."""
        self.tenures[key] = tenure
        if tenure.value.duration_ms is not None and (tenure.ballot.member, tenure.ballot.incarnation) == self.boot:
            self.items[key] = tenure.item
        else:
            self.items.pop(key, None)

    def drop(self, key: str) -> None:
        """Stop renewing a lease."""
        before = self.tenures.pop(key, None)
        self.items.pop(key, None)
        if before is not None:
            self.granted.pop(before.request, None)
            self.shortest_ms = None
            self.mark ^= lease_mark(before.nonce)
            self.ordinal += 1

    def answer_ms(self) -> int:
        """Return the time after which a keepalive is answered with the results so far."""
        if self.shortest_ms is None:
            durations = (tenure.value.duration_ms for tenure in self.tenures.values())
            self.shortest_ms = min((duration for duration in durations if duration is not None), default=ANSWER_MAX_MS)
        return answer_ms(self.shortest_ms)

    def push(self, message: Any) -> None:
        """Send to the client, unless it has disconnected."""
        if not self.is_closed:
            self.outbox.push(message)

    def send_away(self, now_ms: int, why: str = NO_MAJORITY) -> None:
        """Ask the client to go to another node."""
        # Such a holder stays until another node has answered, so it cannot spin.
        is_listening = self.level >= RESUME_LEVEL and bool(self.tenures)
        if is_listening or now_ms - self.opened_ms >= SETTLED_MS:
            self.push(GoAway(why))

    def only_awaits_change(self) -> bool:
        """Return whether a removed node keeps this client until it has heard the outcome: it may reach no other."""
        return self.awaits_change and not (self.tenures or self.waits)

    def shown(self, holder: Holder | None) -> Holder | None:
        """Return a holder as this client may see it: only administrators see nonces (H19)."""
        holder = plain_holder(holder) if holder is not None else None
        if holder is None or self.principal.is_admin:
            return holder
        return Holder(holder.name, holder.pod_uid, "")
