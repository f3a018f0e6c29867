"""Fixtures for the tests of ``leaderlease run``."""

import signal
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from leaderlease.local.quorum import LocalQuorum
from support.holder_fixtures import nodes, own_nodes, quorum, runs, sidecars, virtual_time
from support.recipes import Recipes
from support.wrappers import Runs, signal_nodes

__all__ = ["nodes", "own_nodes", "quorum", "runs", "sidecars", "virtual_time"]


@pytest.fixture
def paused(runs: Runs, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[], None]]:
    """A function that pauses the quorum. The test's wrappers get their own, because a long pause stops a node."""
    with LocalQuorum(tmp_path_factory.mktemp("paused"), 1) as runs.quorum:
        yield lambda: signal_nodes(runs.quorum, signal.SIGSTOP)
        runs.quorum.kill(runs.quorum.nodes[0])


@pytest.fixture
def recipes(runs: Runs, tmp_path: Path) -> Iterator[Recipes]:
    """A runner for the command lines in the documentation."""
    runs.declare()
    made = Recipes(runs, tmp_path)
    yield made
    made.close()
