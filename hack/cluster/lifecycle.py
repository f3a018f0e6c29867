"""A whole cluster: starting it, and the environment in which tests use it."""

import contextlib
import os
import secrets
import shlex
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from cluster import certificates, cgroups, control_plane, images, ledger, network, nodes, programs
from cluster.api import Api
from cluster.layout import Cluster
from cluster.shell import ClusterError, say

CONSENT: Final = "leaderlease-tests-may-break-this-cluster"
"""The tests refuse a cluster that has no ConfigMap of this name in kube-system."""


def require_root() -> None:
    """Refuse any other user."""
    if os.geteuid() != 0:
        raise ClusterError("the test cluster needs root")


def prepare(folder: Path, version: str, size: int) -> Cluster:
    """Check the machine, install what is missing, and create the folder. From then on ``down`` has work to do."""
    require_root()
    cgroups.require_usable()
    programs.install_system_packages()
    if not folder.exists():  # otherwise the ledger has the better explanation
        network.require_free_addresses()
    ledger.begin(folder)
    return Cluster(folder, name=f"ll{secrets.token_hex(3)}", version=version, size=size)


def start(cluster: Cluster) -> None:
    """Start a prepared cluster, and wait until it can run pods."""
    tools(cluster.version, has_servers=True)
    programs.pod_programs()
    images.pause_archive()
    began = time.monotonic()
    certificates.create(cluster)
    network.create(cluster)
    control_plane.start(cluster)
    nodes.create(cluster)
    Api(cluster.pki).request("POST", "/api/v1/namespaces/kube-system/configmaps", {"metadata": {"name": CONSENT}})
    driver = shlex.join([sys.executable, str(control_plane.DRIVER), "--folder", str(cluster.folder)])
    (cluster.folder / "driver").write_text(f'#!/bin/sh\nexec {driver} "$@"\n')
    (cluster.folder / "driver").chmod(0o755)
    cluster.save()
    say(f"Kubernetes {cluster.version} is ready after {time.monotonic() - began:.0f} s; logs: {cluster.folder}/log")


@contextlib.contextmanager
def borrowed(folder: Path, version: str, size: int) -> Iterator[Cluster]:
    """Yield the cluster that is up. If there is none, start one and remove it afterwards."""
    if (folder / ledger.RECORD).exists():
        cluster = Cluster.load(folder)
        if cluster.version != version:
            raise ClusterError(f"Kubernetes {cluster.version} is up, not {version}: run `make cluster-down` first")
        control_plane.require_running(cluster)
        yield cluster
        return
    cluster = prepare(folder, version, size)
    try:
        start(cluster)
        yield cluster
    finally:
        ledger.remove_all(folder)


def tools(version: str, *, has_servers: bool) -> dict[str, str]:
    """Install Helm, and Kubernetes if asked, and return the variables by which tests find them."""
    path = f"{programs.helm(version)}:{os.environ.get('PATH', os.defpath)}"
    if not has_servers:
        return {"PATH": path}
    folder = programs.kubernetes(version)
    return {"PATH": f"{folder}:{path}", "KUBEBUILDER_ASSETS": str(folder)}


def environment(cluster: Cluster) -> dict[str, str]:
    """Return the variables by which tests, kubectl and Helm find the cluster."""
    return {
        **tools(cluster.version, has_servers=True),
        "KUBECONFIG": str(cluster.kubeconfig()),
        "E2E_DRIVER": str(cluster.folder / "driver"),
        "E2E_AUDIT_LOG": str(cluster.audit_log),
    }
