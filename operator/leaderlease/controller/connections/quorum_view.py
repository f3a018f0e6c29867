"""Data models for a quorum's health and its lease histories, as observed by the operator."""

from collections.abc import Iterable, Sequence
from typing import Final

import msgspec

from leaderlease.paxos.lease import Holder
from leaderlease.paxos.membership import MEMBERS_MAX
from leaderlease.wire.session import LeaseInfo, NodeStatus, Transition
from leaderlease.wire.session.members import Members
from leaderlease.wire.tolerance import Tolerance, tolerance_of

TERMS_MAX: Final = 10
"""The number of terms stored per lease and shown in ``status.history``."""
_REASONS: Final = {
    "released": "Released",
    "expired": "Expired",
    "revoked": "Revoked",
    "transferred": "Transferred",
}


class Term(msgspec.Struct, frozen=True):
    """One holder's term of leadership.

    Times are in milliseconds on the reporting node's wall clock, or 0 if unknown.

    Attributes:
        reason: Why the term ended (Released, Expired, Revoked, Transferred or Unknown). Empty while the term is active.
    """

    term: int
    holder: Holder | None
    acquired_ms: int = 0
    ended_ms: int = 0
    reason: str = ""


class LeaseHistory(msgspec.Struct, frozen=True):
    """The terms that the operator has observed for one lease.

    Attributes:
        terms: The terms, newest first, starting with the current term.
    """

    terms: tuple[Term, ...] = ()

    @property
    def term(self) -> int:
        """The latest term, or 0 if the lease has never been held."""
        return self.terms[0].term if self.terms else 0

    @property
    def holder(self) -> Holder | None:
        """The current holder, or None if the lease is vacant."""
        return self.terms[0].holder if self.terms and not self.terms[0].reason else None


EMPTY: Final = LeaseHistory()


def apply_transition(history: LeaseHistory, transition: Transition) -> LeaseHistory:
    """Return the lease history updated with a transition.

    Transitions for older terms are ignored. If the end of the previous term was missed, that term is closed with the
    reason Unknown.

    Args:
        history: The lease's known history.
        transition: A watch event of any kind, including ``state`` and ``resync``.
    """
    if transition.term < history.term or transition.term == 0:
        return history
    if transition.holder is None:
        reason = _REASONS.get(transition.kind, "Unknown")
        return _record_end(
            history, term=transition.term, reason=reason, at_ms=transition.at_ms if transition.is_on_time else 0
        )
    is_news = transition.kind in ("acquired", "transferred")
    return _record_holder(
        history,
        term=transition.term,
        holder=transition.holder,
        acquired_ms=transition.at_ms if is_news else 0,
        kind=transition.kind,
    )


def apply_info(history: LeaseHistory, info: LeaseInfo) -> LeaseHistory:
    """Return the lease history updated with the result of a lease read, including the acquisition time."""
    if info.term < history.term or info.term == 0 or info.state == "in transition":
        return history
    if info.holder is None:
        return _record_end(history, term=info.term, reason="Unknown", at_ms=0)
    return _record_holder(history, term=info.term, holder=info.holder, acquired_ms=info.acquired_at_ms, kind="acquired")


def end_term(history: LeaseHistory) -> LeaseHistory:
    """Return the lease history with its active term, if any, marked as ended for an unknown reason."""
    return _record_end(history, term=history.term, reason="Unknown", at_ms=0) if history.holder is not None else history


def _record_end(history: LeaseHistory, term: int, reason: str, at_ms: int) -> LeaseHistory:
    if not history.terms or history.term < term:
        ended = Term(term, holder=None, acquired_ms=0, ended_ms=at_ms, reason=reason)
        return _add_term(history, ended, reason="Unknown", at_ms=0)
    latest = history.terms[0]
    # A read can find the lease vacant before the watch says why. An expiry may only be that of a node that missed this.
    is_explained_late = latest.reason == "Unknown" and reason in ("Released", "Revoked")
    if latest.reason and not is_explained_late:
        return history
    return LeaseHistory((msgspec.structs.replace(latest, ended_ms=at_ms, reason=reason), *history.terms[1:]))


def _record_holder(history: LeaseHistory, term: int, holder: Holder, acquired_ms: int, kind: str) -> LeaseHistory:
    if history.term < term:
        # Only a transfer ends one term as the next begins. After any other end, nobody may have led for a long time.
        reason, ended_ms = ("Transferred", acquired_ms) if kind == "transferred" else ("Unknown", 0)
        return _add_term(history, Term(term, holder, acquired_ms), reason=reason, at_ms=ended_ms)
    latest = history.terms[0]
    if latest.holder is not None and latest.holder.nonce != holder.nonce:
        # A quorum grants a term once, so this is a new quorum, and the known state belongs to the previous one.
        return LeaseHistory((Term(term, holder, acquired_ms),))
    # This also reopens a term marked as ended: a read can find a lease vacant while its grant is in progress.
    known_ms = latest.acquired_ms or acquired_ms
    return LeaseHistory((Term(term, holder, known_ms), *history.terms[1:]))


def _add_term(history: LeaseHistory, new: Term, reason: str, at_ms: int) -> LeaseHistory:
    older = history.terms
    if older and not older[0].reason:
        older = (msgspec.structs.replace(older[0], ended_ms=at_ms, reason=reason), *older[1:])
    return LeaseHistory((new, *older)[:TERMS_MAX])


class MemberView(msgspec.Struct, frozen=True):
    """One member of a quorum.

    Attributes:
        health: Healthy, Unreachable or Unknown.
    """

    name: str
    uid: str
    health: str
    version: str = ""
    incarnation: int = 0


class Learner(msgspec.Struct, frozen=True):
    """A node that is joining the quorum, and the percentage of the data that it has copied so far."""

    name: str
    uid: str
    percent: int


def learners_of(report: Members) -> tuple[Learner, ...]:
    """Return the reachable learners (nodes that are still joining) from a membership report."""
    return tuple(
        Learner(one.name, one.uuid, min(100, 100 * one.copied // max(1, one.registers)))
        for one in report.nodes
        if one.role == "Learner" and one.is_reachable
    )


class QuorumView(msgspec.Struct, frozen=True):
    """The state of a quorum, as reported by one of its nodes.

    Attributes:
        is_known: Whether a node responded. If False, the fields that describe the quorum are stale.
        error: The error message, if no node responded.
        strangers: The endpoint and UUID of each node that responded but is not a member.
        is_lost: Whether too many nodes have lost their disks.
        awaits_era: Whether no node serves, and one of them waits to begin an era.
        era: The recovery counter, which increases each time a cluster is abandoned.
        floor: The exclusive lower bound for new terms, which is increased by compaction.
        locks_wait: Whether permanent locks are blocked until the current era is confirmed.
        longest_grant_ms: The longest grant duration that the node has seen in any declaration.
        tolerance: The reasons for ``healthy`` and ``can_lose``.
    """

    is_known: bool = False
    error: str = "not asked yet"
    cluster: str = ""
    epoch: int = 0
    healthy: int = 0
    total: int = 0
    can_lose: int = 0
    is_available: bool = False
    ballot_highest: int = 0
    members: tuple[MemberView, ...] = ()
    strangers: tuple[tuple[str, str], ...] = ()
    is_lost: bool = False
    awaits_era: bool = False
    era: int = 0
    floor: int = 0
    learners: tuple[Learner, ...] = ()
    locks_wait: bool = False
    longest_grant_ms: int = 0
    tolerance: Tolerance = Tolerance()

    @property
    def summary(self) -> str:
        """The number of healthy members out of the total, such as ``3/3``."""
        return f"{self.healthy}/{self.total}"

    @property
    def counts(self) -> tuple[int, int, int]:
        """The node counts that the status of each resource shows."""
        return (self.healthy, self.total, self.can_lose)

    @property
    def numbers(self) -> tuple[int, int, int, bool, bool, Tolerance]:
        """The quorum's health values. A change is reported only when two consecutive polls return the same values."""
        return (self.healthy, self.total, self.can_lose, self.is_available, self.is_known, self.tolerance)

    @property
    def state(self) -> tuple[bool, ...]:
        """The quorum's availability flags, excluding node counts. A change triggers LeaderLease reconciliation."""
        return (self.is_known, self.is_available, self.is_lost, self.awaits_era)

    @property
    def shown(self) -> QuorumView:
        """A copy of this view with ``ballot_highest`` cleared, so that elections do not trigger a reconcile."""
        return msgspec.structs.replace(self, ballot_highest=0)


def with_tolerance(view: QuorumView, statuses: Iterable[NodeStatus]) -> QuorumView:
    """Return the view with the tolerance that follows from the answers of its members."""
    found = tolerance_of(one for one in statuses if (one.cluster, one.epoch) == (view.cluster, view.epoch))
    return msgspec.structs.replace(view, healthy=found.healthy, can_lose=max(0, found.can_lose), tolerance=found)


def view_of(status: NodeStatus, before: QuorumView) -> QuorumView:
    """Build a ``QuorumView`` from one node's status, taking the other members' versions from ``before``."""
    known = {member.uid: member for member in before.members}

    def member(name: str, uid: str, health: str) -> MemberView:
        old = known.get(uid)
        return MemberView(
            name=name,
            uid=uid,
            health=health,
            version=old.version if old else "",
            incarnation=old.incarnation if old else 0,
        )

    me = MemberView(
        name=status.name, uid=status.member, health="Healthy", version=status.version, incarnation=status.incarnation
    )
    others = [member(name, uid, "Healthy" if is_up else "Unreachable") for name, uid, is_up, _ in status.peers]
    view = QuorumView(
        is_known=True,
        error="",
        cluster=status.cluster,
        epoch=status.epoch,
        total=status.members_total,
        is_available=status.is_quorum_available,
        ballot_highest=status.ballot_highest,
        members=tuple(sorted([me, *others], key=lambda one: one.name)),
        strangers=before.strangers,
        era=status.era,
        locks_wait=status.locks_wait,
        longest_grant_ms=max(before.longest_grant_ms, status.longest_grant_ms),
        floor=before.floor if status.epoch > 1 else 0,
    )
    return with_tolerance(view, [status])


def pod_names(stateful_set: str, count: int) -> list[str]:
    """Return the names of a StatefulSet's first ``count`` pods."""
    return [f"{stateful_set}-{ordinal}" for ordinal in range(count)]


def member_endpoints(endpoints: Sequence[str], stateful_set: str, view: QuorumView) -> tuple[str, ...]:
    """Replace the per-pod entries in ``endpoints`` with one endpoint for each current quorum member.

    Other entries, such as a Service address, are preserved.
    """
    names = pod_names(stateful_set, MEMBERS_MAX)
    of_pods = [one for one in endpoints if one.partition(".")[0] in names]
    members = [one.name for one in view.members if one.name in names]
    if not of_pods or not members:
        return tuple(endpoints)
    suffix = of_pods[0].partition(".")[2]
    return (*(f"{name}.{suffix}" for name in members), *(one for one in endpoints if one not in of_pods))


def pod_endpoints(endpoints: Sequence[str], stateful_set: str, pods: Iterable[str]) -> tuple[str, ...]:
    """Return an endpoint for each of ``pods``, or ``endpoints`` unchanged if it contains no per-pod DNS names."""
    names = pod_names(stateful_set, MEMBERS_MAX)
    suffix = next((one.partition(".")[2] for one in endpoints if one.partition(".")[0] in names), None)
    return tuple(endpoints) if suffix is None else tuple(f"{name}.{suffix}" for name in pods)
