"""Simulates the StatefulSet controller and the kubelets for an API server that has neither."""

import threading
import time

from support.apiserver import ApiServer
from support.waiting import until

LABELS = {"app": "nodes"}
MERGE = "application/merge-patch+json"


class Controller:
    """Creates the pods of an OnDelete StatefulSet, and reports their status as a kubelet would.

    A deleted pod is recreated with the current revision. The quorum's processes are not affected.
    """

    def __init__(self, api: ApiServer, namespace: str) -> None:
        self.api = api
        self.revision = "one"
        self.broken: set[str] = set()
        """Pods that never run."""
        self.hosts: dict[str, str] = {}
        """Pod -> the host on which it is created. By default, each pod has its own."""
        self.order: list[str] = []
        """The names of the pods in creation order."""
        self._pods = f"/api/v1/namespaces/{namespace}/pods"
        self._sets = f"/apis/apps/v1/namespaces/{namespace}/statefulsets"
        self._uid = ""
        self._making = threading.Lock()
        """Held while a pod is created, so that ``revisions`` returns a pod only after it is in ``order``."""
        self._end = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def start(self) -> None:
        """Create the StatefulSet and its pods."""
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
        """Stop the controller thread."""
        self._end.set()
        self._thread.join()

    def roll_out(self, revision: str) -> None:
        """Set the revision that all pods should have."""
        self.revision = revision
        status = {"replicas": 3, "observedGeneration": 1, "updateRevision": revision}
        self.api.request("PATCH", f"{self._sets}/node/status", {"status": status}, content=MERGE)

    def revisions(self) -> list[str]:
        """Return the revision of each pod, by ordinal."""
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
        spec = {"nodeName": self.hosts.get(name, f"host-{name[-1]}"), "containers": [{"name": "node", "image": "node"}]}
        spec["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": f"data-{name}"}}]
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
