"""Fixtures that the tests of the sidecar and of ``leaderlease run`` share."""

import zlib
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from support.fakenode import FakeQuorum
from support.processes import Quorum
from support.recipes import Recipes
from support.sidecars import Sidecars
from support.virtual_time import VirtualTime
from support.wrappers import Runs


@pytest.fixture(scope="session")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Quorum]:
    """Three shared nodes, which tests must not stop or pause."""
    with Quorum(tmp_path_factory.mktemp("sidecar-quorum"), 3) as made:
        yield made


@pytest.fixture
def sidecars(nodes: Quorum, tmp_path: Path) -> Iterator[Sidecars]:
    """A factory for sidecars that are stopped after the test."""
    made = Sidecars(tmp_path, nodes.endpoints)
    yield made
    made.close()


@pytest.fixture(scope="session")
def own_nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Quorum]:
    """Three shared nodes for wrappers, which are a different cluster from ``nodes``."""
    with Quorum(tmp_path_factory.mktemp("quorum"), 3) as made:
        yield made


@pytest.fixture
def runs(own_nodes: Quorum, request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Runs]:
    """A factory for ``leaderlease run`` processes, with a lease named after the test."""
    name = f"run-{zlib.crc32(request.node.nodeid.encode())}"
    made = Runs(own_nodes, f"test/{name}", tmp_path)
    try:
        yield made
    finally:
        made.close()


@pytest.fixture
def recipes(runs: Runs, tmp_path: Path) -> Iterator[Recipes]:
    """A runner for the command lines in the documentation."""
    runs.declare()
    made = Recipes(runs, tmp_path)
    yield made
    made.close()


@pytest.fixture
async def virtual_time(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[VirtualTime]:
    """Run the test in virtual time. An exception in a callback or background task fails the test."""
    made = VirtualTime(monkeypatch)
    yield made
    assert made.errors == []


@pytest.fixture
async def quorum(virtual_time: VirtualTime) -> AsyncIterator[FakeQuorum]:
    """A fake quorum with a single scripted node, running in virtual time."""
    made = FakeQuorum()
    await made.node()
    yield made
    await made.close()
