"""Fixtures for the tests of the sidecar."""

from support.holder_fixtures import nodes, own_nodes, quorum, runs, sidecars, virtual_time

__all__ = ["nodes", "own_nodes", "quorum", "runs", "sidecars", "virtual_time"]
