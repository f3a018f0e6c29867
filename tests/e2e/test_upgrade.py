"""Each earlier release is upgraded to the present one, and rolled back.

Its chart and images come from its commit. Every pod carries the version of its chart, so every pod is replaced.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import yaml

from e2e.harness import kube
from e2e.harness.journal import Line, boottime_ms
from e2e.harness.kube import App, Deploy
from e2e.harness.report import Report
from support.releases import RELEASES, Release, unpack

PARTS_MIN = 5
"""Pods of nodes and operator."""

pytestmark = [pytest.mark.e2e, pytest.mark.alone, pytest.mark.nightly, pytest.mark.timeout(900)]


@dataclass(frozen=True)
class Chart:
    """A chart, and what it shows for."""

    path: Path
    version: str
    definitions: dict[str, Any]


def chart(path: Path) -> Chart:
    """Read a chart."""
    version = yaml.safe_load(kube.run("helm", "show", "chart", str(path)))["version"]
    bodies = kube.template(path, "-s", "templates/crds.yaml")
    return Chart(path, version, {body["metadata"]["name"]: schemas(body) for body in bodies})


def schemas(definition: Any) -> dict[str, Any]:
    """Return the schema of each version of a definition."""
    return {version["name"]: version["schema"] for version in definition["spec"]["versions"]}


@pytest.fixture(scope="module", params=RELEASES, ids=str)
def release(request: pytest.FixtureRequest) -> Release:
    """Each earlier release."""
    return request.param


@pytest.fixture(scope="module")
def previous(installed: None, release: Release) -> Iterator[Chart]:
    """Install a release on new disks, because other scenarios leave a newer format. Afterwards, the present one."""
    source = unpack(release).root
    package = source / "charts" / "leaderlease"
    kube.build_images(source, kube.PREVIOUS_TAG)
    kube.uninstall()
    kube.kubectl("delete", "namespace", kube.NAMESPACE)
    kube.kubectl("delete", "crd", *kube.DEFINITIONS)
    try:
        kube.install(package)
        kube.settle()
        yield chart(package)
    finally:
        kube.uninstall()
        kube.install()
        kube.settle()


def test_an_upgrade_and_the_way_back_keep_leases(
    release: Release, previous: Chart, deploy: Deploy, report: Report
) -> None:
    """Every pod is replaced twice, and the leader goes on in its term without a break."""
    present, before = chart(kube.CHART), kube.current_revision()
    assert present.version != previous.version
    assert_runs(previous)
    app = deploy(3.0)
    lease = app.leaderlease()

    leader, began = app.leader(), boottime_ms()
    upgrade_s = kube.install()
    kube.settle()
    assert_runs(present)
    assert_goes_on(app, leader, began)

    app.force_delete(leader.pod)
    after = app.journal.next_reign(leader.term, app.duration_s + 10)
    kube.until("the status shows it", lambda: app.status().get("term") == after.term)
    app.wait_ready()

    leader, began = app.leader(), boottime_ms()
    rollback_s = kube.roll_back(before)
    kube.settle()
    assert_runs(previous)
    assert_goes_on(app, leader, began)
    kept = app.leaderlease()
    assert (kept["metadata"]["uid"], kept["spec"]) == (lease["metadata"]["uid"], lease["spec"])
    report.add(
        f"upgrade from {release}",
        present=present.version,
        leases_lost=0,
        upgrade_s=round(upgrade_s, 1),
        rollback_s=round(rollback_s, 1),
    )


def assert_runs(expected: Chart) -> None:
    """Pods are of a chart, and definitions have its schemas."""
    mark = f"leaderlease-{expected.version}"
    found = kube.get("pods", "-n", kube.NAMESPACE, "-l", f"app.kubernetes.io/instance={kube.RELEASE}")
    pods = [pod for pod in found if "deletionTimestamp" not in pod["metadata"]]
    assert len(pods) >= PARTS_MIN
    assert {pod["metadata"]["labels"]["helm.sh/chart"] for pod in pods} == {mark}
    for name in kube.DEFINITIONS:
        definition = kube.get("crd", name)
        assert definition["metadata"]["labels"]["helm.sh/chart"] == mark
        assert schemas(definition) == expected.definitions[name]


def assert_goes_on(app: App, leader: Line, since_ms: float) -> None:
    """The leader went on in its term, without a break."""
    now = app.leader()
    assert (now.uid, now.term) == (leader.uid, leader.term)
    app.assert_uninterrupted(leader, since_ms)
