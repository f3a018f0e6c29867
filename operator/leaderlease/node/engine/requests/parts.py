"""Decides which names a declaration provides (P1)."""

from leaderlease.base.parsing.names import split_part
from leaderlease.conventions.sets import JOB_DURATION_S, seat_of, shard_of
from leaderlease.errors import CauseCode, Refusal
from leaderlease.wire.session import Spec


def undeclared(name: str, *, is_pod: bool) -> Refusal:
    """Return the refusal of a single lease without a declaration."""
    how = "create its LeaderLease" if is_pod else f"leaderlease declare {name} --duration 3s"
    return Refusal(CauseCode.NOT_DECLARED, f"{name} is not declared; declare it first: {how}")


def name_refusal(name: str, spec: Spec | None, *, is_pod: bool, is_job: bool = False) -> Refusal | None:
    """Return why a name does not fit the kind of its declaration, or None if it does."""
    parent, part = split_part(name)
    if spec is None:
        fields = f"keys and leaseDuration {JOB_DURATION_S}s" if is_job else "keys or shards"
        options = f"--keys --duration {JOB_DURATION_S}s" if is_job else "--keys (or --shards N)"
        how = f"create the LeaderLease {parent} with {fields}" if is_pod else f"leaderlease declare {parent} {options}"
        text = f"{name} is not declared; unless {parent} is used as a single lease, declare its set first: {how}"
        return Refusal(CauseCode.NOT_DECLARED, text) if part else None
    if spec.keys and not part:
        text = f"{name} is a set of keys, not a single lease; acquire {name}/KEY"
    elif spec.shards and not part:
        text = f"{name} is a set of shards, not a single lease; use shards() of the SDK, or a sidecar with --shards"
    elif spec.shards and shard_of(part, spec.shards) is None and seat_of(part) is None:
        text = f"{name} is not a shard of {parent}; use a number from 0 to {spec.shards - 1}, without leading zeros"
    elif part and not spec.is_set:
        text = f"{name}: {parent} is a single lease, without keys or shards; acquire {parent}, or declare a set"
    else:
        return None
    return Refusal(CauseCode.SET_MISMATCH, text)
