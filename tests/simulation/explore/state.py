"""One node's immutable lease state. Times are relative to now, and a ballot in progress is stored as a tuple."""

from typing import Any, Final

from msgspec import Struct
from msgspec.structs import astuple, replace

from leaderlease.node.engine.lease.state import LeaseState
from leaderlease.paxos.ballot import ZERO, Ballot
from leaderlease.paxos.proposer import Attempt
from simulation.explore.values import DURATION, EPOCH, KEY, MEMBERS, QUORUM, STEP_MS

NOW_MS: Final = 1_000_000
"""The current time, which is constant. Stored times shift relative to it."""
SOON_MS: Final = NOW_MS + 1
"""Represents any pause shorter than a time step. Such a pause ends when no other event is pending."""
DURATION_MS: Final = DURATION * STEP_MS
NOBODY: Final = 0
_FIXED: Final = ("key", "epoch", "quorum", "awaited")
_ATTEMPT: Final = tuple(name for name in Attempt.__slots__ if name not in _FIXED)


class Running(Struct, frozen=True):
    """A ballot in progress.

    Attributes:
        session: The client session. Lease validity is measured from its last message before phase 2.
        age: One plus the number of time steps since that message was sent, or 0 if there is no such message.
        took: The number of time steps since phase 2 started, or -1 before phase 2.
        is_hurried: Whether a holder waits behind this ballot.
        awaited: If phase 1 runs in advance, the ballot of the current grant, which must be released first.
    """

    attempt: tuple[Any, ...]
    session: int
    ballot: Ballot
    age: int = 0
    took: int = -1
    is_hurried: bool = False
    awaited: Ballot | None = None


class Poll(Struct, frozen=True):
    """A renewal round or a read. Both are sent to all members without starting a new ballot.

    Attributes:
        what: The purpose. Renewal rounds are "keep" (for a keepalive) or "confirm" (for a grant). Reads are "look" (for
            waiting candidates), "admit" or "release".
        told: Context for handling the result: the grant being renewed, the client's message, or whether all members
            must reply.
        age: One plus the age, in time steps, of the client message from which the lease's validity is measured.
    """

    number: int
    what: str
    told: Any
    age: int = 0
    answers: tuple[tuple[str, Any], ...] = ()
    is_counted: bool = False


class Node(Struct, frozen=True):
    """One node's state for the lease.

    Attributes:
        lease: The fields of the real ``LeaseState``.
        heard: For each session, one plus the number of time steps since its last message was sent.
        arrived: For each session, the number of time steps since its last message arrived.
        asked: The sessions whose next message the node is waiting for.
        last, last_term: The nonce and term of the last known holder.
        chosen: The highest ballot that a majority is known to have accepted.
        gone: The nonces of the holders that are known to have released the lease.
        boot: How many times the node was started.
        looks: How many times the lease's wakeup timer has fired in this time step.
    """

    lease: tuple[Any, ...] = astuple(LeaseState(KEY))
    running: Running | None = None
    polls: tuple[Poll, ...] = ()
    heard: tuple[int, ...] = (0, 0, 0)
    arrived: tuple[int, ...] = (0, 0, 0)
    asked: frozenset[int] = frozenset()
    last: str = ""
    last_term: int = 0
    chosen: Ballot = ZERO
    gone: frozenset[str] = frozenset()
    counter: int = 0
    boot: int = 1
    looks: int = 0

    def state(self) -> LeaseState:
        """Rebuild the state machine's ``LeaseState`` object from the stored fields."""
        return LeaseState(*self.lease)


def freeze(attempt: Attempt) -> tuple[Any, ...]:
    fields = [getattr(attempt, name) for name in _ATTEMPT]
    fields = [tuple(sorted(field.items())) if isinstance(field, dict) else field for field in fields]
    return tuple(frozenset(field) if isinstance(field, set) else field for field in fields)


def thaw(fields: tuple[Any, ...]) -> Attempt:
    attempt = Attempt(KEY, Ballot(1, "", 0), EPOCH, QUORUM, "", None, frozenset(MEMBERS))
    for name, field in zip(_ATTEMPT, fields, strict=True):
        kind = type(getattr(attempt, name))
        setattr(attempt, name, kind(field) if kind in (set, dict) else field)
    return attempt


def rounded(at_ms: float) -> float:
    """Round a time down to whole steps from now, or to ``SOON_MS`` if it is less than one step ahead."""
    if at_ms <= NOW_MS:
        return NOW_MS if at_ms else 0
    return NOW_MS + (at_ms - NOW_MS) // STEP_MS * STEP_MS if at_ms - NOW_MS >= STEP_MS else SOON_MS


def with_times(lease: LeaseState, later_ms: int) -> LeaseState:
    """Return the lease after ``later_ms`` have passed, with its times rounded."""

    def at(time_ms: float) -> float:
        return rounded(max(NOW_MS, time_ms - later_ms)) if time_ms else 0

    tenure = lease.tenure
    if tenure is not None:
        tenure = replace(
            tenure,
            since_ms=NOW_MS,
            reacquire_ms=at(tenure.reacquire_ms),
            reacquire_until_ms=at(tenure.reacquire_until_ms),
        )
    pending_releases = tuple(replace(release, due_ms=at(release.due_ms)) for release in lease.pending_releases)
    # The exact number of consecutive grants or failures affects only the length of a pause.
    counts = {"consecutive_grants": min(1, lease.consecutive_grants), "failures": min(1, lease.failures)}
    times = {"check_ms": at(lease.check_ms), "wake_ms": at(lease.wake_ms)}
    standby = lease.standby and replace(lease.standby, due_ms=at(lease.standby.due_ms))
    return replace(lease, tenure=tenure, standby=standby, pending_releases=pending_releases, **counts, **times)


def older(node: Node) -> Node:
    """Return the node's state after one time step."""
    running = node.running
    if running is not None:
        running = replace(running, age=running.age and running.age + 1, took=running.took + (running.took >= 0))
    return replace(
        node,
        lease=astuple(with_times(node.state(), STEP_MS)),
        running=running,
        polls=tuple(replace(poll, age=poll.age and poll.age + 1) for poll in node.polls),
        heard=tuple(age and min(9, age + 1) for age in node.heard),
        arrived=tuple(min(2, steps + 1) for steps in node.arrived),
        looks=0,
    )
