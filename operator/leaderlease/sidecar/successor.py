"""Chooses a successor from the waiting candidates that a node reports.

The sidecar knows only each candidate's identity, which is its pod name. Two preferences can be derived from the name:

- ``newest-replicaset``: Deployment pods are named ``app-<template hash>-<suffix>``. A pod that is terminated during a
  rollout belongs to the old ReplicaSet, so a candidate with a different template hash belongs to the new ReplicaSet.
- ``lowest-ordinal``: StatefulSet pods are named ``app-<ordinal>``.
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
    """Return the Deployment name and template hash from a pod name, or two empty strings if it does not match."""
    parts = pod.rsplit("-", 2)
    return (parts[0], parts[1]) if len(parts) == 3 else ("", "")
