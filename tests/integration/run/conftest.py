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
def paused(own_nodes: LocalQuorum) -> Iterator[Callable[[], None]]:
    """A function that pauses every node until the test ends."""
    yield lambda: signal_nodes(own_nodes, signal.SIGSTOP)
    signal_nodes(own_nodes, signal.SIGCONT)


@pytest.fixture
def recipes(runs: Runs, tmp_path: Path) -> Iterator[Recipes]:
    """A runner for the command lines in the documentation."""
    made = Recipes(runs, tmp_path)
    yield made
    made.close()
