"""Describes sets of keys and shards, and their parts."""

from leaderlease.wire.spec import Spec


def kind_of(spec: Spec) -> str:
    """Return what a set consists of, such as ``16 shards``."""
    return "locks by key" if spec.keys else f"{spec.shards} shard{'s' * (spec.shards != 1)}"
