"""Helpers to inspect, break and wait for the quorum members in the test cluster."""

import contextlib
from collections.abc import Iterator
from typing import Any

from e2e.harness import kube

POLL_S = 0.5


def quorum() -> Any:
    """Return the LeaderQuorum."""
    return kube.get("leaderquorum", "default")


def healthy_uids() -> set[str]:
    """Return the UUIDs of the healthy quorum members."""
    return {member["uid"] for member in quorum()["status"]["members"] if member["health"] == "Healthy"}


def pod_uids() -> list[str]:
    """Return the UIDs of the quorum's pods, ordered by ordinal."""
    return [pod["metadata"]["uid"] for pod in kube.get("pods", "-n", kube.NAMESPACE, "-l", kube.QUORUM_LABELS)]


def events(reason: str) -> set[str]:
    """Return the names of the LeaderQuorum Events with the given reason."""
    found = kube.get("events", "-n", "default", "--field-selector", f"reason={reason}")
    return {event["metadata"]["name"] for event in found or ()}


def lose_disks(*ordinals: int) -> None:
    """Delete the PVCs and pods of the given quorum nodes, without waiting for the deletion.

    If kubectl waited, it could miss the deletion of an object whose name is reused immediately.
    """
    names = [name for i in ordinals for name in (f"pvc/data-leaderlease-node-{i}", f"pod/leaderlease-node-{i}")]
    kube.kubectl("delete", *names, "-n", kube.NAMESPACE, "--grace-period=0", "--force", "--wait=false")


def scale_by_hand(replicas: int) -> None:
    """Scale the StatefulSet, and wait until the operator reports that it has reverted the change."""
    before = events("ScaleUndone")
    kube.kubectl("scale", kube.QUORUM, "-n", kube.NAMESPACE, f"--replicas={replicas}")
    kube.until("the operator has undone it", lambda: events("ScaleUndone") - before, poll_s=POLL_S)


def until_members(count: int) -> None:
    """Wait until the quorum has ``count`` healthy members and pods."""

    def is_done() -> bool:
        status = quorum()["status"]
        is_settled = any(one["type"] == "MembershipSettled" and one["status"] == "True" for one in status["conditions"])
        return is_settled and [one["role"] for one in status["members"]] == ["Member"] * count

    kube.until(f"the quorum has {count} members", is_done, kube.SETTLE_TIMEOUT_S, POLL_S)
    kube.settle()


def until_replaced(before: set[str]) -> None:
    """Wait until the quorum has a healthy member that is not in ``before``. The operator first waits for a minute."""
    kube.until("the member is replaced", lambda: healthy_uids() - before, kube.SETTLE_TIMEOUT_S, POLL_S)


@contextlib.contextmanager
def cordoned(hosts: list[str]) -> Iterator[None]:
    """Cordon the given hosts for the duration of the block."""
    kube.kubectl("cordon", *hosts)
    try:
        yield
    finally:
        kube.kubectl("uncordon", *hosts)


def spread_members() -> None:
    """Give each member its own host. A volume cannot move, so a member that shares a host is replaced.

    By default, the chart prefers separate hosts but does not require them, and a member may have been created while a
    host was down.
    """
    pods = kube.get("pods", "-n", kube.NAMESPACE, "-l", kube.QUORUM_LABELS)
    staying = {pod["spec"]["nodeName"]: pod for pod in pods}
    free = [host for host in kube.nodes() if host not in staying]
    for pod, target in zip([pod for pod in pods if pod not in staying.values()], free, strict=False):
        name, before = pod["metadata"]["name"], healthy_uids()
        print(f"{name} shares {pod['spec']['nodeName']} with another member, and is replaced on {target}")
        with cordoned([host for host in kube.nodes() if host != target]):
            lose_disks(int(name.rpartition("-")[2]))
            until_replaced(before)
            kube.settle()
