"""Fixtures for the tests of ``leaderlease run``."""

import signal
from collections.abc import Callable, Iterator

import pytest

from support.holder_fixtures import nodes, own_nodes, quorum, recipes, runs, sidecars, virtual_time
from support.processes import Quorum
from support.singletons import wrapper_copy
from support.wrappers import Runs, signal_nodes

__all__ = ["nodes", "own_nodes", "quorum", "recipes", "runs", "sidecars", "virtual_time", "wrapper_copy"]


@pytest.fixture
def paused(runs: Runs, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[], None]]:
    """A function that pauses the quorum. The test's wrappers get their own, because a long pause stops a node."""
    with Quorum(tmp_path_factory.mktemp("paused"), 1) as runs.quorum:
        yield lambda: signal_nodes(runs.quorum, signal.SIGSTOP)
        runs.quorum.nodes[0].kill()
