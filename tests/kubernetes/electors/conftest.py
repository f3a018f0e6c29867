"""The fixtures ``world`` and ``api``, the short selection, and the summary of what the tests measured."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from electors.world import World
from support.apiserver import ApiServer, binary
from support.prerequisites import require


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    """A quorum without pods. Afterwards, no two electors may have believed at the same time."""
    with World(tmp_path) as made:
        yield made
        made.print_logs()  # shown if the test fails
        made.check_beliefs()


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiServer]:
    require(binary("kube-apiserver") and binary("etcd"), "no kube-apiserver or no etcd")
    server = ApiServer(tmp_path_factory.mktemp("apiserver"))
    try:
        server.start()
        yield server
    finally:
        server.stop()


def pytest_itemcollected(item: pytest.Item) -> None:
    """Make the whole folder slow. ``-k short_selection`` selects the cases that have no such marker of their own.

    They need only Go and Python, and run each fault with one library.
    """
    if not item.get_closest_marker("slow"):
        item.extra_keyword_matches.add("short_selection")
        item.add_marker(pytest.mark.slow)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print the times that ``test_figures.py`` has recorded."""
    reports = [one for one in terminalreporter.getreports("passed") if "electors/test_figures.py" in one.nodeid]
    for name, seconds in sorted(figure for one in reports for figure in one.user_properties):
        terminalreporter.write_line(f"{name}: {', '.join(f'{one:.1f}' for one in seconds)} s")
