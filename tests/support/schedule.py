"""A pytest plugin that speeds up ``make test`` by controlling how workers collect and order tests.

Tests with real processes spend most of their time waiting, so there are more workers than cores. Those tests start
first, and CPU-bound tests use the cores in the meantime.
"""

import gc
import re
from collections.abc import Generator
from pathlib import Path

import pytest
from xdist.remote import Producer
from xdist.scheduler import LoadFileScheduling

from support import levels

GROUPS = (
    ("tests/run/",),
    ("tests/cli/",),
    ("tests/integration/sidecar/test_application.py", "tests/integration/sidecar/test_agent.py", "tests/sidecar/api/"),
    ("tests/sidecar/lease/", "tests/simulation/explore/", "tests/simulation/sim/"),
    ("tests/sidecar/",),
    ("tests/local/",),
    ("tests/integration/ui/test_nodes.py", "tests/integration/ui/test_rights.py"),
    ("tests/node/lifecycle/",),
    ("tests/faults/",),
)
"""The slow tests, in the order in which they start. A test belongs to the first group that has its path.

One worker runs a whole group, and so starts its shared quorum only once. All other tests follow, file by file.
"""
MODULE_MARK = re.compile(r"^pytestmark = \[?pytest\.mark\.(\w+)", re.MULTILINE)


def _group_of(nodeid: str) -> int:
    return next((number for number, paths in enumerate(GROUPS) if nodeid.startswith(paths)), len(GROUPS))


class _ByGroup(LoadFileScheduling):
    def _split_scope(self, nodeid: str) -> str:
        group = _group_of(nodeid)
        return str(group) if group < len(GROUPS) else super()._split_scope(nodeid)


def pytest_xdist_make_scheduler(config: pytest.Config, log: Producer) -> LoadFileScheduling | None:
    return _ByGroup(config, log) if config.option.dist == "loadfile" else None


def pytest_ignore_collect(collection_path: Path) -> bool | None:
    """Skip importing a file whose tests all belong to a test level that is not being run."""
    if not collection_path.match("test_*.py"):
        return None
    mark = MODULE_MARK.search(collection_path.read_text(encoding="utf-8"))
    return True if mark and mark[1] in levels.HOW_TO_ENABLE else None


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Exclude modules and collected tests from garbage collection, because they live for the whole test session."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    """Make each worker start collecting a directory at a different file.

    This prevents several workers from compiling the same file in a fresh checkout.
    """
    report = yield
    worker = getattr(collector.config, "workerinput", None)
    if worker and isinstance(collector, pytest.Directory):
        first = len(report.result) * int(worker["workerid"].removeprefix("gw")) // worker["workercount"]
        report.result = report.result[first:] + report.result[:first]
    return report


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Sort the tests identically on all workers, with the slow tests first."""
    if hasattr(config, "workerinput"):
        items.sort(key=lambda item: (_group_of(item.nodeid), item.path))


def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> object:
    """Tear down all fixtures after the last test of a group, because a shared quorum uses CPU time even when idle."""
    if nextitem is None or _group_of(nextitem.nodeid) == _group_of(item.nodeid):
        return None
    return item.ihook.pytest_runtest_protocol(item=item, nextitem=None)
