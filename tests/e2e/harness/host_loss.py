"""Stages a leader that shares its host with the active operator replica, and sends requests to its Services."""

import contextlib
import json
import shutil
from collections.abc import Iterator
from pathlib import Path

from e2e.harness import kube, members, plugin
from e2e.harness.work import SERVICE, Caller, Work

BY_ROLE = "by-role"


def active_operator() -> str:
    """Return the holder of the operator's own lease, which is the name of a pod, or an empty string."""
    command = str(plugin.PROGRAMS / "kubectl-leaderlease")
    found = json.loads(kube.run(command, "get", f"{kube.NAMESPACE}/operator", "-o", "json"))
    return str((found["holder"] or {}).get("name", ""))


def operator_hosts() -> dict[str, str]:
    """Return the host of each operator replica."""
    pods = kube.get("pods", "-n", kube.NAMESPACE, "-l", kube.OPERATOR_LABELS)
    return {one["metadata"]["name"]: one["spec"]["nodeName"] for one in pods}


@contextlib.contextmanager
def cut_from_nodes(replica: str) -> Iterator[None]:
    """Drop an operator replica's packets to the nodes, in its pod's own network namespace. It keeps the API server."""
    pod = kube.get("pod", replica, "-n", kube.NAMESPACE)
    assert not pod["spec"].get("hostNetwork")
    network = Path(f"/proc/{min(kube.processes_of(pod['metadata']['uid']))}/ns/net")
    assert network.readlink() != Path("/proc/self/ns/net").readlink()
    iptables = ("nsenter", f"--net={network}", shutil.which("iptables") or "/usr/sbin/iptables")
    rule = ("OUTPUT", "--protocol", "tcp", "--dport", "7400", "--jump", "DROP")
    kube.run(*iptables, "--insert", *rule)
    try:
        yield
    finally:
        kube.run(*iptables, "--delete", *rule)


def _are_apart(hosts: dict[str, str]) -> bool:
    return len(hosts) == len(set(hosts.values())) == 2


class ServedLease:
    """A lease with the default duration, its ``leaderService``, and a Service that selects the leader's role label.

    Attributes:
        host: The host of the leader and of the active operator replica. The other pods run elsewhere.
        standby: The pod of the other replica.
        job: A job of the leader.
    """

    def __init__(self, work: Work) -> None:
        kube.until("two replicas run on different hosts", lambda: _are_apart(operator_hosts()))
        hosts = operator_hosts()
        self.host = hosts.pop(kube.until("a replica is active", active_operator))
        [self.standby] = hosts
        work.declare("3s", leaderService=SERVICE)
        selector = {"app": "app", "leaderlease.dev/role": "leader"}
        kube.apply(work.body("v1", "Service", BY_ROLE, spec={"selector": selector, "ports": SERVICE["ports"]}))
        # On a busy machine, a slow readiness probe would move the lease away from that host.
        template = work.template(annotations={"keep-while-unready": "true"})
        kube.apply(work.pod("old", {**template, "spec": {**template["spec"], "nodeName": self.host}}))
        self.job = work.next_job()
        with members.cordoned([self.host]):
            kube.apply(work.pod("new", template))
            self._callers = {
                "leaderService": Caller(work.space, work.folder),
                "role in the selector": Caller(work.space, work.folder / BY_ROLE, f"{BY_ROLE}:80", pod=BY_ROLE),
            }
        work.wait_ready(2)
        assert {caller.wait_steady() for caller in self._callers.values()} == {"old"}

    def unanswered_s(self) -> dict[str, float]:
        """Wait until each Service leads to the new leader, and return its time without an answer."""
        return {service: caller.pause_s("old", "new") for service, caller in self._callers.items()}
