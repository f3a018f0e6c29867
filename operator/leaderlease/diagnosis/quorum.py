"""Finds the reason why no node could read a lease from a majority."""

from leaderlease.diagnosis import causes, commands
from leaderlease.diagnosis.causes import Cause
from leaderlease.diagnosis.facts import Facts
from leaderlease.wire.reasons import DISKS_LOST
from leaderlease.wire.standing import NO_ERA, WAITING, Standing


def quorum_cause(facts: Facts) -> Cause:
    """Return why the nodes in ``facts`` did not answer with the state of the lease."""
    status = commands.own(facts, "status")
    statuses = [node.status for node in facts.nodes if node.status is not None]
    standings = [node.standing for node in facts.nodes if node.standing is not None]
    failures = "; ".join(f"{node.endpoint}: {node.failure}" for node in facts.nodes)
    if not statuses and not standings:
        advice = "Check the addresses, the TLS settings and that the nodes are running"
        return Cause(causes.UNREACHABLE, f"the leader is unknown, because no node answers: {failures}", advice, status)
    if any(one.is_quorum_available for one in statuses):
        message = f"the leader is unknown, because no node could read the lease: {failures}"
        return Cause(causes.UNKNOWN, message, "Check the nodes", status)
    if (founder := _founder(standings)) is not None:
        begins = f"era {founder.era} begins" if founder.era else "the quorum has started for the first time"
        message = f"no lease is granted until {begins}. {founder.name}: {founder.reason}"
        return Cause(causes.WAITING_FOR_ERA, message, "See what each node waits for", status)
    if lost := next((one.reason for one in standings if one.reason.startswith(DISKS_LOST)), ""):
        return Cause(causes.DISKS_LOST, lost, "Read `leaderlease help disks`, and check each node", status)
    if statuses:
        best = max(statuses, key=lambda one: one.members_healthy)
        count = f"nodes that work together: {best.members_healthy} of {best.members_total}"
    else:
        count = f"no node serves clients. {standings[0].name}: {standings[0].reason}"
    message = f"no lease is granted or renewed without a majority; {count}"
    return Cause(causes.NO_MAJORITY, message, "Find the missing nodes, and start them", status)


def _founder(standings: list[Standing]) -> Standing | None:
    """Return a node that waits to begin an era which no node has seen yet."""
    latest = max((max(one.mark, one.listed) for one in standings), default=NO_ERA)
    return next((one for one in standings if one.state == WAITING and one.era > latest and not one.is_inferred), None)
