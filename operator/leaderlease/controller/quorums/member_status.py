"""Pure functions that build a LeaderQuorum's ``status.members`` and the Events for membership changes."""

from collections.abc import Iterator

from msgspec.structs import replace

from leaderlease.controller.connections.quorum_view import QuorumView
from leaderlease.controller.kube.events import event
from leaderlease.controller.kube.quorum_status import MemberStatus, QuorumStatus
from leaderlease.controller.kube.resource import Json
from leaderlease.controller.quorums.nodes import NodeSet
from leaderlease.controller.quorums.old_nodes import version_of
from leaderlease.controller.quorums.resize import pods_needed


def member_entries(
    view: QuorumView, wanted: int, nodes: NodeSet | None, old: QuorumStatus, now: str
) -> list[MemberStatus]:
    """Build ``status.members``, with one entry per node name.

    If a member has lost its disk, the entry shows the old member's UID and health until a learner has replaced it.
    """
    entries: dict[str, MemberStatus] = {}
    # The schema has no value for these, and an upgrade may leave the CRD as it is.
    impaired = set(view.tolerance.stalled).union(*view.tolerance.broken_links)
    for member in view.members:
        is_leaving = nodes is not None and nodes.is_resizable and pods_needed(nodes.name, [member.name]) > wanted
        entries[member.name] = MemberStatus(
            name=member.name,
            uid=member.uid,
            health="Unknown" if member.name in impaired else member.health,
            role="Leaving" if is_leaving else "Member",
            version=version_of(member, view, old),
            incarnation=member.incarnation or None,
        )
    for learner in view.learners:
        entry = entries.get(learner.name) or MemberStatus(learner.name, uid=learner.uid, health="Healthy")
        if entry.uid == learner.uid or entry.health != "Healthy":
            entries[learner.name] = replace(entry, role="Learner", progress_percent=learner.percent)
    since = {(one.uid, one.role): one.role_time for one in old.members or ()}
    return [replace(one, role_time=since.get((one.uid, one.role)) or now) for _, one in sorted(entries.items())]


def member_events(body: Json, old: QuorumStatus, status: QuorumStatus, now: str) -> Iterator[Json]:
    """Yield an Event for each membership change between a LeaderQuorum's current and next status."""
    if status.cluster_uid is None or old.cluster_uid != status.cluster_uid:
        return  # the members of a new era are not replacements
    known = {one.name: one for one in old.members or () if one.uid}
    for member in status.members or ():
        name = member.name
        uid = member.uid
        before = known.get(name, member)
        had_vote = before.role != "Learner" or before.health != "Healthy"
        is_replaced = had_vote and before.uid != uid
        if (_is_lost(member) or is_replaced) and not _is_lost(before):
            note = f"{name} lost its disk, and started with an empty one"
            yield event(
                body,
                reason="MemberLost",
                action="Watch",
                note=note,
                key=f"{before.uid}.lost",
                now=now,
                kind="Warning",
            )
        if is_replaced:
            note = f"{name} lost its disk, and is a member again with a new one"
            yield event(body, reason="MemberReplaced", action="Watch", note=note, key=f"{uid}.replaced", now=now)
    if old.total is not None and old.total != status.total:
        note = f"the number of members changed from {old.total} to {status.total} in epoch {status.epoch}"
        yield event(
            body,
            reason="QuorumResized",
            action="Resize",
            note=note,
            key=f"{status.cluster_uid[:8]}.{status.epoch}.resized",
            now=now,
        )


def _is_lost(member: MemberStatus) -> bool:
    return member.role == "Learner" and member.health == "Unreachable"
