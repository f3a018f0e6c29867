"""Fixtures for tests that break real nodes. Afterwards, they check that no holders overlapped and that terms rose."""

from collections.abc import Generator, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from support.checkers.history import show
from support.network import Network
from support.processes import Quorum


@pytest.fixture
def own_quorum(tmp_path: Path) -> Iterator[Quorum]:
    """Three nodes on loopback, which the test starts."""
    yield from _checked(Quorum(tmp_path / "quorum", is_on_hosts=True))


@pytest.fixture
def quorum(own_quorum: Quorum) -> Quorum:
    """Three running nodes on loopback."""
    own_quorum.start()
    return own_quorum


@pytest.fixture
def network() -> Iterator[Network]:
    """Three simulated machines that can be partitioned from each other. They need root."""
    with closing(Network(3)) as made:
        yield made


@pytest.fixture
def split_quorum(network: Network, tmp_path: Path) -> Iterator[Quorum]:
    """A running node on each machine of ``network``."""
    with Quorum(tmp_path / "quorum", places=network.places, own=network.own, is_on_hosts=True) as made:
        yield from _checked(made)


def _checked(quorum: Quorum) -> Iterator[Quorum]:
    yield quorum
    quorum.close()
    if quorum.holders:
        quorum.check_holders()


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
