"""Chooses a successor from the waiting candidates that a node reports.

A candidate is known by its identity only, which is its pod's name. That is enough for two preferences:

``newest-replicaset``: pods of a Deployment are called ``app-<template hash>-<suffix>``. A pod that a rollout terminates
belongs to the old ReplicaSet, so a candidate with another template hash belongs to the new one.
``lowest-ordinal``: pods of a StatefulSet are called ``app-<ordinal>``.
"""

from collections.abc import Iterable


def choose_successor(preference: str, identity: str, candidates: Iterable[str]) -> str:
    """Return the preferred successor, or an empty string to let the quorum choose.

    Args:
        preference: ``none``, ``newest-replicaset`` or ``lowest-ordinal``.
        identity: The identity of the holder that is releasing the lease.
        candidates: The waiting candidates, in queue order.
    """
    others = [name for name in candidates if name != identity]
    if preference == "lowest-ordinal":
        numbered = [(int(tail), name) for name in others if (tail := name.rpartition("-")[2]).isdecimal()]
        return min(numbered)[1] if numbered else ""
    if preference == "newest-replicaset":
        app, own_hash = _deployment(identity)
        for name in others:
            their_app, their_hash = _deployment(name)
            if own_hash and their_hash and their_app == app and their_hash != own_hash:
                return name
    return ""


def _deployment(pod: str) -> tuple[str, str]:
    """Split a pod name into Deployment name and template hash; both are empty if the name has another form."""
    parts = pod.rsplit("-", 2)
    return (parts[0], parts[1]) if len(parts) == 3 else ("", "")
