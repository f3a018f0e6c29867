"""Decides which names the declaration of a set provides (P1)."""

from leaderlease.conventions.sets import seat_of, shard_of
from leaderlease.net.reasons import IS_A_SET, NOT_A_SHARD, NOT_DECLARED
from leaderlease.parsing.names import split_part
from leaderlease.wire.session import Spec


def name_refusal(name: str, spec: Spec | None, *, is_pod: bool) -> str:
    """Return why a name does not fit the kind of its declaration, or an empty string if it does."""
    parent, part = split_part(name)
    if spec is None:
        how = (
            f"create the LeaderLease {parent} with keys or shards"
            if is_pod
            else f"leaderlease declare {parent} --keys (or --shards N)"
        )
        return f"{name} {NOT_DECLARED}; declare its set first: {how}" if part else ""
    if spec.keys and not part:
        return f"{name} {IS_A_SET} keys, not a single lease; acquire {name}/KEY"
    if spec.shards and not part:
        return f"{name} {IS_A_SET} shards, not a single lease; use shards() of the SDK, or a sidecar with --shards"
    if spec.shards and shard_of(part, spec.shards) is None and seat_of(part) is None:
        return f"{name} {NOT_A_SHARD} {parent}; use a number from 0 to {spec.shards - 1}, without leading zeros"
    if part and not spec.is_set:
        return f"{name}: {parent} is a single lease, without keys or shards; acquire {parent}, or declare a set"
    return ""
