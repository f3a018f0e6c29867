"""One installation for all scenarios; each scenario has a namespace and a folder of journals, and leaves nothing.

``make e2e`` runs several at a time, in processes of their own.
"""

import os
import subprocess
import time
from collections.abc import Generator, Iterator
from pathlib import Path
from typing import Any

import pytest

from e2e.harness import kube
from e2e.harness.findings import findings
from e2e.harness.journal import boottime_ms
from e2e.harness.many import LEASES, Crowd, gather
from e2e.harness.members import spread_members
from e2e.harness.promise import Watch, watching
from e2e.harness.recovery import wait_recovered
from e2e.harness.report import Report
from e2e.harness.turns import Turn, once
from e2e.harness.work import Work
from support.levels import require
from support.losses import Losses

SCENARIO_TIMEOUT_S = 300


_turn = Turn()


def pytest_configure(config: pytest.Config) -> None:
    """Name the marker of this level."""
    config.addinivalue_line("markers", "alone: no other scenario runs meanwhile, for this one breaks what they need")


def _is_scenario(item: pytest.Item) -> bool:
    return item.path.is_relative_to(Path(__file__).parent)


def _is_alone(item: pytest.Item | None) -> bool:
    return item is not None and item.get_closest_marker("alone") is not None


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """A scenario may take longer than other tests; those that can run at the same time come first."""
    order = iter(sorted(filter(_is_scenario, items), key=_is_alone))
    items[:] = [next(order) if _is_scenario(item) else item for item in items]
    for item in filter(_is_scenario, items):
        if item.get_closest_marker("timeout") is None:
            item.add_marker(pytest.mark.timeout(SCENARIO_TIMEOUT_S))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> Generator[None, object, object]:
    """Run a scenario in its turn, and outside of its time limit; the scenarios of a file that are alone share one."""
    if not _is_scenario(item):
        return (yield)
    _turn.take(_is_alone(item))
    try:
        return (yield)
    finally:
        if not (_is_alone(item) and _is_alone(nextitem) and nextitem and nextitem.path == item.path):
            _turn.give_back()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Show what Kubernetes says at the moment of a failure, of a fixture, too."""
    report = yield
    if report.failed and not kube.missing():
        try:
            found = findings()
        except (AssertionError, subprocess.TimeoutExpired) as error:
            found = f"cannot be asked: {error}"
        report.sections.append(("the cluster", found))
    return report


@pytest.fixture(scope="session")
def report() -> Report:
    """Return where figures go."""
    return Report()


@pytest.fixture(scope="session")
def cluster() -> None:
    """Require a cluster that may be broken."""
    lacking = kube.missing() or kube.refusal()
    require("e2e", not lacking, lacking)


@pytest.fixture(scope="session")
def images(cluster: None) -> None:
    """Build what is tested, unless that was just done."""
    with once("images") as is_first:
        if is_first and os.environ.get("E2E_IMAGES") != "built":
            kube.build_images()


@pytest.fixture(scope="session")
def installed(images: None) -> None:
    """Install the chart for all scenarios."""
    with once("installation") as is_first:
        if is_first:
            kube.install()
            kube.settle()


@pytest.fixture(scope="session")
def spaces(images: None) -> Iterator[list[str]]:
    """Collect the namespaces of the scenarios; in the end none of them may be left."""
    names: list[str] = []
    yield names
    _turn.give_back()  # only Kubernetes has something to do now
    kube.forget(names)


@pytest.fixture
def space(request: pytest.FixtureRequest, installed: None, spaces: list[str]) -> Iterator[str]:
    """Return a namespace for this scenario; afterwards everything is as before."""
    if _is_alone(request.node):
        spread_members()  # It may break a host, which must cost only one member.
    name = request.node.name.removeprefix("test_").replace("_", "-").split("[")[0][:40].strip("-")
    # Two cases of one scenario may begin in the same second.
    spaces.append(f"e2e-{name}-{time.time_ns() // 1_000 % 1_000_000}")
    with kube.namespace(spaces[-1]) as made:
        yield made
    kube.settle()


@pytest.fixture
def stops_api_server(space: str) -> Iterator[None]:
    """Let the cluster recover from the outage before the next scenario begins."""
    yield
    wait_recovered()


@pytest.fixture
def work(space: str, tmp_path: Path) -> Iterator[Work]:
    """Return an application that logs its work; afterwards that log is checked."""
    made = Work(space, tmp_path / "work")
    yield made
    made.check()


@pytest.fixture
def watch(space: str) -> Iterator[Watch]:
    """Measure what the promise depends on."""
    with watching() as made:
        yield made


def _check_promise(report: Report, name: str, losses: Losses) -> None:
    report.add(f"promise, {name}", verdict=str(losses))
    losses.check()


@pytest.fixture
def crowd(request: pytest.FixtureRequest, space: str, watch: Watch, report: Report, tmp_path: Path) -> Iterator[Crowd]:
    """Return 60 sessions that pass 300 leases around; afterwards their losses are checked."""
    made = gather(space, tmp_path / "crowd")
    yield made
    _check_promise(report, f"{request.node.name}, crowd", watch.weigh(made.holdings(), LEASES))


@pytest.fixture
def deploy(
    request: pytest.FixtureRequest, space: str, watch: Watch, report: Report, tmp_path: Path
) -> Iterator[kube.Deploy]:
    """Return a function that deploys an application; the checkers run over all that they wrote."""
    apps: list[kube.App] = []

    def deploy_one(duration_s: float = 3.0, *, name: str = "app", **options: Any) -> kube.App:
        apps.append(kube.deploy(space, tmp_path / name, duration_s, name=name, **options))
        return apps[-1]

    yield deploy_one
    for app in apps:
        app.journal.check()
        assert app.journal.reigns(), f"{app.lease} never had a leader: the checkers had nothing to check"
        leases = len(apps) + LEASES * ("crowd" in request.fixturenames)
        _check_promise(report, f"{request.node.name}, {app.name}", watch.weigh(app.holdings(), leases))


@pytest.fixture
def leader_stays(deploy: kube.Deploy) -> Iterator[None]:
    """Run an application with sidecars, whose leader must keep its term without a break."""
    app = deploy(3.0)
    leader, began = app.leader(), boottime_ms()
    yield
    app.assert_uninterrupted(leader, began)
