"""Finds the reason why no node could read a lease from a majority."""

from leaderlease.diagnosis import causes, commands
from leaderlease.diagnosis.causes import Cause
from leaderlease.diagnosis.facts import Facts
from leaderlease.wire.causes import cause_of_standing
from leaderlease.wire.standing import VOTING


def quorum_cause(facts: Facts) -> Cause:
    """Return why the nodes in ``facts`` did not answer with the state of the lease."""
    status = commands.own(facts, "status")
    statuses = [node.status for node in facts.nodes if node.status is not None]
    standings = [node.standing for node in facts.nodes if node.standing is not None]
    failures = "; ".join(f"{node.endpoint}: {node.failure}" for node in facts.nodes)
    # A node that votes but gave no status has just started, or is too slow. That says nothing about the majority.
    if not statuses and all(one.state == VOTING for one in standings):
        advice = "Check the addresses, the TLS settings and that the nodes are running"
        return Cause(causes.UNREACHABLE, f"the leader is unknown, because no node answers: {failures}", advice, status)
    clusters = sorted({one.cluster for one in statuses if one.is_quorum_available})
    if len(clusters) > 1:
        message = f"the leader is unknown, because the endpoints belong to several clusters: {', '.join(clusters)}"
        return Cause(causes.UNKNOWN, message, "Name the nodes of one cluster. To see which those are", status)
    if clusters:
        message = f"the leader is unknown, because no node could read the lease: {failures}"
        return Cause(causes.UNKNOWN, message, "Check the nodes", status)
    named = [(node.standing.name or node.endpoint, node.standing) for node in facts.nodes if node.standing is not None]
    for name, standing in named:
        if cause_of_standing(standing) == causes.WAITING_FOR_ERA:
            message = f"no lease is granted until the nodes have begun an era. {name}: {standing.reason}"
            return Cause(causes.WAITING_FOR_ERA, message, "See what each node waits for", status)
    if lost := next((one.reason for one in standings if cause_of_standing(one) == causes.DISKS_LOST), ""):
        return Cause(causes.DISKS_LOST, lost, "Read `leaderlease help disks`, and check each node", status)
    if statuses:
        best = max(statuses, key=lambda one: one.members_healthy)
        count = f"nodes that work together: {best.members_healthy} of {best.members_total}"
    else:
        name, standing = named[0]
        count = f"no node serves clients. {name}: {standing.reason}"
    message = f"no lease is granted or renewed without a majority, and only permanent locks stay held; {count}"
    return Cause(causes.NO_MAJORITY, message, "Find the missing nodes, and start them", status)
