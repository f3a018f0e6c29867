"""Pure functions that plan the status update and Events for a LeaderQuorum.

- Pod-related status is updated only while a majority responds, so that losing the majority causes a single write. Pod
  failures are always reported, because they may explain why the majority was lost.
- ``access`` does not depend on the nodes' answers, because it is needed most when they fail. A replica that has not
  read the StatefulSet or the CA yet keeps the previous value.
"""

import shlex
import zlib
from collections.abc import Iterator, Sequence

import msgspec
from msgspec.structs import replace

from leaderlease.controller.actions import Action, PatchStatus, Post
from leaderlease.controller.connections.quorum_view import QuorumView
from leaderlease.controller.kube.conditions import (
    FALSE,
    TRUE,
    UNKNOWN,
    Condition,
    ConditionType,
    Reason,
    StoredCondition,
    is_same_status,
    merge,
)
from leaderlease.controller.kube.events import event
from leaderlease.controller.kube.quorum_status import QuorumStatus, quorum_status
from leaderlease.controller.kube.resource import LEADER_QUORUM, Json
from leaderlease.controller.kube.specs import QuorumSpec
from leaderlease.controller.quorums.member_status import member_entries, member_events
from leaderlease.controller.quorums.nodes import NodeSet, Restart, crowded, failures_tolerated, why_not_ready
from leaderlease.controller.quorums.old_nodes import describe, too_old, why_held_back
from leaderlease.controller.quorums.recovery import (
    ANNOTATION_GIVE_UP,
    ANNOTATION_LOCKS_ENDED,
    Plan,
    annotate_command,
    disks_lost,
)
from leaderlease.conventions.eras import cluster_of
from leaderlease.wire.tolerance import outlook, warnings_of

SILENT = "no node answers"
_RECOVERY_PROGRESS: dict[str, str] = {
    Reason.DISKS_LOST: "disks lost: see kubectl describe",
    Reason.NEW_ERA: "beginning a new era",
}


def plan_quorum(
    body: Json,
    spec: QuorumSpec,
    view: QuorumView,
    now: str,
    nodes: NodeSet | None = None,
    restart: Restart = Restart(),  # noqa: B008  frozen
    progress: str = "",
    problems: Sequence[Condition] = (),
    recovery: Plan | None = None,
) -> list[Action]:
    """Return the status patch and Events for a LeaderQuorum, or an empty list if its status is up to date.

    Args:
        body: The LeaderQuorum.
        spec: The LeaderQuorum's parsed spec.
        view: The observed quorum state.
        now: The current timestamp, with millisecond precision.
        nodes: The quorum's StatefulSet and pods, if known.
        restart: The next step of the rolling update.
        progress: A description of the current resize step.
        problems: Conditions that are listed only while they are true. A warning Event is posted when one first appears.
        recovery: The latest recovery plan, if known.
    """
    old = quorum_status(body)
    name = body["metadata"]["name"]
    available = _available(view, old, name, recovery)
    progress = _RECOVERY_PROGRESS.get(available.reason) or _describe_replacements(view) or progress
    fields = _member_fields(spec, view, nodes, old, now)
    tolerated, of_pods = _pods(nodes, restart, view, replace(old, members=fields.members))
    problems = [*_failing(nodes, old), *_impaired(view), *_locks_waiting(view, old, name, recovery), *problems]
    conditions = [available, _settled_condition(spec, view, nodes, progress), *of_pods, *_refused(old, recovery)]
    generation = body["metadata"].get("generation", 1)
    status = replace(
        fields,
        observed_generation=generation,
        failures_tolerated=tolerated,
        progress=progress,
        access=(nodes.access if nodes is not None else None) or old.access,
        conditions=merge(old, [*conditions, *problems], generation, now),
    )
    written = msgspec.to_builtins(status)
    if is_same_status(written, body.get("status"), ignored="ballotHighest"):  # it rises with every election
        return []
    return [
        *_change_events(body, old, status, now),
        *_problem_events(body, old, problems, now),
        PatchStatus(kind=LEADER_QUORUM, namespace="", name=name, uid=body["metadata"]["uid"], status=written),
    ]


def _change_events(body: Json, old: QuorumStatus, status: QuorumStatus, now: str) -> Iterator[Post]:
    """Yield an Event for each change from the stored status to ``status`` that an administrator should know of."""

    def post(reason: str, condition: StoredCondition, *, key: str, kind: str = "Warning") -> Post:
        return Post(event(body, reason=reason, action="Watch", note=condition.message, key=key, now=now, kind=kind))

    before, after = old.condition(ConditionType.AVAILABLE), status.condition(ConditionType.AVAILABLE)
    if before.status == TRUE and after.status != TRUE:
        yield post("QuorumLost", after, key=f"{_transition_key(before)}.lost")
    elif before.reason not in ("", Reason.STARTING) and before.status != TRUE and after.status == TRUE:
        yield post("QuorumRestored", after, key=f"{_transition_key(before)}.restored", kind="Normal")
    before, after = old.condition(_unknown_member_type(old)), status.condition(ConditionType.UNKNOWN_MEMBER)
    if before.status != TRUE and after.status == TRUE:
        yield post("MemberLost", after, key=f"{_transition_key(before)}.member")
    yield from map(Post, member_events(body, old, status, now))
    before, after = old.condition(ConditionType.SPREAD), status.condition(ConditionType.SPREAD)
    if before.status != FALSE and after.status == FALSE:
        yield post("SharedHost", after, key=f"{_transition_key(before)}.host")


def _transition_key(before: StoredCondition) -> str:
    """Return the digits of a stored condition's last transition. They name the Event, so a second try has that name."""
    return "".join(c for c in before.last_transition_time if c.isdigit()) or "first"


def _problem_events(body: Json, old: QuorumStatus, problems: Sequence[Condition], now: str) -> Iterator[Post]:
    for problem in problems:
        if old.condition(problem.type).reason != problem.reason:
            # The name of the Event contains the version of the status, so a second try has the same name.
            key = f"{body['metadata']['resourceVersion']}.{zlib.crc32(problem.type.encode()):08x}"
            yield Post(
                event(
                    body,
                    reason=str(problem.type),
                    action="Watch",
                    note=problem.message,
                    key=key,
                    now=now,
                    kind="Warning",
                )
            )


def _failing(nodes: NodeSet | None, old: QuorumStatus) -> list[Condition]:
    """Return the NodeFailing condition if any pod cannot run. Lost disks are reported by a separate condition."""
    if nodes is None:
        return _kept(old, ConditionType.NODE_FAILING)
    pods = [pod for pod in nodes.pods if pod.trouble and not pod.is_terminating]
    if names := ", ".join(pod.name for pod in pods if pod.is_unwritable):
        command = f"kubectl -n {nodes.namespace} patch statefulset {nodes.name} --patch-file manifests/fix-owner.yaml"
        if nodes.release:
            command = (
                f"helm upgrade {shlex.quote(nodes.release)} charts/leaderlease -n {nodes.namespace} --reuse-values "
                "--set node.persistence.fixOwner=true"
            )
        message = f"{names}: Permission denied on the volume, which probably ignores fsGroup. To fix it: {command}"
        return [Condition(ConditionType.NODE_FAILING, TRUE, Reason.VOLUME_NOT_WRITABLE, message)]
    return (
        [Condition(ConditionType.NODE_FAILING, TRUE, Reason.CANNOT_RUN, "; ".join(map(why_not_ready, pods)))]
        if pods
        else []
    )


def _impaired(view: QuorumView) -> list[Condition]:
    """Return the Impaired condition if a disk is stalled or a link is broken. The pods of such nodes stay ready."""
    found = view.tolerance
    causes = warnings_of(found)
    if not view.is_available or not causes:
        return []
    return [
        Condition(
            ConditionType.IMPAIRED,
            TRUE,
            Reason.DISK_STALLED if found.stalled else Reason.LINK_BROKEN,
            "; ".join(causes),
        )
    ]


def _refused(old: QuorumStatus, recovery: Plan | None) -> list[Condition]:
    """Return the GiveUpRefused condition if a disaster recovery request (the ``give-up`` annotation) was rejected.

    The corresponding Event is posted separately, when the annotation is evaluated.
    """
    if recovery is None:
        return _kept(old, ConditionType.GIVE_UP_REFUSED)
    return (
        [Condition(ConditionType.GIVE_UP_REFUSED, TRUE, Reason.REFUSED, recovery.refusal)] if recovery.refusal else []
    )


def _locks_waiting(view: QuorumView, old: QuorumStatus, name: str, recovery: Plan | None) -> list[Condition]:
    """Return the LocksWaiting condition if the quorum cannot yet grant permanent locks after a recovery (F8)."""
    if not view.is_available:
        return _kept(old, ConditionType.LOCKS_WAITING)
    if not view.locks_wait or (recovery is not None and recovery.confirms == view.era):
        return []
    message = (
        f"era {view.era} grants no permanent lock, because holders from before it may still work. Other leases do not "
        f"wait. When these holders have stopped: {annotate_command(name, ANNOTATION_LOCKS_ENDED, view.era)}"
    )
    return [Condition(ConditionType.LOCKS_WAITING, TRUE, Reason.NOT_CONFIRMED, message)]


def _pods(
    nodes: NodeSet | None, restart: Restart, view: QuorumView, old: QuorumStatus
) -> tuple[int | None, list[Condition]]:
    """Return ``failuresTolerated`` and the conditions that are derived from the quorum's pods.

    Without a majority, the Spread and NodesUpdated conditions keep their previous values, unless the cause is the
    release of the nodes.
    """
    unknown = _unknown_member(view, nodes)
    if nodes is None and (before := old.kept(_unknown_member_type(old))) and before.reason == Reason.DISK_LOST:
        unknown = replace(before, type=ConditionType.UNKNOWN_MEMBER)
    if nodes is None or not view.is_available:
        tolerated = old.failures_tolerated if view.is_available or old.failures_tolerated is None else 0
        updated = _kept(old, ConditionType.NODES_UPDATED)
        if updated and (why := why_held_back(old, view)):
            updated = [Condition(ConditionType.NODES_UPDATED, FALSE, Reason.WAITING, why)]
        return tolerated, [unknown, *_kept(old, ConditionType.SPREAD), *updated]
    conditions = [unknown, _spread(nodes)]
    if nodes.update_from is not None:
        was_updating = old.condition(ConditionType.NODES_UPDATED).status == FALSE
        if restart.why and (versions := too_old(old)):
            restart = replace(restart, why=f"{restart.why}; {describe(versions)}")
        conditions.append(_updated(nodes, restart, was_updating=was_updating))
    return failures_tolerated(nodes, view), conditions


def _unknown_member_type(old: QuorumStatus) -> ConditionType:
    """Return the name under which a stored status has the condition UnknownMember."""
    is_former = not old.condition(ConditionType.UNKNOWN_MEMBER)
    return ConditionType.ACCEPTOR_AMNESIA if is_former else ConditionType.UNKNOWN_MEMBER


def _kept(old: QuorumStatus, *kinds: ConditionType) -> list[Condition]:
    return [found for kind in kinds if (found := old.kept(kind)) is not None]


def _spread(nodes: NodeSet) -> Condition:
    host, names = crowded(nodes)
    if not names:
        return Condition(ConditionType.SPREAD, TRUE, Reason.HOST_EACH, "each node runs on a different host")
    advice = f"as soon as another host has room, delete pod {names[-1]}"
    if nodes.is_rebalanced:
        advice = nodes.rebalance_note or "the operator looks for a free host when all nodes are healthy and updated"
    message = f"{', '.join(names)} are on host {host} and fail with it: {advice}"
    return Condition(
        ConditionType.SPREAD, FALSE, Reason.SHARED_HOST, f"{message} (see `leaderlease help LeaderLeaseSharedHost`)"
    )


def _updated(nodes: NodeSet, restart: Restart, *, was_updating: bool = False) -> Condition:
    """Return the NodesUpdated condition. A rolling update is complete only once the last replaced pod is ready."""
    if nodes.old:
        names = ", ".join(pod.name for pod in nodes.old)
        message = f"{names} must restart, but {restart.why}" if restart.why else f"{names} must restart, one at a time"
        return Condition(
            ConditionType.NODES_UPDATED, FALSE, Reason.WAITING if restart.is_stuck else Reason.UPDATING, message
        )
    unready = [pod for pod in nodes.pods if pod.revision == nodes.revision and not pod.ready_s and not pod.is_disk_lost]
    if was_updating and (unready or len(nodes.pods) < nodes.replicas):
        why = why_not_ready(unready[-1]) if unready else "a pod is being replaced"
        return Condition(ConditionType.NODES_UPDATED, FALSE, Reason.UPDATING, why)
    return Condition(ConditionType.NODES_UPDATED, TRUE, Reason.AS_WANTED, "every node runs the current template")


def _member_fields(
    spec: QuorumSpec, view: QuorumView, nodes: NodeSet | None, old: QuorumStatus, now: str
) -> QuorumStatus:
    """Return the membership status fields. If no node responds, list the previous members with unknown health."""
    if view.is_known:
        return QuorumStatus(
            cluster_uid=view.cluster,
            epoch=view.epoch,
            healthy=view.healthy,
            total=view.total,
            node_failures_tolerated=view.can_lose,
            summary=view.summary,
            ballot_highest=view.ballot_highest,
            members=member_entries(view, spec.replicas, nodes, old, now),
        )
    return QuorumStatus(
        cluster_uid=old.cluster_uid,
        epoch=old.epoch,
        healthy=0,
        total=old.total,
        node_failures_tolerated=0,
        summary=f"0/{spec.replicas if old.total is None else old.total}",
        ballot_highest=old.ballot_highest,
        members=[replace(member, health="Unknown") for member in old.members or ()],
    )


def _available(view: QuorumView, old: QuorumStatus, name: str, recovery: Plan | None) -> Condition:
    if not view.is_available and recovery is not None and recovery.reason:
        return Condition(ConditionType.AVAILABLE, FALSE, recovery.reason, recovery.message)
    if view.is_lost or (not view.is_available and 2 * len(_replaced(view)) >= view.total > 0):
        command = annotate_command(name, ANNOTATION_GIVE_UP, old.cluster_uid or view.cluster)
        return Condition(
            ConditionType.AVAILABLE,
            FALSE,
            Reason.DISKS_LOST,
            disks_lost(command if recovery is None else recovery.command),
        )
    before = old.condition(ConditionType.AVAILABLE)
    is_new = before.reason in ("", Reason.STARTING)
    if view.awaits_era and not is_new:
        return Condition(
            ConditionType.AVAILABLE, FALSE, Reason.NEW_ERA, "the nodes wait to begin an era; their logs say for what"
        )
    if not view.is_known:
        reason = Reason.STARTING if is_new else Reason.UNREACHABLE
        # Keep the first message. The error varies between attempts, and is in the log.
        is_told = before.reason == reason and before.message.startswith(SILENT)
        return Condition(
            ConditionType.AVAILABLE, FALSE, reason, before.message if is_told else f"{SILENT}: {view.error}"
        )
    down = f". No node reaches {', '.join(view.tolerance.down)}" if view.tolerance.down else ""
    if not view.is_available:
        message = f"{view.healthy} of {view.total} nodes answer: no lease is granted or renewed until more do{down}"
        return Condition(ConditionType.AVAILABLE, FALSE, Reason.STARTING if is_new else Reason.NO_MAJORITY, message)
    message = f"{view.healthy} of {view.total} nodes work together; {outlook(view.healthy, view.total)}{down}"
    return Condition(ConditionType.AVAILABLE, TRUE, Reason.MAJORITY_ANSWERS, message)


def _replaced(view: QuorumView) -> list[str]:
    """Return the failed members for which a replacement node is waiting to join."""
    learners = {one.name for one in view.learners if view.is_known}
    return [one.name for one in view.members if one.name in learners and one.health != "Healthy"]


def _describe_replacements(view: QuorumView) -> str:
    """Return a progress message that lists the members being replaced.

    Return an empty string if no member is being replaced or the quorum has no majority.
    """
    lost = _replaced(view)
    return f"replacing {', '.join(lost)}" if lost and view.is_available else ""


def _settled_condition(spec: QuorumSpec, view: QuorumView, nodes: NodeSet | None, progress: str) -> Condition:
    if not view.is_known:
        return Condition(ConditionType.MEMBERSHIP_SETTLED, UNKNOWN, Reason.UNREACHABLE, SILENT)
    if spec.cluster_uid and view.cluster != cluster_of(spec.cluster_uid, view.era):
        message = f"the nodes belong to cluster {view.cluster}, but clusterUID is {spec.cluster_uid}: check endpoints"
        return Condition(ConditionType.MEMBERSHIP_SETTLED, FALSE, Reason.WRONG_CLUSTER, message)
    if view.total != spec.replicas:
        message = f"{view.total} members, but spec.replicas is {spec.replicas}"
        return Condition(
            ConditionType.MEMBERSHIP_SETTLED, FALSE, Reason.RESIZING, f"{message}: {progress}" if progress else message
        )
    if _describe_replacements(view):
        return Condition(ConditionType.MEMBERSHIP_SETTLED, FALSE, Reason.REPLACING, progress)
    if nodes is not None and view.total != nodes.replicas:
        advice = "the operator corrects that" if nodes.is_resizable else f"scale it to {view.total} again"
        message = f"StatefulSet {nodes.name} has {nodes.replicas} replicas for {view.total} members: {advice}"
        return Condition(ConditionType.MEMBERSHIP_SETTLED, FALSE, Reason.SCALED, message)
    return Condition(
        ConditionType.MEMBERSHIP_SETTLED, TRUE, Reason.AS_WANTED, f"{view.total} members under epoch {view.epoch}"
    )


def _unknown_member(view: QuorumView, nodes: NodeSet | None) -> Condition:
    lost = [pod.name for pod in nodes.pods if pod.is_disk_lost] if nodes is not None else []
    if lost:
        advice = "Delete its claim and its pod: with an empty disk it becomes a member again"
        if not view.is_available:
            advice = (
                "No majority answers, so delete no claim yet: the volume or the settings may only be the wrong ones"
            )
        message = (
            f"{', '.join(lost)}: the disk does not belong to a member, so the node can never vote. {advice} (see "
            "`leaderlease help disks`)"
        )
        return Condition(ConditionType.UNKNOWN_MEMBER, TRUE, Reason.DISK_LOST, message)
    if view.strangers:
        who = ", ".join(f"{endpoint} ({uid or 'a blank disk'})" for endpoint, uid in view.strangers)
        message = f"{who}: its disk does not belong to a member, so it does not vote (see `leaderlease help disks`)"
        return Condition(ConditionType.UNKNOWN_MEMBER, TRUE, Reason.FOREIGN_DISK, message)
    if not view.is_known:
        return Condition(ConditionType.UNKNOWN_MEMBER, UNKNOWN, Reason.UNREACHABLE, SILENT)
    return Condition(ConditionType.UNKNOWN_MEMBER, FALSE, Reason.NONE_SEEN, "every node that answers is a member")
