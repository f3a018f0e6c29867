"""Messages for the log, ``/readyz`` and ``status`` that explain why a node is not voting and what to do (F1)."""

import math
import shlex
from collections.abc import Mapping
from typing import Final

from leaderlease.base.parsing.times import format_duration, format_rounded
from leaderlease.node.lifecycle.facts import Facts
from leaderlease.node.lifecycle.founding import still_votes, wait_left_s, wait_s
from leaderlease.paxos.membership import Configuration

FIRST_TRY: Final = "tries each member once before it votes"
DAMAGED: Final = "the data is damaged, or another member's"
KEEPS_DAMAGED: Final = "--replace-damaged keeps it until a majority works without it"
OTHER_COPY: Final = "the data is a learner's copy, and may be of another cluster or era"
OTHERS_SET_ASIDE: Final = "waits until the other founders have set their data aside"
SAME_IDENTITY: Final = "--peers: two members have the same UUID: --peers names one address twice, or one disk is a copy"
NO_PERMIT: Final = (
    "all founders are ready and blank, and wait for the permit of the operator: see `kubectl describe leaderquorum`"
)


def bootstrap_left(facts: Facts) -> str:
    """Return the warning of a member that may found its quorum again."""
    record = "" if facts.listing_fault or not (path := facts.settings.known_clusters) else f" and {path}"
    return (
        f"--bootstrap is still set, although the quorum exists, so nodes that lose their disks{record} can start it "
        "again and repeat its terms. Remove the setting on every node. While all nodes work together, restart one node "
        "at a time"
    )


def cannot_record(facts: Facts) -> str:
    """Return why the node cannot keep ``--known-clusters``, and what to change."""
    step = "Set --known-clusters to a writable file outside --data"
    if facts.settings.is_known_clusters_default:
        step += ", or add leaderlease-clusters to StateDirectory= in the systemd unit"
    return f"{facts.listing_fault}. {step}"


def cannot_found(facts: Facts) -> str:
    """Return a message explaining that the node starts no cluster that it could forget."""
    return f"this node starts no cluster that it cannot record outside its data: {cannot_record(facts)}"


def vetoed(facts: Facts) -> str:
    """Return a message explaining that the cluster cannot be recreated because a node not in ``--peers`` was voting."""
    return (
        f"refuses to begin era {facts.settings.era}, because {facts.veto} was voting and is not in --peers. If that "
        "quorum works, restart this node without --bootstrap and --era. Otherwise stop that node, and restart this one"
    )


def founders_missing(facts: Facts, obstacles: Mapping[str, str]) -> str:
    """Return a message listing the founding members that are unreachable or not ready."""
    settings = facts.settings
    addresses = dict(facts.settings.peers)
    missing = "; ".join(f"{name} ({addresses[name]}): {why}" for name, why in obstacles.items())
    if not settings.era:
        return f"all initial members must be reachable and blank; missing: {missing}"
    text = (
        f"era {settings.era} begins when every node in --peers has run with --bootstrap --era {settings.era} for "
        f"{_wait(facts)}; not ready: {missing}"
    )
    if any(still_votes(facts.answer_of(name).standing) for name in obstacles):
        text += (
            ". Restart the nodes that still vote with the same settings. But if a majority still has its disks, "
            "restart this node without --era, and replace the others "
            "(`leaderlease quorum replace`)"
        )
    return text


def own_wait(facts: Facts) -> str:
    """Return a message explaining that this node's waiting period before bootstrap has not elapsed yet."""
    settings = facts.settings
    if not settings.era:
        return f"listens for {_wait(facts)}, in case the cluster runs already"
    text = f"era {settings.era} begins after {_wait(facts)} in all, when every lease of the previous era has ended"
    if facts.disk.longest_grant_s > settings.longest_grant_s:
        text += "; this disk shows a lease that is longer than --longest-grant"
    return text


def time_left(facts: Facts) -> str:
    """Return a suffix for the reason that says when this node's wait for a new era ends, or an empty string.

    It is not part of the reason, because nodes and clients log the reason each time it changes.
    """
    left_s = math.ceil(wait_left_s(facts))
    return f". This node's own wait ends in {format_rounded(left_s * 1_000)}" if left_s else ""


def given_up(facts: Facts) -> str:
    """Return a message stating that the old cluster is being abandoned and replaced by a new cluster generation."""
    return f"the cluster is given up for era {facts.settings.era}"


def later_era(facts: Facts, configuration: Configuration) -> str:
    """Return a message explaining that ``--era`` requests a new cluster generation, but ``--bootstrap`` is not set."""
    return (
        f"--era is {facts.settings.era}, but the cluster is in era {configuration.era}. To take part in that era, "
        "restart this node without --era. To begin the new one, set --bootstrap on every node"
    )


def stopped(facts: Facts, proof: str) -> str:
    """Return a message explaining why this node must not vote with its current data, and how to recover."""
    if facts.settings.join:
        step = "It sets the data aside and joins as a learner when a majority works without it"
    else:
        step = "To set the data aside and join as a learner, restart it with --join and the current members in --peers"
    command = recover_command(facts.origin)
    return f"this node does not vote: {proof}. {step}. If a majority of the disks is lost: `{command}`"


def needs_join(facts: Facts, configuration: Configuration) -> str:
    """Return a message explaining that a node with an empty disk needs ``--join`` to enter a running cluster."""
    return (
        f"{facts.settings.data}: this disk is blank, but the cluster is already running without it (epoch "
        f"{configuration.epoch}). A node with a new disk is a new member: start it with --join, and replace the old "
        "member"
    )


def listed(facts: Facts) -> str:
    """Return a message explaining that this node is a founding member, but cannot reach any other member."""
    return (
        f"{facts.listed_by[1]} has founded the cluster with this node, which waits until it reaches a member. If a "
        f"majority of the disks is lost: `{recover_command(facts.origin)}`"
    )


def has_run_before(facts: Facts) -> str:
    """Return a message explaining that the cluster has run before, but this node has no data and finds no majority."""
    settings = facts.settings
    blank = facts.blank_peers
    others = []
    for name, address in settings.peers:
        if name not in blank:
            answer = facts.answer_of(name)
            others.append(f"; {name} ({address}): {answer.standing.state if answer.standing else answer.silence}")
    known = f"cluster {facts.origin} has run before (era {facts.latest_era})"
    state = f"{', '.join(blank)} of its {len(settings.peers)} members have a blank disk now{''.join(others)}"
    command = f"`{recover_command(facts.origin)}` (see `leaderlease help disks`)"
    if settings.is_known_clusters_default and facts.listed > facts.mark:
        known += f", as {settings.known_clusters} shows"
        command += ". If that cluster was only a trial, give --cluster a new UUID"
    if facts.are_too_many_blank:
        return f"disks lost: {known}, and {state}. The nodes do not start it again, because terms would repeat. " + (
            f"If other members are still running, list them in --peers. If the disks do not come back: {command}"
        )
    step = "waits for a member" if settings.join else "needs --join, and a member that answers"
    return f"{known}, so this blank node {step}: {state}. If a majority of the disks is lost: {command}"


def nothing_to_join(facts: Facts) -> str:
    """Return a message explaining that this node has no data, lacks ``--bootstrap``, and cannot reach any member."""
    settings = facts.settings
    others = {name: facts.answer_of(name) for name, _ in settings.peers if name != settings.name}
    missing = [
        f"{name} ({one.address}): {one.standing.state if one.standing else one.silence}"
        for name, one in others.items()
        if one.standing is None or one.standing.configuration is not None
    ]
    to_join = f"a running member must be reachable; missing: {'; '.join(missing)}"
    if settings.era and not settings.bootstrap:
        to_begin = (
            f"--era {settings.era} is set without --bootstrap. To begin that era, set --bootstrap on every node, and "
            "restart the nodes that lacked it"
        )
        return f"{to_begin}. If the era has begun already, {to_join}" if missing else to_begin
    if missing:
        return to_join
    blank = f"{settings.data} and all other members are blank" if others else f"{settings.data} is blank"
    return (
        f"{blank}, so there is no cluster to join. If this cluster has never run, set --bootstrap on every member. If "
        "its disks are lost, that alone would repeat its terms: begin a new era (`leaderlease help disks`)"
    )


def recover_command(origin: str) -> str:
    """Return the ``leaderlease quorum recover`` command line for a cluster that has lost its majority."""
    return f"leaderlease quorum recover --give-up {shlex.quote(origin)}"


def _wait(facts: Facts) -> str:
    return format_duration(round(wait_s(facts) * 1_000))
