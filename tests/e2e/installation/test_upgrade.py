"""Upgrades from the last release to the current version, and rolls the upgrade back.

The earlier chart and images are built from that release's commit. Every pod is labeled with its chart version, so every
pod is replaced.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import yaml

from e2e.harness import kube
from e2e.harness.journal import Line
from e2e.harness.kube import App, Deploy
from e2e.harness.reigns import boottime_ms
from support.releases import RELEASES, unpack

PARTS_MIN = 5
"""The minimum number of node and operator pods."""

pytestmark = [pytest.mark.slow, pytest.mark.alone]


@dataclass(frozen=True)
class Chart:
    """A chart with its version and CRD schemas."""

    path: Path
    version: str
    definitions: dict[str, Any]


def chart(path: Path) -> Chart:
    """Read a chart."""
    version = yaml.safe_load(kube.run("helm", "show", "chart", str(path)))["version"]
    bodies = kube.template(path, "-s", "templates/crds.yaml")
    return Chart(path, version, {body["metadata"]["name"]: schemas(body) for body in bodies})


def schemas(definition: Any) -> dict[str, Any]:
    """Return the schema of each version of a CRD."""
    return {version["name"]: version["schema"] for version in definition["spec"]["versions"]}


@pytest.fixture(scope="module")
def previous(installed: None) -> Iterator[Chart]:
    """Install the last release on new disks, and restore the current version at teardown."""
    source = unpack(RELEASES[-1]).root
    package = source / "charts" / "leaderlease"
    kube.build_images(source, kube.PREVIOUS_TAG)
    kube.remove_everything()
    try:
        kube.install(package)
        kube.settle()
        yield chart(package)
    finally:
        kube.uninstall()
        kube.install()
        kube.settle()


def test_leader_keeps_lease_during_upgrade_and_rollback(previous: Chart, deploy: Deploy) -> None:
    """The upgrade and the rollback each replace every node and operator pod."""
    present, before = chart(kube.CHART), kube.current_revision()
    assert present.version != previous.version
    assert_runs(previous)
    app = deploy()
    lease = app.leaderlease()

    leader, began = app.leader(), boottime_ms()
    kube.install()
    kube.settle()
    assert_runs(present)
    assert_goes_on(app, leader, began)

    app.force_delete(leader.pod)
    after = app.journal.next_reign(leader.term)
    kube.until("the status shows it", lambda: app.status().get("term") == after.term)
    app.wait_ready()

    leader, began = app.leader(), boottime_ms()
    kube.roll_back(before)
    kube.settle()
    assert_runs(previous)
    assert_goes_on(app, leader, began)
    kept = app.leaderlease()
    assert (kept["metadata"]["uid"], kept["spec"]) == (lease["metadata"]["uid"], lease["spec"])


def assert_runs(expected: Chart) -> None:
    """Assert that the pods and the CRD schemas match the given chart."""
    mark = f"leaderlease-{expected.version}"
    # The CronJob may have left a pod of the other version.
    selector = f"app.kubernetes.io/instance={kube.RELEASE},!batch.kubernetes.io/job-name"
    found = kube.get("pods", "-n", kube.NAMESPACE, "-l", selector)
    pods = [pod for pod in found if "deletionTimestamp" not in pod["metadata"]]
    assert len(pods) >= PARTS_MIN
    assert {pod["metadata"]["labels"]["helm.sh/chart"] for pod in pods} == {mark}
    for name in kube.DEFINITIONS:
        definition = kube.get("crd", name)
        assert definition["metadata"]["labels"]["helm.sh/chart"] == mark
        assert schemas(definition) == expected.definitions[name]


def assert_goes_on(app: App, leader: Line, since_ms: float) -> None:
    """Assert that the leader kept its term without interruption."""
    now = app.leader()
    assert (now.uid, now.term) == (leader.uid, leader.term)
    app.assert_uninterrupted(leader, since_ms)
