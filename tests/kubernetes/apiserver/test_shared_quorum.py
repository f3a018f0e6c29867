"""An operator leaves the declarations and token keys of another Kubernetes cluster alone, until it takes them over."""

import asyncio
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

import leaderlease
from apiserver.conftest import install_crds
from compat.mixed import LATEST, mixed_quorum, restart_as
from leaderlease.client.blocking.client import Client, connect
from leaderlease.client.queries import declare_spec
from leaderlease.wire.session import Spec
from support.apiproxy import ApiProxy
from support.apiserver import ApiServer
from support.mirror import GROUP, World, announce, declared, serving, start
from support.operators import Replica, condition
from support.processes import Quorum
from support.releases import unpack
from support.waiting import until

QUORUM = "shared"
RECEIVED = "received the token signing keys"

pytestmark = pytest.mark.timeout(300)


class Site:
    """A cluster whose operator uses the shared quorum."""

    def __init__(self, api: ApiServer, namespace: str, home: Path, replicas: list[Replica]) -> None:
        self.api, self._home, self._replicas = api, home, replicas
        self.world = World(api, namespace, QUORUM)
        self.uid = api.get("/api/v1/namespaces/kube-system")["metadata"]["uid"]

    def start(self, *options: str, kubeconfig: Path | None = None) -> Replica:
        options = ("--watch-namespace", self.world.namespace, *options)
        replica = start(self.api, self._replicas, self._home, *options, quorum=QUORUM, kubeconfig=kubeconfig)
        until("it is active", lambda: replica.is_active)
        return replica

    def declare(self, *names: str) -> None:
        for name in names:
            self.world.apply(name)
        until("they are declared", lambda: all(declared(self.world, name) for name in names))

    def condition(self, kind: str) -> str:
        return condition(self.api.get(f"{GROUP}/leaderquorums/{QUORUM}"), kind)[1]

    def take_over(self, mark: str) -> None:
        patch = {"metadata": {"annotations": {"leaderlease.dev/take-over": mark}}}
        self.api.request("PATCH", f"{GROUP}/leaderquorums/{QUORUM}", patch, content="application/merge-patch+json")


@pytest.fixture
def nodes(api: ApiServer, tmp_path: Path) -> Iterator[Quorum]:
    with serving(Quorum(tmp_path / "quorum", 1, auto_declare=False), api, QUORUM) as made:
        yield made


@pytest.fixture
def running(nodes: Quorum) -> Iterator[list[Replica]]:
    started: list[Replica] = []
    yield started
    for replica in started:
        replica.stop()


@pytest.fixture
def admin(nodes: Quorum) -> Iterator[Client]:
    with connect(nodes.endpoints) as one:
        yield one


@pytest.fixture
def east(api: ApiServer, namespace: str, tmp_path: Path, running: list[Replica]) -> Site:
    return Site(api, namespace, tmp_path, running)


@pytest.fixture
def west(nodes: Quorum, namespace: str, tmp_path: Path, running: list[Replica]) -> Iterator[Site]:
    """A second cluster, with a namespace of the same name."""
    (tmp_path / "west").mkdir()
    api = ApiServer(tmp_path / "west")
    with ExitStack() as stack:
        stack.callback(api.stop)
        api.start()
        install_crds(api)
        api.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}, "/api/v1/namespaces")
        announce(nodes, api, QUORUM)
        yield Site(api, namespace, tmp_path, running)
        for replica in running:
            replica.stop()


def marks(admin: Client, site: Site) -> dict[str, str]:
    found = admin.declared(f"{site.world.namespace}/")
    return {name.partition("/")[2]: spec.source_cluster for name, spec in found.items()}


@pytest.mark.slow
def test_two_clusters_share_a_quorum_until_one_takes_over(east: Site, west: Site, admin: Client) -> None:
    first = east.start()
    east.declare("east", "both")
    until("the nodes have the keys of the east", lambda: RECEIVED in first.output)
    west.world.apply("both", leaseDuration="20s")
    second = west.start("--namespace", "west")
    west.declare("west", "brief")
    west.world.delete("brief")
    until("it withdraws its own", lambda: "brief: withdrawn" in second.output)
    assert ("east: withdrawn" in second.output, RECEIVED in second.output) == (False, False)

    until("the keys are reported", lambda: west.condition("TokenKeysStale") == "OtherCluster")
    assert west.condition("SharedQuorum") == "OtherCluster"
    assert condition(west.world.lease("both"), "Stalled") == ("True", "OtherCluster")
    assert marks(admin, east) == {"east": east.uid, "both": east.uid, "west": west.uid}
    assert admin.declaration(f"{east.world.namespace}/both").spec.duration_ms != 20_000
    assert second.output.count(f"leaderlease.dev/take-over={east.uid}") == 2

    first.stop()
    west.take_over(east.uid)
    until("the west has all", lambda: marks(admin, west) == {"both": west.uid, "west": west.uid})
    until("it has replaced the keys", lambda: RECEIVED in second.output)
    until("nothing is reported", lambda: (west.condition("SharedQuorum"), west.condition("TokenKeysStale")) == ("", ""))
    until("the spec applies", lambda: declared(west.world, "both"))


@pytest.mark.slow
def test_standby_of_another_cluster_says_why_it_is_not_active(
    east: Site, west: Site, tmp_path: Path, running: list[Replica]
) -> None:
    east.start()
    east.declare("east")
    waiting = start(west.api, running, tmp_path, quorum=QUORUM)
    until("it names the flag", lambda: "--namespace" in waiting.output and east.uid in waiting.output)


def test_operator_adopts_what_it_has_a_leaderlease_for_and_keeps_the_rest(
    east: Site, admin: Client, nodes: Quorum
) -> None:
    for name, mark in {"adopted": "", "unmarked": "", "taken": "other", "far": "other", "gone": east.uid}.items():
        declare_for(nodes, f"{east.world.namespace}/{name}", mark)
    east.world.apply("adopted")
    east.world.apply("taken")
    east.start()
    left = {"adopted": east.uid, "unmarked": "", "taken": "other", "far": "other"}
    until("it is reported", lambda: condition(east.world.lease("taken"), "Stalled") == ("True", "OtherCluster"))
    until("the quorum is reported", lambda: east.condition("SharedQuorum") == "OtherCluster")
    east.world.delete("taken")
    east.world.delete("adopted")
    del left["adopted"]
    until("only its own are withdrawn", lambda: marks(admin, east) == left)

    east.take_over("other")
    until("the other cluster's are withdrawn", lambda: marks(admin, east) == {"unmarked": ""})
    until("the last one is reported", lambda: east.condition("SharedQuorum") == "Unmarked")
    east.take_over("unmarked")
    until("none is left", lambda: (marks(admin, east), east.condition("SharedQuorum")) == ({}, ""))


@pytest.mark.slow
def test_operator_that_may_not_read_its_cluster_works_and_says_so(
    east: Site, admin: Client, nodes: Quorum, tmp_path: Path
) -> None:
    declare_for(nodes, f"{east.world.namespace}/far", "other")
    with ExitStack() as stack:
        proxy = ApiProxy(east.api, tmp_path / "proxy", "limited")
        stack.callback(proxy.stop)
        refusal = proxy.refuse(1_000, 403, lambda method, path: path.startswith("/api/v1/namespaces/kube-system"))
        replica = east.start("--resync", "2", kubeconfig=proxy.kubeconfig)
        stack.callback(replica.stop)
        east.declare("kept", "brief")
        east.world.delete("brief")
        until("it withdraws its own", lambda: marks(admin, east) == {"kept": "", "far": "other"})
        until("it is reported", lambda: east.condition("SharedQuorum") == "Unreadable")
        refusal.left = 0
        until("it marks", lambda: marks(admin, east) == {"kept": east.uid, "far": "other"})


@pytest.mark.slow
def test_operators_manage_all_through_an_upgrade_and_a_rollback(api: ApiServer, namespace: str, tmp_path: Path) -> None:
    old, replicas = unpack(LATEST), []
    site = Site(api, namespace, tmp_path, replicas)
    with mixed_quorum(tmp_path / "quorum", [old] * 3) as nodes, connect(nodes.endpoints) as admin, ExitStack() as stack:
        announce(nodes, api, QUORUM)
        stack.callback(api.request, "DELETE", f"{GROUP}/leaderquorums/{QUORUM}")
        replica = site.start("--resync", "2")
        stack.callback(replica.stop)
        site.declare("kept", "deleted", "brief")
        site.world.delete("brief")
        until("old nodes lose only that one", lambda: marks(admin, site) == {"kept": "", "deleted": ""})
        assert admin.declaration(f"{namespace}/kept").generation == 1

        for number, node in enumerate(nodes.nodes):
            restart_as(nodes, node)
            site.declare(f"mixed-{number}")
            site.world.delete(f"mixed-{number}")
        until("all are marked", lambda: marks(admin, site) == {"kept": site.uid, "deleted": site.uid})
        assert (site.condition("TokenKeysStale"), replica.stop()) == ("", 0)

        site.world.delete("deleted")
        for node in nodes.nodes:
            restart_as(nodes, node, old)
        earlier = Replica(api, tmp_path, "earlier", ("--lease-quorum", QUORUM), code=old)
        stack.callback(earlier.stop)
        site.world.apply("kept", mode="Paused")
        until("it withdraws a marked one", lambda: list(marks(admin, site)) == ["kept"])
        until("it changes a marked one", lambda: admin.declaration(f"{namespace}/kept").spec.mode == "Paused")
        until("it replaces marked keys", lambda: RECEIVED in earlier.output)


def declare_for(nodes: Quorum, name: str, mark: str) -> None:
    async def write() -> None:
        async with leaderlease.connect(nodes.endpoints) as client:
            await declare_spec(client, name, Spec(1_000, source="kubernetes", source_cluster=mark))

    asyncio.run(write())
