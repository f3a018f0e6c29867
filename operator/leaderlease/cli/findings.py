"""What the answers of several nodes say together: a second quorum, lost disks, and the next era (F2, F4). Pure."""

from collections.abc import Iterable, Sequence
from itertools import combinations

import msgspec

from leaderlease.cli.survey import Seen
from leaderlease.errors import ConfigError, ConnectionFailed
from leaderlease.node.lifecycle.reasons import recover_command
from leaderlease.node.lifecycle.report import lost_majority
from leaderlease.parsing.eras import cluster_of
from leaderlease.paxos.membership import ERA_BITS
from leaderlease.wire.reasons import DISKS_LOST
from leaderlease.wire.session import NodeStatus
from leaderlease.wire.standing import NO_ERA, VOTING, Standing


class _Voter(msgspec.Struct, frozen=True):
    """A node that serves clients, with the disks of its epoch and, if it says so, of the previous one."""

    endpoint: str
    status: NodeStatus
    members: frozenset[str]
    before: frozenset[str]


def second_quorum(nodes: Sequence[Seen]) -> str:
    """Return a report and the next step if these nodes do not all vote in one history; otherwise nothing."""
    voters = [_voter(node, node.status) for node in nodes if node.status is not None]
    for voter in voters:
        latest = max(map(_mark, _nodes_of_any_era(voter.status.cluster, nodes)))
        if voter.status.era < latest:
            return (
                f"{voter.status.name} at {voter.endpoint} still votes in era {voter.status.era}, which was given up "
                f"for era {latest}, so a lease can have two holders. Stop every node of era {voter.status.era} now "
                "(see `leaderlease help disks`)"
            )
    clusters = sorted({voter.status.cluster for voter in voters})
    if len(clusters) > 1:
        listed = ", ".join(clusters)
        return f"these endpoints belong to {len(clusters)} clusters ({listed}); specify the nodes of one cluster"
    for earlier, later in combinations(sorted(voters, key=lambda voter: voter.status.epoch), 2):
        if _are_rivals(earlier, later):
            first, second = (
                f"{one.status.name} at {one.endpoint} (epoch {one.status.epoch})" for one in (earlier, later)
            )
            return (
                f"two quorums have the cluster UUID {clusters[0]}, so a lease can have two holders: {first} and "
                f"{second} have different members. Stop the quorum that was founded last now "
                "(see `leaderlease help disks`)"
            )
    return ""


def _voter(node: Seen, status: NodeStatus) -> _Voter:
    configuration = node.standing.configuration if node.standing is not None else None
    before = frozenset(member.uuid for member in configuration.before) if configuration is not None else frozenset()
    return _Voter(node.endpoint, status, frozenset({status.member, *(peer[1] for peer in status.peers)}), before)


def _are_rivals(earlier: _Voter, later: _Voter) -> bool:
    if earlier.status.epoch == later.status.epoch:
        return earlier.members != later.members
    # A member that has missed changes has no majority any more, or it shares disks with the later epoch.
    return earlier.status.is_quorum_available and earlier.members.isdisjoint(later.members | later.before)


def without_majority(nodes: Sequence[Seen]) -> str:
    """Return the next step for a quorum whose voters are not a majority. Silent members may have their disks (F2)."""
    standings = [node.standing for node in nodes if node.standing is not None]
    voters = [(one, one.configuration) for one in standings if one.state == VOTING and one.configuration is not None]
    if not voters:
        return ""
    voter, configuration = max(voters, key=lambda one: one[1].epoch)
    command = recover_command(voter.origin or configuration.cluster)
    # A voter has also heard nodes that are not among the endpoints.
    reports = (one.reason for one, _ in voters if one.reason.startswith(DISKS_LOST))
    lost = lost_majority(voter.origin, configuration, standings) or next(reports, "")
    return lost or f"If a majority of the disks is lost: `{command}`"


def settings_warnings(standings: Iterable[Standing | None]) -> list[str]:
    """Return the warnings of all nodes about the members' settings, each once."""
    return sorted({warning for standing in standings if standing is not None for warning in standing.warnings})


def locks_warnings(nodes: Sequence[Seen]) -> list[str]:
    """Return a warning for each era in which permanent locks wait for a confirmation (F8)."""
    eras = {node.status.era for node in nodes if node.status is not None and node.status.locks_wait}
    return [
        f"era {era} grants no permanent lock yet. When all holders from before the recovery have stopped, run "
        f"`leaderlease quorum confirm-locks {era}`"
        for era in sorted(eras)
    ]


def next_era(cluster: str, nodes: Sequence[Seen]) -> int:
    """Return the era above every mark of this cluster's nodes.

    Args:
        cluster: The UUID of ``--cluster``, or that of the present era.

    Raises:
        ConfigError: The nodes belong to another cluster.
        ConnectionFailed: No node that knows an era answers. The text says how a person finds it.
    """
    relatives = _nodes_of_any_era(cluster, nodes)
    latest = max(map(_mark, relatives), default=NO_ERA)
    strangers = [node for node in nodes if node not in relatives and (node.status is not None or latest == NO_ERA)]
    if others := sorted({uuid for node in strangers for uuid in _uuids(node)}):
        raise ConfigError(f"--give-up: {cluster} is not the cluster of these nodes, which is {', '.join(others)}")
    if latest == NO_ERA:
        why = "; ".join(f"{node.endpoint}: {'it reports no era' if node.standing else node.failure}" for node in nodes)
        raise ConnectionFailed(
            f"could not reach any node that knows the era of cluster {cluster} ({why}). Start a node that has its "
            "disk, and repeat this command. Or find the last era yourself: it is the highest mark that `leaderlease "
            "node inspect DIR` shows on any disk, or the highest term that any resource has seen, divided by "
            f"{1 << ERA_BITS} and rounded down. Then start all nodes with --bootstrap and a higher --era. Too high an "
            "era is safe; too low an era repeats terms (see `leaderlease help disks`)"
        )
    return latest + 1


def _mark(node: Seen) -> int:
    """Return the highest era that a node knows as founded. The era that it asks for proves nothing."""
    marks = (node.standing.mark, node.standing.listed) if node.standing is not None else ()
    return max((*marks, node.status.era if node.status is not None else NO_ERA))


def _uuids(node: Seen) -> set[str]:
    """Return the UUIDs under which a node knows its cluster: that of ``--cluster``, and those of eras."""
    found = {node.status.cluster} if node.status is not None else set()
    if (standing := node.standing) is not None:
        if standing.origin:
            found |= {standing.origin, cluster_of(standing.origin, max(_mark(node), 0))}
        if standing.configuration is not None:
            found.add(standing.configuration.cluster)
    return {uuid.lower() for uuid in found}


def _nodes_of_any_era(cluster: str, nodes: Sequence[Seen]) -> list[Seen]:
    """Return the nodes of any era of the cluster that has this UUID in one of its eras."""
    known = {cluster.lower()}
    # The first pass leads from the UUID of an era to that of --cluster, and the second from there to all eras.
    for _ in range(2):
        known = known.union(*(uuids for uuids in map(_uuids, nodes) if uuids & known))
    return [node for node in nodes if _uuids(node) & known]
