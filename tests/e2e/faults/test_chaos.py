"""Every kind of fault once, in random order, with hundreds of leases, sixty sessions and an application with sidecars.

``E2E_SEED`` selects other faults than the fixed default.
"""

import os
import random
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

import pytest

from e2e.harness import kube
from e2e.harness.kube import App, Deploy
from e2e.harness.many import Crowd
from e2e.harness.reigns import boottime_ms

SEED = int(os.environ.get("E2E_SEED") or 1)
FAULT_S = (kube.DURATION_S / 3, kube.DURATION_S * 1.5)
"""The range for the random duration of a fault. Some faults end before a lease expires, and some afterwards."""

pytestmark = [pytest.mark.slow, pytest.mark.alone]


@dataclass
class Scene:
    """The workloads into which faults are injected.

    Attributes:
        cut_off: The UIDs of the pods that the current fault has isolated. Only they may lose a lease.
    """

    crowd: Crowd
    app: App
    dice: random.Random
    cut_off: set[str] = field(default_factory=set)

    def last(self, began_ms: float) -> None:
        """Sleep for the random duration of a fault."""
        kube.sleep_until(began_ms + self.dice.uniform(*FAULT_S) * 1000)

    def some_pod(self, labels: str, namespace: str) -> Any:
        """Return a random matching pod that is not terminating."""
        pods = [pod for pod in kube.get("pods", "-n", namespace, "-l", labels) if is_alive(pod)]
        return self.dice.choice(sorted(pods, key=lambda pod: str(pod["metadata"]["name"])))

    def clients(self) -> Any:
        """Return a random client pod. Each client pod runs a third of the sessions."""
        return self.some_pod("app=crowd", self.crowd.namespace)

    def leader_uid(self) -> str:
        """Return the UID of the application's leader pod, or a placeholder if there is none."""
        leader = self.app.journal.leader()
        return leader.uid if leader else "nobody"


def is_alive(pod: Any) -> bool:
    """Return whether the pod is not being deleted."""
    return "deletionTimestamp" not in pod["metadata"]


# --- faults --------------------------------------------------------------------------------------------------


def leaders_are_deleted_by_force(scene: Scene) -> None:
    """Force-delete the application's leader and one client pod. Their controllers replace them."""
    clients = scene.clients()["metadata"]["name"]
    leader = scene.app.leader().pod
    scene.app.force_delete(leader)
    kube.kubectl(
        *("delete", "pod", clients, "-n", scene.crowd.namespace, "--force", "--grace-period=0", "--wait=false")
    )


def leaders_are_killed(scene: Scene) -> None:
    """Kill all processes of the application's leader and of one client pod. The kubelet restarts them."""
    clients = scene.clients()["metadata"]["uid"]
    for uid in (scene.app.leader().uid, clients):
        kube.kill_processes(uid)


def node_loses_power(scene: Scene) -> None:
    """Power off a Kubernetes node with all its pods, including a quorum member."""
    name = scene.dice.choice(kube.nodes())
    with kube.broken(("node", "kill", name), ("node", "start", name)) as began:
        scene.last(began)


def node_is_cut_off(scene: Scene) -> None:
    """Isolate a Kubernetes node with all its pods, including a quorum member."""
    name = scene.dice.choice(kube.nodes())
    scene.cut_off = {pod["metadata"]["uid"] for pod in kube.get("pods", "-A", f"--field-selector=spec.nodeName={name}")}
    if scene.app.leader().uid in scene.cut_off:
        scene.app.may_lose()
    with kube.broken(("node", "partition", name), ("node", "heal", name)) as began:
        scene.last(began)


def api_server_is_away_and_leaders_are_killed(scene: Scene) -> None:
    """Kill the application's leader and one client pod while the API server is down."""
    clients = scene.clients()["metadata"]["uid"]
    with kube.broken(("api", "stop"), ("api", "start")) as began:
        for uid in (scene.leader_uid(), clients):
            kube.kill_processes(uid)
        scene.last(began)


def quorum_node_is_killed(scene: Scene) -> None:
    """Kill one of the three quorum members. The kubelet restarts it."""
    kube.kill_processes(scene.some_pod(kube.QUORUM_LABELS, kube.NAMESPACE)["metadata"]["uid"])


def quorum_is_restarted(scene: Scene) -> None:
    """Restart the quorum members one at a time."""
    kube.kubectl("rollout", "restart", kube.QUORUM, "-n", kube.NAMESPACE)
    kube.wait_restarted()


def application_is_rolled_out(scene: Scene) -> None:
    """Replace the application's pods one at a time, which causes a handover."""
    deployment = f"deployment/{scene.app.name}"
    kube.kubectl("rollout", "restart", deployment, "-n", scene.app.namespace)
    kube.kubectl("rollout", "status", deployment, "-n", scene.app.namespace, "--timeout=120s")


def operators_are_away(scene: Scene) -> None:
    """Kill both operator replicas and keep them down for a while."""
    with kube.operators_away() as began:
        scene.last(began)


FAULTS: tuple[Callable[[Scene], None], ...] = (
    leaders_are_deleted_by_force,
    leaders_are_killed,
    node_loses_power,
    node_is_cut_off,
    api_server_is_away_and_leaders_are_killed,
    quorum_node_is_killed,
    quorum_is_restarted,
    application_is_rolled_out,
    operators_are_away,
)


# --- recovery ------------------------------------------------------------------------------------------------


def settle(scene: Scene) -> None:
    """Wait until all workloads are healthy again.

    Pods in CrashLoopBackOff are replaced, because waiting for the backoff would test only the kubelet.
    """
    for namespace in (kube.NAMESPACE, scene.crowd.namespace):
        for pod in kube.get("pods", "-n", namespace):
            if is_alive(pod) and waits_for_its_next_start(pod):
                name = pod["metadata"]["name"]
                kube.kubectl("delete", "pod", name, "-n", namespace, "--force", "--grace-period=0", "--wait=false")
    kube.settle()
    kube.kubectl("rollout", "status", "statefulset/crowd", "-n", scene.crowd.namespace, "--timeout=120s")
    scene.app.wait_ready()
    scene.app.renewed()
    scene.crowd.wait_held()


def waits_for_its_next_start(pod: Any) -> bool:
    """Return whether any container of the pod is in CrashLoopBackOff."""
    status = pod.get("status") or {}
    states = [*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())]
    return any((one["state"].get("waiting") or {}).get("reason") == "CrashLoopBackOff" for one in states)


@pytest.mark.usefixtures("stops_api_server")
def test_leases_stay_exclusive_and_recover_under_random_faults(crowd: Crowd, deploy: Deploy) -> None:
    """After each fault, every lease is held again. Only a holder that was cut off has lost one."""
    print(f"E2E_SEED={SEED}")
    scene = Scene(crowd, deploy(), random.Random(SEED))
    excused: set[str] = set()
    for fault in scene.dice.sample(FAULTS, len(FAULTS)):
        print(f"{boottime_ms():.0f} ms: {fault.__name__}")
        scene.cut_off = set()
        fault(scene)
        settle(scene)
        scene.app.check()
        lost = [one for one in crowd.check() if one.is_lost and one.nonce not in excused]
        assert [one for one in lost if one.uid not in scene.cut_off] == []
        excused.update(one.nonce for one in lost)
