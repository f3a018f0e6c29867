"""Pure functions that rank the candidates for a lease by its declared preference (``Spec.preference``).

Nodes trust what candidates report about themselves. A false claim only changes which admitted candidate wins.
"""

from collections.abc import Callable, Iterable
from typing import Final

from msgspec.structs import replace

from leaderlease.paxos.messages import CandidateInfo

ORDINAL_NONE: Final = 1 << 31
BY_AGE: Final = ("Priority", "NewestReplicaSet")
"""The preference policies that take the age of a ReplicaSet into account."""

Rank = tuple[bool, int, int]
"""Rank of a candidate: readiness, then the declared preference, then the newest rollout; smaller is better."""


def ranking(preference: str, candidates: Iterable[CandidateInfo]) -> Callable[[CandidateInfo], Rank]:
    """Return a key function that ranks a candidate among ``candidates``.

    ``NewestReplicaSet`` groups pods by the template hash in their names, ``app-<hash>-<suffix>``. A ReplicaSet is as
    old as its oldest candidate, so one recently replaced pod does not make an old ReplicaSet look new.
    """
    since: dict[tuple[str, str] | None, int] = {}
    for info in candidates:
        group = replica_set(info.name)
        if group is not None and info.since_ms:
            since[group] = min(info.since_ms, since.get(group, info.since_ms))

    return lambda info: rank_of(preference, info, since.get(replica_set(info.name), 0))


def rank_of(preference: str, info: CandidateInfo, age_ms: int) -> Rank:
    """Return a candidate's sort key under the given preference policy.

    ``age_ms`` is the wall-clock start time of the candidate's ReplicaSet, or 0 if the time is unknown.
    """
    match preference:
        case "Priority":
            return info.is_unready, -info.priority, -age_ms
        case "Ordinal":
            return info.is_unready, _ordinal(info.name), 0
        case "NewestReplicaSet":
            return info.is_unready, -age_ms, 0
        case _:
            return info.is_unready, 0, 0


def better_than(preference: str, present: CandidateInfo, candidates: Iterable[CandidateInfo]) -> CandidateInfo | None:
    """Return the best of ``candidates`` if it outranks the current holder, ``present``. Otherwise return None.

    The holder is always treated as ready, because the operator separately limits how long a holder may stay unready.
    """
    present = replace(present, is_unready=False)
    found = [info for info in candidates if info.name != present.name]
    rank = ranking(preference, [present, *found])
    best = min(found, key=rank, default=None)
    return best if best is not None and rank(best)[:2] < rank(present)[:2] else None


def _ordinal(pod: str) -> int:
    tail = pod.rpartition("-")[2]
    return int(tail) if tail.isascii() and tail.isdigit() and len(tail) < 10 else ORDINAL_NONE


def replica_set(pod: str) -> tuple[str, str] | None:
    """Parse a pod name of the form ``app-<hash>-<suffix>`` into the workload name and the template hash.

    Return None if the name does not have this form.
    """
    parts = pod.rsplit("-", 2)
    return (parts[0], parts[1]) if len(parts) == 3 else None
