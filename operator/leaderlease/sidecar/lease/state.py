"""The state of one lease in a sidecar. Times are readings of CLOCK_BOOTTIME in milliseconds."""

import math
from enum import Enum

from msgspec import Struct


class Phase(Enum):
    """What the sidecar does with a term. In every phase but ``IDLE``, the application may be working under it."""

    IDLE = "has no term"
    RESUMING = "asks the quorum to confirm the term of its previous process"
    LEADING = "renews the term, and reports it"
    STOPPING = "renews the term, but no longer reports it"
    ABANDONED = "neither renews nor reports the term, and may still release it"


class Term(Struct, frozen=True, kw_only=True):
    """One grant of the lease.

    Attributes:
        has_lock_delay: Also true if the node did not say.
    """

    nonce: str
    number: int
    is_permanent: bool
    has_lock_delay: bool


class Application(Struct, frozen=True, kw_only=True):
    """What the sidecar has seen of its application.

    Attributes:
        is_healthy: None before the first verdict of the health check.
        is_listening: Its port is open.
        listens_as_standby: Its port has opened outside a term, so it should be open at all times.
        is_port_missing: Its port has closed when it should be open.
        is_locked: It holds the file lock.
        is_lock_missing: It held the file lock, and does not hold it now.
        is_terminating: Its pod is being deleted, or the sidecar has received SIGTERM.
    """

    is_healthy: bool | None = True
    is_listening: bool = False
    listens_as_standby: bool = False
    is_port_missing: bool = False
    is_locked: bool = False
    is_lock_missing: bool = False
    is_terminating: bool = False

    @property
    def wants_lease(self) -> bool:
        """Whether the sidecar competes for a new term."""
        return self.is_healthy is True and not self.is_terminating

    @property
    def is_ready(self) -> bool:
        """Whether the sidecar ranks with the ready candidates."""
        return not (self.is_port_missing or self.is_lock_missing)


class State(Struct, frozen=True, kw_only=True, cache_hash=True):
    """All that a sidecar knows about one lease.

    Attributes:
        term: None in the phase ``IDLE``.
        inherited_until_ms: The latest deadline that a previous process can have published for this term.
        start_by_ms: When the sidecar steps down if its application still seems to be down.
        awaits_application: The application should have been up at the grant, and has not returned since.
        release_at_ms: When the term may be released without proof; infinity for never.
        has_proof: The work has ended. The next event must be ``TimePassed``, which releases or discards the proof.
        is_suspended: A permanent lock is not reported because of its health check, and for no other reason.
        successor: The candidate that the release names.
        reason: Why the sidecar stopped leading.
    """

    phase: Phase = Phase.IDLE
    term: Term | None = None
    application: Application = Application()
    inherited_until_ms: float = 0.0
    start_by_ms: float = math.inf
    awaits_application: bool = False
    release_at_ms: float = math.inf
    has_proof: bool = False
    is_suspended: bool = False
    successor: str = ""
    reason: str = ""

    @property
    def is_renewing(self) -> bool:
        """Whether the sidecar's client renews the term."""
        return self.phase in (Phase.LEADING, Phase.STOPPING)


class StepContext(Struct, frozen=True, kw_only=True):
    """The facts and settings that a step reads.

    Attributes:
        now_ms: Read after ``remaining_ms``, so that their sum is never too early.
        remaining_ms: The validity of the term that is being renewed; 0 if there is none, or if it is lost.
        is_in_file: ``leader.json`` says that this sidecar leads, on the disk or in a write that is under way.
        latest_term: The highest term of the lease that the sidecar has seen.
        grace_ms: The least time between the end of leadership and a release without proof.
        remaining_max_ms: No published deadline is further away than this.
    """

    now_ms: float
    remaining_ms: float
    is_in_file: bool
    latest_term: int
    grace_ms: float
    remaining_max_ms: float
