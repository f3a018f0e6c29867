"""Installations on different volume types: draining each host in turn, and volumes that ignore fsGroup."""

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from e2e.harness import kube
from e2e.harness.members import events
from e2e.harness.reigns import boottime_ms
from support.documented import type_in

pytestmark = [pytest.mark.slow, pytest.mark.alone]

WHERE = ("-n", kube.NAMESPACE)
INSTALL = ("upgrade", "--install", kube.RELEASE, str(kube.CHART), "--create-namespace")


def remove() -> None:
    """Remove the installation, its claims, and the cluster-scoped objects of the static manifests."""
    # Not `kube.uninstall`: without a Helm release, the LeaderQuorum whose end it awaits would stay.
    kube.run("helm", "uninstall", kube.RELEASE, *WHERE, "--wait", "--ignore-not-found", "--timeout", "120s")
    kube.kubectl("delete", "namespace", kube.NAMESPACE, "--ignore-not-found")
    kube.kubectl("delete", "clusterroles,clusterrolebindings,mutatingwebhookconfigurations", "-l", kube.MINE)
    kube.kubectl("delete", "crd", *kube.DEFINITIONS, "--ignore-not-found")


@pytest.fixture(scope="module")
def restored(images: None) -> Iterator[None]:
    """Restore the default installation at teardown, for the scenarios that follow."""
    yield
    remove()
    kube.install()
    kube.settle()


@pytest.fixture(autouse=True)
def nothing_installed(restored: None) -> None:
    """Make sure that LeaderLease is not installed when the test starts."""
    remove()


def status() -> Any:
    """Return the LeaderQuorum status, or an empty dict if there is none yet."""
    return (kube.get("leaderquorum", "default") or {}).get("status") or {}


def hosts() -> list[str]:
    """Return the hosts of the nodes, by ordinal."""
    return [pod["spec"].get("nodeName", "") for pod in kube.get("pods", *WHERE, "-l", kube.QUORUM_LABELS)]


def is_spread() -> bool:
    """Return whether each node is healthy on its own host, and the status reports it."""
    return sorted(hosts()) == sorted(kube.nodes()) and status().get("failuresTolerated") == 1


@pytest.mark.parametrize("storage_class", ["", kube.MOVABLE], ids=["bound", "movable"])
def test_lease_stays_available_after_host_drains_and_host_loss(storage_class: str, tmp_path: Path) -> None:
    kube.helm(*INSTALL, f"--set=node.persistence.storageClassName={storage_class}")
    assert sorted(hosts()) == sorted(kube.nodes())
    moved = events("NodeMoved")
    with kube.namespace(f"e2e-drains-{storage_class or 'bound'}") as space:
        app = kube.deploy(space, tmp_path / "app")
        for host in kube.nodes():
            kube.drain(host)
        kube.until("the nodes are spread", is_spread, kube.SETTLE_TIMEOUT_S, poll_s=0.5)
        assert bool(events("NodeMoved") - moved) == bool(storage_class)
        kube.settle()
        app.wait_ready()
        leader = app.leader()
        places = {pod["metadata"]["uid"]: pod["spec"]["nodeName"] for pod in app.pods()}
        # The leader's host, unless all candidates are there.
        host = max(kube.nodes(), key=lambda one: (set(places.values()) != {one}, places[leader.uid] == one))
        with kube.broken(("node", "kill", host), ("node", "start", host)):
            after_ms = boottime_ms() + 2 * kube.DURATION_S * 1000
            kube.until("a pod leads without that host", lambda: app.leader().at > after_ms)
            assert (app.leader().term == leader.term) == (host != leader.node)
        app.check()
        kube.settle()
    kube.forget([space])


@contextlib.contextmanager
def volumes_of_root(folder: Path) -> Iterator[None]:
    """Provide a volume that is writable only by root for each node's PVC."""
    names = [f"e2e-of-root-{ordinal}" for ordinal in range(3)]
    for ordinal, name in enumerate(names):
        (folder / name).mkdir(mode=0o755)
        spec = {
            "storageClassName": "standard",
            "accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": "1Gi"},
            "claimRef": {"namespace": kube.NAMESPACE, "name": f"data-leaderlease-node-{ordinal}"},
            "hostPath": {"path": str(folder / name), "type": "Directory"},
        }
        kube.apply({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec})
    try:
        yield
    finally:
        remove()
        kube.kubectl("delete", "persistentvolume", *names)


@pytest.mark.parametrize("tool", ["helm", "kubectl"])
def test_command_suggested_in_the_status_fixes_a_volume_that_ignores_fsgroup(tool: str, tmp_path: Path) -> None:
    def advice() -> str:
        conditions = status().get("conditions") or ()
        return next((one["message"] for one in conditions if one["reason"] == "VolumeNotWritable"), "")

    with volumes_of_root(tmp_path):
        if tool == "helm":
            kube.run("helm", *INSTALL, *WHERE)
        else:
            kube.kubectl("apply", "--validate=warn", "-k", str(kube.ROOT / "manifests"))
        command = kube.until("the LeaderQuorum names the cause", advice, poll_s=0.5).partition("To fix it: ")[2]
        assert command.startswith(tool)
        type_in(command)
        kube.settle()
