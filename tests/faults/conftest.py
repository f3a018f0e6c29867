"""Fixtures for the tests that need root."""

from support.holder_fixtures import nodes, own_nodes, recipes, runs, sidecars
from support.quorum_fixtures import network, own_quorum, pytest_runtest_makereport, quorum, split_quorum

__all__ = [
    "network",
    "nodes",
    "own_nodes",
    "own_quorum",
    "pytest_runtest_makereport",
    "quorum",
    "recipes",
    "runs",
    "sidecars",
    "split_quorum",
]
