"""Computes the names and endpoints of a StatefulSet's pods."""

from collections.abc import Iterable, Sequence

from leaderlease.controller.link.quorum_view import QuorumView
from leaderlease.paxos.membership import MEMBERS_MAX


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
