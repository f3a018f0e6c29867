"""Shared quorum fixtures. Each test starts with all nodes running and connected, and with no holders."""

from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from support.checkers.history import show
from support.network import Network
from support.processes import Place, Quorum


@pytest.fixture(scope="session")
def _shared_quorum(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Quorum]:
    yield from _running(Quorum(tmp_path_factory.mktemp("quorum"), loopback()))


@pytest.fixture
def quorum(_shared_quorum: Quorum) -> Iterator[Quorum]:
    """Three running nodes on loopback. Tests may stop, pause or kill them, but must not modify their disks."""
    yield _shared_quorum
    _revive(_shared_quorum)


@pytest.fixture
def own_quorum(tmp_path: Path) -> Iterator[Quorum]:
    """Three unstarted nodes on loopback, for tests that cause permanent damage."""
    made = Quorum(tmp_path / "quorum", loopback())
    yield made
    made.close()


@pytest.fixture(scope="session")
def _shared_network() -> Iterator[Network]:
    network = Network(3)
    yield network
    network.close()


@pytest.fixture(scope="session")
def _shared_split_quorum(_shared_network: Network, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Quorum]:
    folder = tmp_path_factory.mktemp("split")
    yield from _running(Quorum(folder, _shared_network.places, _shared_network.own))


@pytest.fixture
def network(_shared_network: Network) -> Iterator[Network]:
    """Three simulated machines that can be partitioned from each other."""
    yield _shared_network
    _shared_network.heal()


@pytest.fixture
def split_quorum(_shared_split_quorum: Quorum, network: Network) -> Iterator[Quorum]:
    """One node on each of the three machines of ``network``."""
    yield _shared_split_quorum
    network.heal()
    _revive(_shared_split_quorum)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Attach the event history and the tail of each process log to the report of a failed test."""
    report = yield
    if report.failed and isinstance(item, pytest.Function):
        for quorum in {id(value): value for value in item.funcargs.values() if isinstance(value, Quorum)}.values():
            report.sections.append(("history", show(quorum.history())))
            for process in (*quorum.nodes, *quorum.holders):
                if tail := process.tail():
                    report.sections.append((str(process.log), tail))
    return report


def loopback() -> list[Place]:
    """Return three ``Place`` objects for processes that run on the loopback interface."""
    return [Place(), Place(), Place()]


def _running(quorum: Quorum) -> Iterator[Quorum]:
    try:
        quorum.start()
        yield quorum
    finally:
        quorum.close()


def _revive(quorum: Quorum) -> None:
    for holder in quorum.holders:
        holder.kill()
    quorum.holders.clear()
    for node in quorum.nodes:
        # A node that was paused for too long exits on resume, because its disk may be in use elsewhere.
        if not node.is_running or node.is_paused():
            node.kill()
            quorum.launch(node)
    quorum.wait_ready()
