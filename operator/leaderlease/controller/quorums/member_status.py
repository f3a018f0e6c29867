"""Pure functions that build a LeaderQuorum's ``status.members`` and the Events for membership changes."""

from collections.abc import Iterator

from leaderlease.controller.connections.quorum_view import QuorumView
from leaderlease.controller.kube.events import event
from leaderlease.controller.kube.resource import Json
from leaderlease.controller.quorums.nodes import NodeSet
from leaderlease.controller.quorums.resize import pods_needed


def member_entries(view: QuorumView, wanted: int, nodes: NodeSet | None, old: Json, now: str) -> list[Json]:
    """Build ``status.members``, with one entry per node name.

    If a member has lost its disk, the entry shows the old member's UID and health until a learner has replaced it.
    """
    entries: dict[str, Json] = {}
    # The schema has no value for these, and an upgrade may leave the CRD as it is.
    impaired = set(view.tolerance.stalled).union(*view.tolerance.broken_links)
    for member in view.members:
        is_leaving = nodes is not None and nodes.is_resizable and pods_needed(nodes.name, [member.name]) > wanted
        entries[member.name] = {
            "name": member.name,
            "uid": member.uid,
            "health": "Unknown" if member.name in impaired else member.health,
            "role": "Leaving" if is_leaving else "Member",
            **({"version": member.version} if member.version else {}),
            **({"incarnation": member.incarnation} if member.incarnation else {}),
        }
    for learner in view.learners:
        entry = entries.setdefault(learner.name, {"name": learner.name, "uid": learner.uid, "health": "Healthy"})
        if entry["uid"] == learner.uid or entry["health"] != "Healthy":
            entry.update(role="Learner", progressPercent=learner.percent)
    since = {(one["uid"], one.get("role")): one.get("roleTime") for one in old.get("members") or ()}
    return [{**one, "roleTime": since.get((one["uid"], one["role"])) or now} for _, one in sorted(entries.items())]


def member_events(body: Json, status: Json, now: str) -> Iterator[Json]:
    """Yield an Event for each membership change between a LeaderQuorum's current and next status."""
    old = body.get("status") or {}
    if old.get("clusterUID") != status.get("clusterUID"):
        return  # the members of a new era are not replacements
    known = {one["name"]: one for one in old.get("members") or ()}
    for member in status["members"]:
        name = member["name"]
        uid = member["uid"]
        before = known.get(name, member)
        had_vote = before.get("role") != "Learner" or before["health"] != "Healthy"
        is_replaced = had_vote and before["uid"] != uid
        if (_is_lost(member) or is_replaced) and not _is_lost(before):
            note = f"{name} lost its disk, and started with an empty one"
            yield event(
                body,
                reason="MemberLost",
                action="Watch",
                note=note,
                key=f"{before['uid']}.lost",
                now=now,
                kind="Warning",
            )
        if is_replaced:
            note = f"{name} lost its disk, and is a member again with a new one"
            yield event(body, reason="MemberReplaced", action="Watch", note=note, key=f"{uid}.replaced", now=now)
    if "total" in old and old["total"] != status["total"]:
        note = f"the number of members changed from {old['total']} to {status['total']} in epoch {status['epoch']}"
        yield event(
            body,
            reason="QuorumResized",
            action="Resize",
            note=note,
            key=f"{status['clusterUID'][:8]}.{status['epoch']}.resized",
            now=now,
        )


def _is_lost(member: Json) -> bool:
    return member.get("role") == "Learner" and member["health"] == "Unreachable"
