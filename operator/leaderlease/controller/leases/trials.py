"""Tries each revision of a singleton as the leader, before its standbys may be ready. Performs no I/O.

A standby has not run the program, so it would be ready even in a broken release, and the rollout would finish.

- A revision is ``Proven`` once one of its pods is ready. Until then, only the leader's own probe can make one ready.
- The holder is asked to step down for the youngest pod of an untried revision. Only a younger one interrupts a trial.
- The revision has ``Failed`` if its program exits, or is not ready in time. The lease then returns to a proven pod.
- A rollback needs no trial. But if a Service keeps its pod unready, the rollout waits until that pod leads. So a
  holder that is the last of its revision steps down for it, even if that holder has only the marker.
- A term that ends in any other way gives no verdict. The next trial waits, because the kubelet reports an exit late.
- A transfer to a failed pod repeats the trial. An election does not, so the lease returns as soon as it can.
- ``status.revisions`` keeps the verdicts, and the start of a trial on the operator's own clock. The lease returns only
  after a failure is stored there, so that no other replica begins the trial again.

None of this decides who holds the lease: the operator only asks, and the nodes refuse unless the successor waits.
"""

from collections.abc import Collection, Sequence
from enum import StrEnum
from typing import Final

import msgspec
from msgspec.structs import replace

from leaderlease.controller.kube.lease_status import RevisionStatus, TermStatus
from leaderlease.controller.kube.pods import Pod, Standby, is_admitted
from leaderlease.controller.kube.timestamps import milliseconds
from leaderlease.controller.leases.observed import Observed
from leaderlease.conventions.singleton import STANDBY_SELECTED
from leaderlease.errors import LeaseLost

REVISIONS_MAX: Final = 32
"""Maximum length of ``status.revisions``. The CRD schema has the same value."""
PAUSE_S: Final = 15.0
"""The time from a term without a verdict to the next trial of that revision."""
CHECK_S: Final = 1.0
"""How soon an overdue trial is checked again, while the API server may not have the latest readiness."""
CLOCK_SLACK_MS: Final = 30_000
"""How much earlier than a term an exit may seem to be, and still have ended it. Two hosts report these times."""
LOST_TRACK: Final = ("Unknown", "ContainerStatusUnknown")
"""The kubelet's reasons for a container that has ended with its host."""


class Verdict(StrEnum):
    """The state of a revision."""

    UNTRIED = "Untried"
    ON_TRIAL = "OnTrial"
    PROVEN = "Proven"
    FAILED = "Failed"


class Failure(StrEnum):
    """Why a revision has failed. It stays in the status while the trial is repeated."""

    EXITED = "Exited"
    TIMED_OUT = "TimedOut"


class Member(msgspec.Struct, frozen=True):
    """A pod that needs the operator's verdict, with that on its revision."""

    pod: Pod
    standby: Standby
    revision: RevisionStatus


class Trials(msgspec.Struct, frozen=True):
    """The state of a singleton.

    Attributes:
        revisions: The new ``status.revisions``.
        members: The pods that are neither over nor terminating, youngest first.
        leader: The one of them that holds the lease.
    """

    revisions: list[RevisionStatus]
    members: Sequence[Member] = ()
    leader: Member | None = None


class Move(msgspec.Struct, frozen=True):
    """What the holder of a singleton is asked.

    Attributes:
        successor: The pod to step down for, if any.
        reason: Why. It continues a sentence about the holder.
        pause_s: When to look again, or None if only a change can matter.
    """

    successor: str = ""
    reason: str = ""
    pause_s: float | None = None


def judge(seen: Observed) -> Trials:
    """Return the verdicts that follow from the stored ones, the pods and the terms. An outage changes none."""
    stored = {(one.workload, one.name): one for one in seen.status.revisions or ()}
    pods = [(pod, pod.standby) for pod in seen.pods if pod.standby is not None and not pod.is_over]
    if not pods or not seen.is_quorum_available:
        return Trials(list(stored.values()))
    pods.sort(key=lambda one: (one[0].created, one[0].name), reverse=True)
    groups: dict[tuple[str, str], list[Pod]] = {}
    for pod, standby in pods:
        groups.setdefault((pod.workload, standby.revision), []).append(pod)
    found = {
        key: _next_verdict(seen, stored.get(key) or RevisionStatus(key[1], Verdict.UNTRIED, workload=key[0]), group)
        for key, group in groups.items()
    }
    members = [
        Member(pod, standby, found[pod.workload, standby.revision]) for pod, standby in pods if not pod.is_terminating
    ]
    without_pods = [_without_term(one, seen.now) for key, one in stored.items() if key not in found]
    leader = next((one for one in members if _leads(seen, one.pod)), None)
    return Trials([*found.values(), *without_pods][:REVISIONS_MAX], members, leader)


def _next_verdict(seen: Observed, old: RevisionStatus, pods: Sequence[Pod]) -> RevisionStatus:
    if old.verdict == Verdict.PROVEN:
        return old
    # The annotations outlast a status that was lost with its LeaderLease.
    if any(pod.is_ready or (pod.standby and not pod.standby.is_unproven) for pod in pods):
        return RevisionStatus(old.name, Verdict.PROVEN, workload=old.workload)
    term = seen.history.term
    leader = next((pod for pod in pods if _leads(seen, pod) and not pod.is_terminating), None)
    if old.verdict == Verdict.FAILED and (leader is None or old.term == term):
        return old
    ended = [(pod, one) for pod in pods for one in seen.terms if one.reason and _has_held(seen, pod, one, old)]
    # The exit that has failed an earlier trial says nothing about its repetition.
    first = 0 if not old.reason else term if old.verdict == Verdict.FAILED else old.term or 0
    if exited := next((pod for pod, one in ended if one.term >= first and _has_ended(pod, one)), None):
        return replace(old, verdict=Verdict.FAILED, reason=Failure.EXITED, pod=exited.name, term=term, since=seen.now)
    if leader is None:
        latest = max((one.term for _, one in ended), default=0)
        is_unnoticed = old.verdict == Verdict.UNTRIED and latest > (old.term or 0)
        return replace(old, term=latest, since=seen.now) if is_unnoticed else _without_term(old, seen.now)
    if old.reason and not _was_transferred(seen, pods):
        return replace(old, verdict=Verdict.FAILED, term=term)
    if (old.verdict, old.term) != (Verdict.ON_TRIAL, term):
        return replace(old, verdict=Verdict.ON_TRIAL, pod=leader.name, term=term, since=seen.now)
    if seen.is_api_steady and leader.standby and _age_s(seen, old) >= leader.standby.trial_s:
        return replace(old, verdict=Verdict.FAILED, reason=Failure.TIMED_OUT, since=seen.now)
    return old


def _without_term(old: RevisionStatus, now: str) -> RevisionStatus:
    """Return the state of a revision of which no pod leads. An interrupted repetition leaves the failure."""
    if old.verdict != Verdict.ON_TRIAL:
        return old
    return replace(old, verdict=Verdict.FAILED if old.reason else Verdict.UNTRIED, since=now)


def _has_held(seen: Observed, pod: Pod, term: TermStatus, revision: RevisionStatus) -> bool:
    """Return whether a term was the pod's. A StatefulSet reuses names, and the status has no UIDs."""
    holder = next((one.holder for one in seen.history.terms if one.term == term.term), None)
    if holder is None:
        return (term.term, pod.name) == (revision.term, revision.pod)
    return holder.pod_uid == pod.uid


def _has_ended(pod: Pod, term: TermStatus) -> bool:
    """Return whether the exit of the pod's program has ended a term, and not an outage, an eviction or a transfer."""
    last = pod.last_exit
    if last is None or last.is_init or pod.is_terminating or term.reason in ("Transferred", "Revoked"):
        return False
    if last.reason in LOST_TRACK or last.code == LeaseLost.exit_code:
        return False
    return (milliseconds(last.at) or 0) >= (milliseconds(term.acquire_time) or 0) - CLOCK_SLACK_MS


def _was_transferred(seen: Observed, revision: Sequence[Pod]) -> bool:
    """Return whether a pod of another revision has given up the last term, although it could have kept it.

    The history alone does not show that: a transfer to a pod at another node looks like a release.
    """
    before = next((one for one in seen.terms if one.term == seen.history.term - 1), None)
    if before is None or before.reason not in ("Transferred", "Released"):
        return False
    pod = next((pod for pod in seen.pods if pod.name == before.holder and pod not in revision), None)
    return pod is not None and not (pod.is_terminating or pod.is_over or _has_ended(pod, before))


def next_move(seen: Observed, silent: Collection[str]) -> Move:
    """Return whether the holder, a singleton, must step down for a trial or after one.

    Args:
        silent: The pods that the nodes have just refused as a successor.
    """
    trials, holder = judge(seen), seen.holder_pod
    if holder is None or holder.is_terminating or holder.is_batch:
        return Move()

    def is_able(pod: Pod) -> bool:
        is_running = bool(pod.running_since) and not pod.is_terminating
        return pod.workload == holder.workload and is_running and is_admitted(seen.wanted, pod)

    own = trials.leader
    is_on_trial = own is not None and own.revision.verdict == Verdict.ON_TRIAL
    pauses = [max(CHECK_S, own.standby.trial_s - _age_s(seen, own.revision))] if own and is_on_trial else []
    for one in trials.members:
        if one.revision.verdict != Verdict.UNTRIED or not is_able(one.pod):
            continue
        if own is not None and is_on_trial and one.pod.created <= holder.created:
            continue
        if one.revision.since and (rest_s := PAUSE_S - _age_s(seen, one.revision)) > 0:
            pauses.append(rest_s)
        elif one.pod.name in silent:
            pauses.append(CHECK_S)
        else:
            return Move(one.pod.name, f"is not of the untried revision {one.revision.name}")
    proven, reason = _proven_successors(seen, trials, holder)
    proven = list(filter(is_able, proven))
    if waiting := [pod for pod in proven if pod.name not in silent]:
        return Move(max(waiting, key=lambda pod: pod.is_ready).name, reason)
    return Move(pause_s=CHECK_S if proven else min(pauses, default=None))


def _proven_successors(seen: Observed, trials: Trials, holder: Pod) -> tuple[list[Pod], str]:
    """Return the pods that need no trial and should lead in the holder's place, with the reason."""
    own = trials.leader
    if own is not None and own.revision.verdict == Verdict.FAILED and own.revision in (seen.status.revisions or ()):
        unproven = {one.pod.name for one in trials.members if one.revision.verdict != Verdict.PROVEN}
        return [pod for pod in seen.pods if pod.is_singleton and pod.name not in unproven], "has failed its trial"
    if (own is not None and own.revision.verdict != Verdict.PROVEN) or not is_last_of_revision(seen, holder):
        return [], ""
    younger = (one for one in trials.members if one.pod.created > holder.created)
    return [one.pod for one in younger if one.standby.code == STANDBY_SELECTED], "is being replaced by a rollback"


def is_last_of_revision(seen: Observed, singleton: Pod) -> bool:
    """Return whether no other pod of a revision remains. A workload's pods with only the marker count as a revision."""

    def revision(pod: Pod) -> tuple[str, str]:
        return pod.workload, pod.standby.revision if pod.standby else ""

    remaining = (pod for pod in seen.pods if pod.is_singleton and not (pod.is_terminating or pod.is_over))
    return all(pod.uid == singleton.uid or revision(pod) != revision(singleton) for pod in remaining)


def _leads(seen: Observed, pod: Pod) -> bool:
    return seen.holder_pod is not None and seen.holder_pod.uid == pod.uid


def _age_s(seen: Observed, revision: RevisionStatus) -> float:
    return ((milliseconds(seen.now) or 0) - (milliseconds(revision.since) or 0)) / 1_000
