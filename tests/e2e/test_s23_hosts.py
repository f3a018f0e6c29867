"""Installations on other volumes: each host is drained in turn, and volumes that ignore fsGroup are explained."""

import contextlib
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from support import e2e
from support.documented import type_in
from support.e2e_journal import boottime_ms
from support.e2e_members import events
from support.e2e_promise import watching
from support.e2e_report import Report

pytestmark = [pytest.mark.e2e, pytest.mark.alone, pytest.mark.nightly, pytest.mark.timeout(900)]

WHERE = ("-n", e2e.NAMESPACE)
INSTALL = ("upgrade", "--install", e2e.RELEASE, str(e2e.CHART), "--create-namespace")


def remove() -> None:
    """Remove the installation with its claims, and what the static manifests have outside its namespace."""
    e2e.uninstall()
    e2e.kubectl("delete", "namespace", e2e.NAMESPACE, "--ignore-not-found")
    e2e.kubectl("delete", "clusterroles,clusterrolebindings,mutatingwebhookconfigurations", "-l", e2e.MINE)
    e2e.kubectl("delete", "crd", *e2e.DEFINITIONS, "--ignore-not-found")


@pytest.fixture(scope="module")
def restored(images: None) -> Iterator[None]:
    """Leave the usual installation for the next scenarios."""
    yield
    remove()
    e2e.install()
    e2e.settle()


@pytest.fixture(autouse=True)
def nothing_installed(restored: None) -> None:
    """Begin without an installation."""
    remove()


def status() -> Any:
    """Return the status of the LeaderQuorum; empty while there is none."""
    return (e2e.get("leaderquorum", "default") or {}).get("status") or {}


def hosts() -> list[str]:
    """Return the hosts of the nodes, by ordinal."""
    return [pod["spec"].get("nodeName", "") for pod in e2e.get("pods", *WHERE, "-l", e2e.QUORUM_LABELS)]


def drain(host: str) -> None:
    """Drain a host, and make it available again at once, as an upgrade of Kubernetes does."""
    try:
        e2e.kubectl("drain", host, "--ignore-daemonsets", "--delete-emptydir-data")
    finally:
        e2e.kubectl("uncordon", host)


def is_spread() -> bool:
    """Return whether each node is healthy on its own host, and the status says so."""
    return sorted(hosts()) == sorted(e2e.nodes()) and status().get("failuresTolerated") == 1


@pytest.mark.parametrize("storage_class", ["", e2e.MOVABLE], ids=["bound", "movable"])
def test_leaders_continue_after_drains_and_the_loss_of_a_host(
    storage_class: str, tmp_path: Path, report: Report
) -> None:
    e2e.helm(*INSTALL, f"--set=node.persistence.storageClassName={storage_class}")
    assert sorted(hosts()) == sorted(e2e.nodes())
    moved = events("NodeMoved")
    with e2e.namespace(f"e2e-drains-{storage_class or 'bound'}") as space, watching() as watch:
        app = e2e.deploy(space, tmp_path / "app")
        for host in e2e.nodes():
            drain(host)
        began = time.monotonic()
        e2e.until("the nodes are spread", is_spread, e2e.SETTLE_TIMEOUT_S, poll_s=0.5)
        report.add(f"23 spread after drains, {storage_class or 'bound'}", seconds=round(time.monotonic() - began, 1))
        assert bool(events("NodeMoved") - moved) == bool(storage_class)
        e2e.settle()
        app.wait_ready()
        leader = app.leader()
        places = {pod["metadata"]["uid"]: pod["spec"]["nodeName"] for pod in app.pods()}
        # The leader's host, unless all candidates are there.
        host = max(e2e.nodes(), key=lambda one: (set(places.values()) != {one}, places[leader.uid] == one))
        with e2e.broken(("node", "kill", host), ("node", "start", host)):
            after_ms = boottime_ms() + 2 * app.duration_s * 1000
            e2e.until("a pod leads without that host", lambda: app.leader().at > after_ms)
            assert (app.leader().term == leader.term) == (host != leader.node)
        app.journal.check()
        watch.weigh(app.holdings()).check()
        e2e.settle()
    e2e.forget([space])


@contextlib.contextmanager
def volumes_of_root(folder: Path) -> Iterator[None]:
    """Provide a volume for each node's claim, to which only root may write."""
    names = [f"e2e-of-root-{ordinal}" for ordinal in range(3)]
    for ordinal, name in enumerate(names):
        (folder / name).mkdir(mode=0o755)
        spec = {
            "storageClassName": "standard",
            "accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": "1Gi"},
            "claimRef": {"namespace": e2e.NAMESPACE, "name": f"data-leaderlease-node-{ordinal}"},
            "hostPath": {"path": str(folder / name), "type": "Directory"},
        }
        e2e.apply({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec})
    try:
        yield
    finally:
        remove()
        e2e.kubectl("delete", "persistentvolume", *names)


@pytest.mark.parametrize("tool", ["helm", "kubectl"])
def test_volumes_that_ignore_fs_group_are_reported_with_a_command_that_helps(
    tool: str, tmp_path: Path, report: Report
) -> None:
    def advice() -> str:
        conditions = status().get("conditions") or ()
        return next((one["message"] for one in conditions if one["reason"] == "VolumeNotWritable"), "")

    with volumes_of_root(tmp_path):
        if tool == "helm":
            e2e.run("helm", *INSTALL, *WHERE)
        else:
            e2e.kubectl("apply", "--validate=warn", "-k", str(e2e.ROOT / "manifests"))
        began = time.monotonic()
        command = e2e.until("the LeaderQuorum names the cause", advice, poll_s=0.5).partition("To fix it: ")[2]
        report.add(f"23 fsGroup is named, {tool}", seconds=round(time.monotonic() - began, 1))
        assert command.startswith(tool)
        type_in(command)
        e2e.settle()
