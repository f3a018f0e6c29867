"""Fixtures and scheduling for the end-to-end scenarios.

All scenarios share one installation. Each has its own namespace and journal directory, and cleans up after itself.
``make e2e`` runs two at a time in separate processes.
"""

import contextlib
import os
import subprocess
import time
from collections.abc import Generator, Iterator
from pathlib import Path
from typing import Any

import pytest

from e2e.harness import audit, kube, stock
from e2e.harness.findings import findings
from e2e.harness.job_pods import JobPods
from e2e.harness.many import Crowd, gather
from e2e.harness.members import spread_members
from e2e.harness.pod_logs import SIDECAR, following
from e2e.harness.recovery import wait_recovered
from e2e.harness.reigns import boottime_ms
from e2e.harness.turns import Turn, once
from e2e.harness.work import Work
from support.prerequisites import require

SCENARIO_TIMEOUT_S = 900
ERROR_LINES_MAX = 20


_turn = Turn()


def pytest_configure(config: pytest.Config) -> None:
    """Register the ``alone`` marker."""
    config.addinivalue_line("markers", "alone: no other scenario runs meanwhile, for this one breaks what they need")


def _is_scenario(item: pytest.Item) -> bool:
    return item.nodeid.startswith("tests/e2e/")


def _is_alone(item: pytest.Item | None) -> bool:
    return item is not None and item.get_closest_marker("alone") is not None


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Give scenarios a longer timeout, and schedule those that can run in parallel first."""
    order = iter(sorted(filter(_is_scenario, items), key=_is_alone))
    items[:] = [next(order) if _is_scenario(item) else item for item in items]
    for item in filter(_is_scenario, items):
        if item.get_closest_marker("timeout") is None:
            item.add_marker(pytest.mark.timeout(SCENARIO_TIMEOUT_S))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> Generator[None, object, object]:
    """Acquire the cluster lock, then run the scenario. Waiting for the lock does not count toward its timeout.

    The lock is kept between consecutive scenarios of one file that are marked ``alone``.
    """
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
    """Attach the state of the cluster to the report when a test or fixture fails."""
    report = yield
    if report.failed and not kube.missing():
        try:
            found = findings()
        except (AssertionError, subprocess.TimeoutExpired) as error:
            found = f"cannot be asked: {error}"
        report.sections.append(("the cluster", found))
    return report


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Print a failure at once, because a run that is stopped at a time limit prints no summary."""
    if report.failed and "PYTEST_XDIST_WORKER" not in os.environ:
        errors = [line for line in report.longreprtext.splitlines() if line.startswith("E ")]
        print(f"\nFAILED {report.nodeid} ({report.when})", *errors[-ERROR_LINES_MAX:], sep="\n", flush=True)


@pytest.fixture(scope="session")
def cluster() -> None:
    """Require a cluster on which destructive tests are allowed."""
    lacking = kube.missing() or kube.refusal()
    require(not lacking, lacking)


@pytest.fixture(scope="session")
def images(cluster: None) -> None:
    """Build the images under test, unless they are already built."""
    with once("images") as is_first:
        if is_first and os.environ.get("E2E_IMAGES") != "built":
            kube.build_images()


@pytest.fixture(scope="session")
def samples(cluster: None) -> None:
    """Load the images of the sample programs."""
    with once("samples") as is_first:
        if is_first:
            kube.fault("samples")


@pytest.fixture(scope="session")
def installed(images: None) -> None:
    """Install the chart for all scenarios."""
    with once("installation") as is_first:
        if is_first:
            kube.install()
            kube.settle()


@pytest.fixture(scope="session")
def spaces(images: None) -> Iterator[list[str]]:
    """Collect the scenarios' namespaces, and check at the end of the session that all are deleted."""
    names: list[str] = []
    yield names
    _turn.give_back()  # the remaining cleanup is done by Kubernetes
    kube.forget(names)


@pytest.fixture
def space(request: pytest.FixtureRequest, installed: None, spaces: list[str]) -> Iterator[str]:
    """Yield a namespace for this scenario, then delete it and wait until the installation is healthy."""
    if _is_alone(request.node):
        spread_members()  # If the scenario takes a host down, only one member may be lost.
    name = request.node.name.removeprefix("test_").replace("_", "-").split("[")[0][:40].strip("-")
    # Two cases of one scenario may begin in the same second.
    spaces.append(f"e2e-{name}-{time.time_ns() // 1_000 % 1_000_000}")
    with kube.namespace(spaces[-1]) as made:
        yield made
    kube.settle()


@pytest.fixture
def stops_api_server(space: str) -> Iterator[None]:
    """At teardown, wait for the cluster to recover from the API server outage that the scenario caused."""
    yield
    wait_recovered()


@pytest.fixture
def work(space: str, tmp_path: Path) -> Iterator[Work]:
    """Yield an application that logs its work, and check overlap, terms and lost leases at teardown."""
    made = Work(space, tmp_path / "work")
    with following(space) as logs:
        yield made
    made.check()
    made.check_losses(logs.log(container=SIDECAR))


@pytest.fixture
def job_pods(space: str, tmp_path: Path) -> Iterator[JobPods]:
    """Yield an application with scheduled jobs, and print the logs of its pods at teardown."""
    with following(space) as logs:
        yield JobPods(space, tmp_path / "work")
    print(logs.log())


@pytest.fixture
def crowd(space: str, tmp_path: Path) -> Iterator[Crowd]:
    """Yield 60 sessions that compete for 300 leases, and check their journals at teardown."""
    made = gather(space, tmp_path / "crowd")
    yield made
    made.check()


@pytest.fixture
def deploy(space: str, tmp_path: Path) -> Iterator[kube.Deploy]:
    """Yield a function that deploys an application. At teardown, check overlap, terms and lost leases."""
    with contextlib.ExitStack() as checks:

        def deploy_one(**options: Any) -> kube.App:
            app = kube.deploy(space, tmp_path / "app", **options)
            checks.callback(app.check)
            return app

        yield deploy_one


@pytest.fixture
def leader_stays(deploy: kube.Deploy) -> Iterator[None]:
    """Run an application with sidecars, and check that its leader holds the lease without interruption."""
    app = deploy()
    leader, began = app.leader(), boottime_ms()
    yield
    app.assert_uninterrupted(leader, began)


@pytest.fixture
def manager(space: str, tmp_path: Path) -> Iterator[stock.Start]:
    """Yield a function that deploys a stock controller, and check at teardown that it never had two leaders."""
    if not stock.can_seal():
        pytest.xfail("the Lease endpoint needs Kubernetes 1.30")
    require(not audit.missing(), audit.missing())
    stock.restrict(space)
    with contextlib.ExitStack() as stack:

        def start(name: str = "manager", *, has_endpoint: bool, replicas: int = 2, **options: Any) -> stock.Controller:
            reigns = stack.enter_context(following(space, name, stock.ELECTS))
            stack.callback(lambda: (tmp_path / f"{name}.log").write_text(reigns.log()))
            made = stock.Controller(space, name, f"{space}/{name}.example.com", reigns)
            stock.deploy(made, has_endpoint=has_endpoint, replicas=replicas, **options)
            made.wait_rolled_out()
            return made

        yield start
