"""An upgrade from a release that is too old is stopped, unless all nodes restart at once."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
import yaml

from e2e.harness import kube
from e2e.harness.kube import App, Deploy
from e2e.harness.reigns import boottime_ms
from leaderlease import __version__
from leaderlease.wire.session.handshake import RELEASE_MIN
from support.documented import shown, type_in
from support.releases import V0_13_0, unpack

pytestmark = [pytest.mark.slow, pytest.mark.alone, pytest.mark.xdist_group("too old")]

OLD = V0_13_0.reported_version
WHERE = ("-n", kube.NAMESPACE)
HELD_BACK = "this replica is not ready, and injects no sidecars"


@pytest.fixture(scope="module")
def old_chart(installed: None) -> Iterator[Path]:
    """The chart of the old release, whose images are built. The current version is restored at teardown."""
    source = unpack(V0_13_0).root
    kube.build_images(source, kube.PREVIOUS_TAG)
    yield source / "charts" / "leaderlease"
    kube.remove_everything()
    kube.install()
    kube.settle()


@pytest.fixture
def with_helm(old_chart: Path, request: pytest.FixtureRequest) -> None:
    """A Helm release of the old chart. The parameter is the number of operator replicas."""
    kube.remove_everything()
    options = ("--create-namespace", f"--set=operator.replicas={request.param}", "-f", "-")
    kube.helm("install", kube.RELEASE, str(old_chart), *options, given=kube.values(old_chart))
    until_nodes_run(OLD)


@pytest.fixture
def rendered(old_chart: Path) -> Iterator[None]:
    """An installation of the old chart without a Helm release."""
    kube.remove_everything()
    kube.kubectl("create", "namespace", kube.NAMESPACE)
    kube.kubectl("apply", "-f", "-", stdin=render(old_chart))
    until_nodes_run(OLD)
    yield
    kube.kubectl("delete", "--ignore-not-found", "-f", "-", stdin=f"{render(old_chart)}---\n{render(kube.CHART)}")


def render(chart: Path) -> str:
    return yaml.safe_dump_all(kube.template(chart, "--set=tls.mode=job", "--skip-tests", given=kube.values(chart)))


def until_nodes_run(version: str) -> None:
    kube.settle()
    kube.until_nodes_run(version)


def membership() -> tuple[str, int, list[str]]:
    status = kube.get("leaderquorum", "default")["status"]
    return status["clusterUID"], status["epoch"], [one["uid"] for one in status["members"]]


def pods_of(labels: str, tag: str) -> list[Any]:
    found = kube.get("pods", *WHERE, "-l", labels)
    return [pod for pod in found if pod["spec"]["containers"][0]["image"].endswith(f":{tag}")]


def until_held_back() -> str:
    """Wait until a new operator replica says why it is not ready, and return its name."""

    def find() -> str | None:
        names = (pod["metadata"]["name"] for pod in pods_of(kube.OPERATOR_LABELS, kube.TAG))
        return next((name for name in names if HELD_BACK in kube.kubectl("logs", name, *WHERE, is_checked=False)), None)

    return str(kube.until("the new operator is held back", find, poll_s=1))


def sidecar_tags(app: App) -> set[str]:
    return {pod["spec"]["initContainers"][0]["image"].rpartition(":")[2] for pod in app.pods()}


def test_operator_stops_an_upgrade_that_the_chart_cannot_check(rendered: None, old_chart: Path, deploy: Deploy) -> None:
    app = deploy()
    members, leader, began = membership(), app.leader(), boottime_ms()
    kube.kubectl("apply", "-f", "-", stdin=render(kube.CHART))
    name = until_held_back()

    def is_refused() -> bool:
        return f"runs {OLD}" in kube.kubectl("logs", "leaderlease-node-2", *WHERE, is_checked=False)

    kube.until("the old operator has restarted one node, which refuses the others", is_refused, poll_s=1)
    standbys = {pod["metadata"]["name"] for pod in app.pods()} - {leader.pod}
    kube.kubectl("delete", "pod", "-n", app.namespace, *standbys)
    app.wait_ready()
    assert sidecar_tags(app) == {kube.PREVIOUS_TAG}
    [line] = [one for one in kube.kubectl("logs", name, *WHERE).splitlines() if HELD_BACK in one]
    assert all(one in line for one in (OLD, f"upgrade to {RELEASE_MIN} first")), line
    assert not kube.says_ready(kube.get("pod", name, *WHERE)["status"])
    assert [kube.says_ready(pod["status"]) for pod in pods_of(kube.OPERATOR_LABELS, kube.PREVIOUS_TAG)] == [True] * 2
    assert len(pods_of(kube.QUORUM_LABELS, kube.PREVIOUS_TAG)) == 2
    app.assert_uninterrupted(leader, began)

    kube.kubectl("apply", "-f", "-", stdin=render(old_chart))
    until_nodes_run(OLD)
    assert membership() == members
    app.assert_uninterrupted(leader, began)


@pytest.mark.parametrize("with_helm", [2], indirect=True)
def test_chart_stops_the_upgrade_and_the_documented_steps_continue_the_terms(with_helm: None, deploy: Deploy) -> None:
    app = deploy()
    members, leader, began, revision = membership(), app.leader(), boottime_ms(), kube.current_revision()
    told = kube.run("helm", *kube.UPGRADE, *WHERE, is_checked=False)
    assert all(one in told for one in (f"node-0 runs {OLD}", f"upgrade to {RELEASE_MIN} first", "OnDelete")), told
    assert kube.current_revision() == revision
    app.assert_uninterrupted(leader, began)

    app.may_lose()
    prepare, restart, finish = shown("../CHANGELOG.md", "updateStrategy.type=OnDelete").splitlines()
    type_in(f"{prepare} --set images.agent.tag={kube.TAG},images.operator.tag={kube.TAG}")
    type_in(restart)
    kube.until_nodes_run(__version__)
    type_in(finish)
    assert_continues(app, members, leader.term)


@pytest.mark.parametrize("with_helm", [1], indirect=True)
def test_helm_that_waits_for_a_single_operator_ends_once_all_nodes_have_restarted(
    with_helm: None, deploy: Deploy
) -> None:
    app = deploy()
    members, leader = membership(), app.may_lose()
    options = ("--set=operator.replicas=1,node.updateStrategy.type=OnDelete", "-f", "-")
    with ThreadPoolExecutor() as pool:
        upgrade = pool.submit(kube.helm, "upgrade", kube.RELEASE, str(kube.CHART), *options, given=kube.values())
        until_held_back()
        kube.kubectl("delete", "pods", *WHERE, "-l", kube.QUORUM_LABELS)
        upgrade.result()
    assert_continues(app, members, leader.term)


def assert_continues(app: App, members: tuple[str, int, list[str]], term: int) -> None:
    """Assert that the same members run this release, and that a recreated pod leads with a later term."""
    until_nodes_run(__version__)
    assert membership() == members
    kube.until("the old operator is gone", lambda: not pods_of(kube.OPERATOR_LABELS, kube.PREVIOUS_TAG))
    kube.kubectl("delete", "pods", "--all", "-n", app.namespace)
    after = app.journal.next_reign(term)
    app.wait_ready()
    assert sidecar_tags(app) == {kube.TAG}
    kube.until("the status shows the new term", lambda: app.status().get("term") == after.term)
