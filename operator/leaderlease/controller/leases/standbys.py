"""Decides which standbys of a singleton are ready, and says why the others are not. Performs no I/O.

A standby gets ``ready`` if its revision is proven (see ``trials``), with two exceptions:

- A Service without the role would send it requests. It keeps a ``ready`` that it has, because a Service that somebody
  adds later must not make a workload unavailable, or block a drain.
- The holder belongs to another workload. Its program then works nowhere, so its rollout must not succeed.

The leader has the annotation too, for the moment at which it steps down.
"""

import hashlib
from collections.abc import Iterator
from typing import Final

import msgspec

from leaderlease.controller.actions import Annotate, Post
from leaderlease.controller.kube.conditions import TRUE, Condition, ConditionType, Reason
from leaderlease.controller.kube.events import event
from leaderlease.controller.kube.lease_status import RevisionStatus
from leaderlease.controller.kube.resource import ANNOTATION_ACCEPT, ANNOTATION_STANDBY, LABEL_ROLE, LABEL_SINGLETON
from leaderlease.controller.leases.facts import NEXT
from leaderlease.controller.leases.observed import Observed
from leaderlease.controller.leases.trials import Failure, Member, Trials, Verdict, is_last_of_revision, judge
from leaderlease.conventions.singleton import STANDBY_READY

PRECEDENCE: Final = (
    Reason.OTHER_WORKLOAD,
    Reason.REVISION_FAILED,
    Reason.REVISION_ON_TRIAL,
    Reason.SERVICE_SELECTS_STANDBY,
)
"""If several reasons apply, the condition has the first."""
KEY_CHARS: Final = 8
"""Hex digits of the digest that makes the name of an Event unique."""


class _Obstacle(msgspec.Struct, frozen=True):
    reason: Reason
    message: str
    advice: str


def plan_annotations(seen: Observed) -> Iterator[Annotate]:
    """Yield the changes of the pods' annotation ``standby``."""
    holder = seen.holder_pod
    for one in judge(seen).members:
        obstacle = _obstacle(seen, one)
        is_passing = holder is not None and holder.is_batch
        is_harmless = obstacle is None or obstacle.reason == Reason.SERVICE_SELECTS_STANDBY or is_passing
        if one.standby.code == STANDBY_READY and is_harmless:
            continue
        if one.standby.code == Reason.OTHER_WORKLOAD and holder is None:
            continue  # It must still rank last in the election.
        text = STANDBY_READY if obstacle is None else f"{obstacle.reason}: {obstacle.message}"
        if text != one.standby.verdict:
            yield Annotate(one.pod, ANNOTATION_STANDBY, text)


def _obstacle(seen: Observed, member: Member) -> _Obstacle | None:
    """Return why a pod must not be ready as a standby."""
    pod, revision, holder = member.pod, member.revision, seen.holder_pod
    kubectl, limit = f"kubectl -n {pod.namespace}", f"{member.standby.trial_s} s"
    # The pods of a workload that is being deleted make room for those of its replacement.
    if holder is not None and not holder.is_terminating and (holder.workload != pod.workload or holder.is_batch):
        return _Obstacle(
            Reason.OTHER_WORKLOAD,
            f"{holder.workload or holder.name} holds the lease, so {pod.workload or pod.name} does not work",
            f"Give each workload a LeaderLease of its own, and change the label {LABEL_SINGLETON} of one of them",
        )
    if revision.verdict == Verdict.FAILED:
        has_exited = revision.reason == Failure.EXITED
        what = "exited before it was ready" if has_exited else f"was not ready after {limit}"
        then = ", then delete its failed pod" if pod.workload.startswith("statefulset/") else ""
        # Only a transfer from another revision repeats the trial.
        is_leading = holder is not None and holder.standby is not None and holder.standby.revision == revision.name
        repeat = f". To repeat the trial, run `kubectl leaderlease transfer {seen.name} --to {pod.name}`"
        return _Obstacle(
            Reason.REVISION_FAILED,
            f"revision {revision.name} has failed its trial: as the leader, the program in {revision.pod} {what}",
            f"Read `{kubectl} logs {revision.pod}{' --previous' if has_exited else ''}`. Roll back, or correct the "
            f"pod template{'' if has_exited else ' (a slow program needs a startupProbe)'}{then}"
            f"{'' if is_leading else repeat}",
        )
    if revision.verdict == Verdict.ON_TRIAL:
        return _Obstacle(
            Reason.REVISION_ON_TRIAL,
            f"revision {revision.name} is on trial: {revision.pod} leads, and nobody serves until it is ready, or "
            f"{limit} have passed",
            f"Wait, or read `{kubectl} logs {revision.pod}`",
        )
    if revision.verdict != Verdict.PROVEN:
        return _Obstacle(
            Reason.REVISION_ON_TRIAL,
            f"revision {revision.name} waits for its trial as the leader",
            f"If this lasts, check that the lease is Active and admits the pod, and read `{kubectl} logs {pod.name}`",
        )
    for service in seen.services.get(pod.uid, ()):
        if service not in member.standby.accepted_services:
            return _Obstacle(
                Reason.SERVICE_SELECTS_STANDBY,
                f"Service {service} also selects standbys, which serve no requests",
                f"In its manifest, add {LABEL_ROLE}: leader to its selector. If it is meant to select them, add "
                f"service/{service} to the pod annotation {ANNOTATION_ACCEPT}",
            )
    return None


def standby_condition(seen: Observed, trials: Trials) -> Condition | None:
    """Return the condition ``SingletonNotReady``, or None if nothing keeps a started pod from being a good standby."""
    if not seen.is_quorum_available:
        return seen.status.kept(ConditionType.SINGLETON_NOT_READY)
    leaders = trials.leader.revision if trials.leader is not None else None
    holder = seen.holder_pod

    def is_worth_reporting(member: Member, reason: Reason) -> bool:
        if reason == Reason.SERVICE_SELECTS_STANDBY:
            # A single replica is fine, also while a rollout or an eviction replaces it.
            if holder is not None and holder.is_singleton and holder.standby is None:
                return not is_last_of_revision(seen, holder)  # It has only the marker, and will not step down.
            is_second = member.revision == leaders or member.standby.code == STANDBY_READY
            return is_second and leaders is not None and member is not trials.leader
        has_started = member.pod.running_since or member.pod.last_exit
        return member.revision.verdict != Verdict.UNTRIED or bool(has_started)

    obstacles = ((one, _obstacle(seen, one)) for one in trials.members)
    found = [obstacle for one, obstacle in obstacles if obstacle and is_worth_reporting(one, obstacle.reason)]
    if not found:
        return None
    first = min(found, key=lambda one: PRECEDENCE.index(one.reason))
    return Condition(ConditionType.SINGLETON_NOT_READY, TRUE, first.reason, f"{first.message}{NEXT}{first.advice}")


def standby_events(seen: Observed, trials: Trials) -> Iterator[Post]:
    """Yield an Event for each new verdict, and for a new mistake in a Service or a label."""

    def post(reason: str, note: str, identity: object, kind: str) -> Post:
        key = f"{hashlib.sha256(repr(identity).encode()).hexdigest()[:KEY_CHARS]}.{reason.lower()}"
        return Post(event(seen.body, reason=reason, action="Try", note=note, key=key, now=seen.now, kind=kind))

    stored = {(one.workload, one.name): one.verdict for one in seen.status.revisions or ()}
    changed: dict[RevisionStatus, Member] = {
        one.revision: one
        for one in reversed(trials.members)
        if stored.get((one.revision.workload, one.revision.name)) != one.revision.verdict
    }
    for revision, member in changed.items():
        identity = (revision.workload, revision.name, revision.term)
        if revision.verdict == Verdict.PROVEN:
            yield post("RevisionProven", f"revision {revision.name} has passed its trial", identity, "Normal")
        elif revision.verdict != Verdict.UNTRIED and (found := _obstacle(seen, member)) is not None:
            kind = "Normal" if found.reason == Reason.REVISION_ON_TRIAL else "Warning"
            yield post(found.reason, f"{found.message}{NEXT}{found.advice}", identity, kind)
    new, old = standby_condition(seen, trials), seen.status.condition(ConditionType.SINGLETON_NOT_READY)
    mistakes = (Reason.OTHER_WORKLOAD, Reason.SERVICE_SELECTS_STANDBY)
    if new is not None and new.reason in mistakes and new.message != old.message:
        yield post(new.reason, new.message, (new.message, seen.history.term), "Warning")
