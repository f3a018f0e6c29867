"""The sets of shards of a sidecar. Only a sidecar with ``--shards`` imports this package."""
