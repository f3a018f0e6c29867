"""Random faults of every kind, with hundreds of leases, sixty sessions and an application with sidecars.

``E2E_SECONDS`` sets the duration (60 by default, 600 in make nightly). ``E2E_SEED`` selects the faults (0 picks a
random seed).
"""

import os
import random
import statistics
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import pytest

from e2e.harness import kube
from e2e.harness.journal import boottime_ms
from e2e.harness.kube import App, Deploy
from e2e.harness.many import LEASES, Crowd, Gap, until_held
from e2e.harness.report import Report

pytestmark = pytest.mark.e2e

SECONDS = float(os.environ.get("E2E_SECONDS") or 60)
SEED = int(os.environ.get("E2E_SEED") or 0) or random.SystemRandom().randrange(1, 1 << 31)
ALL_KINDS_S = 300.0
"""A run of at least this many seconds continues until every kind of fault has occurred."""
FAULT_S = (4.0, 12.0)
"""The range for the random duration of a fault, which always exceeds the lease duration."""
RECOVERY_S = 8.0
"""How long after a fault its leaderless time is counted."""
HELD_AGAIN_S = 60.0
"""The time allowed for every lease to be held again once all pods are ready. Includes a margin for a busy machine."""
LONG_MS = 500.0
"""A lease counts as affected if it had no leader for longer than this. A normal handover takes less."""


@dataclass
class Scene:
    """The workloads into which faults are injected."""

    crowd: Crowd
    app: App
    dice: random.Random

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
    with kube.partitioned(name) as began:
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


def nothing_happens(scene: Scene) -> None:
    """Inject no fault. This is the baseline, because leases are handed over all the time."""
    scene.last(boottime_ms())


# --- measures ------------------------------------------------------------------------------------------------


@dataclass(frozen=True)
class Wound:
    """The measured impact of one fault.

    Attributes:
        fault: The name of the fault.
        gaps: Each lease's longest time without a leader during the fault and the recovery.
        all_s: The total seconds without a leader, summed over all leases.
        app_s: The application's longest time without a leader.
    """

    fault: str
    gaps: tuple[Gap, ...]
    all_s: float
    app_s: float


def strike(scene: Scene, fault: Callable[[Scene], None]) -> Wound:
    """Inject one fault, wait for recovery, and return the impact."""
    began = boottime_ms()
    fault(scene)
    end = boottime_ms() + RECOVERY_S * 1000
    kube.sleep_until(end)
    settle(scene)
    gaps = scene.crowd.gaps(began, end)
    return Wound(
        fault=fault.__name__.replace("_", " "),
        gaps=tuple(max(found, key=lambda gap: gap.length_ms) for found in gaps.values() if found),
        all_s=sum(gap.length_ms for found in gaps.values() for gap in found) / 1000,
        app_s=max((length for _, length in scene.app.journal.leaderless_ms(began, end)), default=0.0) / 1000,
    )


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
    until_held(scene.crowd, HELD_AGAIN_S)


def waits_for_its_next_start(pod: Any) -> bool:
    """Return whether any container of the pod is in CrashLoopBackOff."""
    status = pod.get("status") or {}
    states = [*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())]
    return any((one["state"].get("waiting") or {}).get("reason") == "CrashLoopBackOff" for one in states)


def summary(wounds: list[Wound]) -> dict[str, dict[str, float]]:
    """Return the statistics for each kind of fault."""
    found = {}
    for name in dict.fromkeys(wound.fault for wound in wounds):
        mine = [wound for wound in wounds if wound.fault == name]
        long = [gap for wound in mine for gap in wound.gaps if gap.length_ms > LONG_MS]
        found[name] = {
            "times": len(mine),
            "leases": round(len(long) / len(mine)),
            "of_them_lost": round(sum(gap.is_lost for gap in long) / len(mine)),
            "p50_s": round(statistics.median(gap.length_ms for gap in long) / 1000, 2) if long else 0.0,
            "max_s": round(max((gap.length_ms for gap in long), default=0.0) / 1000, 2),
            "all_leases_s": round(sum(wound.all_s for wound in mine) / len(mine), 1),
            "app_max_s": round(max(wound.app_s for wound in mine), 2),
        }
    return found


@pytest.mark.alone
@pytest.mark.longer
@pytest.mark.timeout(SECONDS + 600)
@pytest.mark.usefixtures("stops_api_server")
def test_leases_stay_exclusive_and_recover_under_random_faults(crowd: Crowd, deploy: Deploy, report: Report) -> None:
    """The test also checks that terms only increase and that the availability guarantee holds."""
    print(f"E2E_SEED={SEED}")
    scene = Scene(crowd, deploy(3.0), random.Random(SEED))
    began = boottime_ms()
    wounds = [strike(scene, nothing_happens)]
    order: list[Callable[[Scene], None]] = []
    while boottime_ms() < began + SECONDS * 1000 or (SECONDS >= ALL_KINDS_S and len(wounds) <= len(FAULTS)):
        # Inject every kind of fault once before repeating any.
        order = order or scene.dice.sample(FAULTS, len(FAULTS))
        wounds.append(strike(scene, order.pop()))
        print(f"{(boottime_ms() - began) / 1000:.0f} s:", summary(wounds[-1:]))
    seconds = round((boottime_ms() - began) / 1000)
    grants = scene.crowd.check()
    report.add("11 random faults", seed=SEED, seconds=seconds, leases=LEASES, grants=grants, faults=summary(wounds))
