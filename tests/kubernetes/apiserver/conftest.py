"""Fixtures for the API server tests. All tests share one control plane, and each gets its own namespace."""

from collections.abc import Iterator
from itertools import count
from pathlib import Path

import pytest
import yaml

from leaderlease.client.blocking.client import Client, connect
from leaderlease.controller.kube.cache import WATCHED
from support.apiproxy import ApiProxy
from support.apiserver import ApiServer, binary
from support.mirror import QUORUM, World, serving, start
from support.operators import Replica
from support.prerequisites import require
from support.processes import Quorum
from support.seals import enforcing
from support.waiting import until

ROOT = Path(__file__).parents[3]
CRDS = sorted((ROOT / "manifests" / "crd").glob("*.yaml"))
_numbers = count(1)


@pytest.fixture(scope="session")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiServer]:
    """A running API server with the CRDs installed."""
    missing = [name for name in ("kube-apiserver", "etcd") if binary(name) is None]
    require(not missing, f"no {' and no '.join(missing)}")
    server = ApiServer(tmp_path_factory.mktemp("apiserver"))
    try:
        server.start()
        install_crds(server)
        yield server
    finally:
        server.stop()


def install_crds(server: ApiServer) -> None:
    """Apply every CRD and wait until it is served."""
    path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
    for file in CRDS:
        definition = yaml.safe_load(file.read_text())
        if server.version < (1, 30):
            definition["spec"]["versions"][0].pop("selectableFields", None)
        server.apply(definition, path)

    def are_served() -> bool:
        found = server.request("GET", path)["items"]
        conditions = [c for crd in found for c in crd.get("status", {}).get("conditions") or ()]
        return sum(c["type"] == "Established" and c["status"] == "True" for c in conditions) == len(CRDS)

    until("all definitions are served", are_served)


@pytest.fixture(scope="module", autouse=True)
def no_quorum_is_left(api: ApiServer) -> Iterator[None]:
    """Delete the module's LeaderQuorums, so that operators in later modules do not dial their fake endpoints."""
    yield
    api.request("DELETE", "/apis/leaderlease.dev/v1alpha1/leaderquorums")


@pytest.fixture
def namespace(api: ApiServer) -> str:
    """A fresh namespace."""
    name = f"shop-{next(_numbers)}"
    api.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}, "/api/v1/namespaces")
    return name


@pytest.fixture(scope="module")
def quorum(tmp_path_factory: pytest.TempPathFactory, api: ApiServer) -> Iterator[Quorum]:
    """Three running nodes and their LeaderQuorum object."""
    with serving(Quorum(tmp_path_factory.mktemp("quorum"), auto_declare=False), api, QUORUM) as nodes:
        yield nodes


@pytest.fixture
def replicas(api: ApiServer, quorum: Quorum, tmp_path: Path) -> Iterator[list[Replica]]:
    """The operator processes that a test has started with ``start``. They are stopped after the test."""
    running: list[Replica] = []
    yield running
    for replica in running:
        if replica.process.poll() is None:
            replica.stop()


@pytest.fixture
def operator(api: ApiServer, replicas: list[Replica], tmp_path: Path) -> Replica:
    """An active operator replica."""
    replica = start(api, replicas, tmp_path)
    until("it writes", lambda: replica.is_active)
    return replica


@pytest.fixture
def policy(api: ApiServer) -> Iterator[None]:
    """The chart's admission policies."""
    with enforcing(api):
        yield


@pytest.fixture
def own_operator(api: ApiServer, replicas: list[Replica], tmp_path: Path, namespace: str) -> Replica:
    """An active operator replica that sees only the test's namespace, so that its metrics count no earlier test."""
    replica = start(api, replicas, tmp_path, "--watch-namespace", namespace)
    until("it writes", lambda: replica.is_active)
    return replica


@pytest.fixture
def proxy(api: ApiServer, replicas: list[Replica], tmp_path: Path) -> Iterator[ApiProxy]:
    """A proxy in front of the API server. It stops after the replicas that use it."""
    made = ApiProxy(api, tmp_path / "proxy", f"proxied-{next(_numbers)}")
    yield made
    for replica in replicas:
        replica.stop()
    made.stop()


@pytest.fixture
def proxied(api: ApiServer, replicas: list[Replica], proxy: ApiProxy, tmp_path: Path) -> Replica:
    """An active operator replica behind the proxy, with its watches open and periodic resync disabled."""
    replica = start(api, replicas, tmp_path, "--resync", "86400", kubeconfig=proxy.kubeconfig)
    until("it is active", lambda: replica.is_active)
    until("its watches are open", lambda: sum(seen.is_watch for seen in proxy.seen) >= len(WATCHED))
    return replica


@pytest.fixture
def client(quorum: Quorum) -> Iterator[Client]:
    """A client of the quorum."""
    with connect(quorum.endpoints) as one:
        yield one


@pytest.fixture
def world(api: ApiServer, namespace: str) -> World:
    """Helpers for creating and reading Kubernetes objects in a fresh namespace."""
    return World(api, namespace)
