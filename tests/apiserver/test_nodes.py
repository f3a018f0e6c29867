"""The operator restarts the nodes of its own quorum at a real API server; a small controller stands for the others."""

import asyncio
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

import leaderlease
from leaderlease.local.quorum import LocalQuorum
from support.apiserver import ApiServer
from support.mirror import GROUP, serving, start
from support.operators import Replica, condition
from support.waiting import until

QUORUM = "restarted"
LABELS = {"app": "nodes"}
MERGE = "application/merge-patch+json"

pytestmark = [pytest.mark.apiserver, pytest.mark.timeout(300)]


class Controller:
    """Makes the pods of a StatefulSet, as OnDelete wants it, and says what a kubelet would say.

    A pod that is gone is made anew with the present revision. The processes of the quorum are not touched.
    """

    def __init__(self, api: ApiServer, namespace: str) -> None:
        self.api = api
        self.revision = "one"
        self.broken: set[str] = set()
        """Pods that never run."""
        self.order: list[str] = []
        """Names of the pods in the order in which they were made."""
        self._pods = f"/api/v1/namespaces/{namespace}/pods"
        self._sets = f"/apis/apps/v1/namespaces/{namespace}/statefulsets"
        self._uid = ""
        self._making = threading.Lock()
        """Held while a pod is made, so that a pod is seen only once ``order`` has it."""
        self._end = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def start(self) -> None:
        """Create the StatefulSet, and its pods."""
        template = {"metadata": {"labels": LABELS}, "spec": {"containers": [{"name": "node", "image": "node"}]}}
        spec = {
            "replicas": 3,
            "serviceName": "node",
            "selector": {"matchLabels": LABELS},
            "template": template,
            "updateStrategy": {"type": "OnDelete"},
        }
        metadata = {"name": "node", "annotations": {"leaderlease.dev/update-from": "0"}}
        body = {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata, "spec": spec}
        self._uid = self.api.request("POST", self._sets, body)["metadata"]["uid"]
        self.roll_out("one")
        self._thread.start()
        until("three pods", lambda: len(self.order) == 3)

    def stop(self) -> None:
        """End it."""
        self._end.set()
        self._thread.join()

    def roll_out(self, revision: str) -> None:
        """Say that all pods should have another revision."""
        self.revision = revision
        status = {"replicas": 3, "observedGeneration": 1, "updateRevision": revision}
        self.api.request("PATCH", f"{self._sets}/node/status", {"status": status}, content=MERGE)

    def revisions(self) -> list[str]:
        """Return those of the pods, by ordinal."""
        with self._making:
            pods = [self.api.get(f"{self._pods}/node-{i}") for i in range(3)]
        return [pod["metadata"]["labels"]["controller-revision-hash"] if pod else "" for pod in pods]

    def _run(self) -> None:
        while not self._end.wait(0.1):
            for i in range(3):
                if self.api.get(f"{self._pods}/node-{i}") is None:
                    with self._making:
                        self._make(f"node-{i}")

    def _make(self, name: str) -> None:
        owner = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "node", "uid": self._uid, "controller": True}
        labels = {**LABELS, "controller-revision-hash": self.revision}
        metadata = {"name": name, "labels": labels, "ownerReferences": [owner]}
        spec = {"nodeName": f"host-{name[-1]}", "containers": [{"name": "node", "image": "node"}]}
        spec["terminationGracePeriodSeconds"] = 0
        self.api.request("POST", self._pods, {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
        is_broken = name in self.broken
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        state = {"waiting": {"reason": "ImagePullBackOff"}} if is_broken else {"running": {"startedAt": now}}
        container = {
            "name": "node",
            "image": "node",
            "imageID": "",
            "restartCount": 0,
            "ready": not is_broken,
            "state": state,
        }
        ready = {"type": "Ready", "status": "False" if is_broken else "True", "lastTransitionTime": now}
        status = {"phase": "Running", "conditions": [ready], "containerStatuses": [container]}
        self.api.request("PATCH", f"{self._pods}/{name}/status", {"status": status}, content=MERGE)
        self.order.append(name)


@pytest.fixture
def controller(api: ApiServer, namespace: str) -> Iterator[Controller]:
    """Pods of revision ``one``."""
    found = Controller(api, namespace)
    found.start()
    yield found
    found.stop()


@pytest.fixture
def nodes(api: ApiServer, namespace: str, controller: Controller, tmp_path: Path) -> Iterator[LocalQuorum]:
    """The quorum, and the operator that looks after it."""
    replicas: list[Replica] = []
    with serving(LocalQuorum(tmp_path / "quorum", auto_declare=False), api, QUORUM) as found:
        try:
            options = ("--nodes", "node", "--namespace", namespace, "--compact-threshold", "5")
            replica = start(api, replicas, tmp_path, *options, quorum=QUORUM)
            until("it writes", lambda: replica.is_active)
            yield found
        finally:
            for one in replicas:
                one.stop()


def updated(api: ApiServer) -> tuple[str, str]:
    """Return what the LeaderQuorum says of the update."""
    return condition(api.get(f"{GROUP}/leaderquorums/{QUORUM}"), "NodesUpdated")


def test_nodes_restart_in_turn(api: ApiServer, namespace: str, controller: Controller, nodes: LocalQuorum) -> None:
    """The highest first; none while one that has restarted does not run; and the one that does not run, before all."""
    clusters = f"/api/v1/namespaces/{namespace}/configmaps/node-clusters"
    known = until("the cluster is remembered", lambda: api.get(clusters))
    quorum = f"{GROUP}/leaderquorums/{QUORUM}"
    status = until("the status is written", lambda: api.get(quorum).get("status"))
    assert known["data"]["clusters"].split() == [status["clusterUID"]]
    until("all is told", lambda: updated(api) == ("True", "AsWanted"))
    controller.order.clear()
    controller.broken.add("node-2")
    controller.roll_out("two")
    until("the first has restarted", lambda: controller.revisions() == ["one", "one", "two"])
    until("it is told", lambda: updated(api) == ("False", "Updating"))
    controller.broken.clear()
    controller.roll_out("three")
    until("all have restarted", lambda: controller.revisions() == ["three"] * 3)
    assert controller.order == ["node-2", "node-2", "node-1", "node-0"]
    until("it is told", lambda: updated(api) == ("True", "AsWanted"))


def test_no_restart_costs_the_majority(api: ApiServer, controller: Controller, nodes: LocalQuorum) -> None:
    """One member is away, though its pod looks well: no other restarts before it is back."""
    until("all is told", lambda: updated(api) == ("True", "AsWanted"))
    away = nodes.nodes[0]
    nodes.kill(away)
    quorum = f"{GROUP}/leaderquorums/{QUORUM}"
    until("it is seen", lambda: api.get(quorum)["status"]["healthy"] == 2)
    controller.order.clear()
    controller.roll_out("two")
    until("the others wait", lambda: updated(api) == ("False", "Waiting"))
    assert controller.order == ["node-0"], "it took no part, so it was free to restart"
    nodes.start_node(away)
    nodes.wait_ready()
    until("all have restarted", lambda: controller.revisions() == ["two"] * 3)
    assert controller.order == ["node-0", "node-2", "node-1"]


def test_vacant_leases_are_compacted(api: ApiServer, nodes: LocalQuorum) -> None:
    """At the threshold, the operator has them dropped and posts an Event."""
    endpoints = api.get(f"{GROUP}/leaderquorums/{QUORUM}")["spec"]["endpoints"]
    events = "/api/v1/namespaces/default/events?fieldSelector=reason%3DQuorumCompacted"

    async def scenario() -> None:
        async with leaderlease.connect(endpoints) as client:
            for name in (f"jobs/day-{day}" for day in range(5)):
                await client.declare(name, duration=30)
                await (await client.acquire(name, "job")).release()
            await asyncio.to_thread(until, "the Event is posted", lambda: api.get(events)["items"])
            members = await client.quorum.members()
            assert (members.epoch, members.vacant) == (2, 0)

    asyncio.run(scenario())
