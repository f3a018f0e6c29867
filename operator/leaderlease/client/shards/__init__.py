"""Shards in the SDK: the share of one candidate, and a task for each shard that it owns."""
