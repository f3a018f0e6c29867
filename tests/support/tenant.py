"""A LeaderLease with two pods on a real API server, with checks that each derived object tracks the leader."""

import json
import re
from collections.abc import Callable, Collection, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

from leaderlease.client.blocking.client import connect
from support.mirror import GROUP, LEASES, SERVICE, SLICES, World, declared, holder
from support.operators import Replica, condition
from support.waiting import PATIENCE_S, until

MERGE = "application/merge-patch+json"
ADDRESSES = {"billing-0": "10.0.0.10", "billing-1": "10.0.0.11"}
FOLLOW_S = 20.0
"""The timeout for objects whose writes are not blocked to reflect a new leader. It is not a performance limit.

It must be shorter than the obstacles that end by themselves, so that an operator that waits for one fails the test.
The shortest last 30 s: a webhook that does not answer, and the pause after a write to a terminating namespace.
"""
POLL_S = 0.05


class Tenant(World):
    """A LeaderLease named ``billing``, with two candidate pods and a leader Service.

    Attributes:
        leader: The name of the pod that holds the lease, or an empty string if the lease is vacant.
    """

    leader = ""
    term = 0

    @contextmanager
    def running(self, endpoints: list[str], **options: Any) -> Iterator[Tenant]:
        """Create the pods and connect a client for each. Delete the LeaderLease and the pods on exit."""
        with ExitStack() as stack:
            self.clients = {
                name: stack.enter_context(connect(endpoints, pod_uid=self.pod(name, address), **options))
                for name, address in ADDRESSES.items()
            }
            yield self
        self.api.request("DELETE", f"{GROUP}/namespaces/{self.namespace}/leaderleases")
        self.api.request("DELETE", f"/api/v1/namespaces/{self.namespace}/pods?gracePeriodSeconds=0")

    def create(self, **spec: Any) -> None:
        """Apply the LeaderLease."""
        self.apply(**{"leaderService": SERVICE, **spec})

    def elect(self) -> None:
        """Give the lease to whichever pod is not the current leader."""
        name = "billing-1" if self.leader == "billing-0" else "billing-0"
        if self.leader:
            self.release()
        else:
            until("the lease is declared", lambda: declared(self))
        self.held = self.clients[name].acquire(f"{self.namespace}/billing", name)
        self.leader, self.term = name, self.held.term

    def release(self) -> None:
        """Release the lease, leaving no leader."""
        self.held.release()
        self.leader = ""

    def path(self, copy: str) -> str:
        """Return the API path of the Service, EndpointSlice, Lease, pod or LeaderLease status that ``copy`` selects."""
        return {
            "service": f"/api/v1/namespaces/{self.namespace}/services/billing-leader",
            "slice": f"{SLICES.format(self.namespace)}/billing-leader-leader",
            "mirror": f"{LEASES.format(self.namespace)}/billing",
            "roles": f"/api/v1/namespaces/{self.namespace}/pods/billing-0",
            "status": f"{GROUP}/namespaces/{self.namespace}/leaderleases/billing/status",
        }[copy]

    def patch(self, copy: str, body: dict[str, Any]) -> None:
        """Patch an object using a field manager other than the operator."""
        self.api.request("PATCH", f"{self.path(copy)}?fieldManager=another", body, content=MERGE)

    def restore(self, copy: str, backup: dict[str, Any], *, owner_uid: str = "") -> None:
        """Restore an object from a backup, as Velero does.

        The object has no owner reference, unless ``owner_uid`` gives the UID of a former owner.
        """
        metadata = backup["metadata"]
        kept = {key: metadata[key] for key in ("name", "labels", "annotations") if key in metadata}
        if owner_uid:
            kept["ownerReferences"] = [{**one, "uid": owner_uid} for one in metadata["ownerReferences"]]
        body = {**backup, "metadata": kept}
        if copy == "service":
            body["spec"] = {key: value for key, value in body["spec"].items() if not key.startswith("clusterIP")}
        self.api.request("POST", f"{self.path(copy).rpartition('/')[0]}?fieldManager=velero", body)

    def events(self) -> list[dict[str, Any]]:
        """Return the Events in the namespace."""
        return list(self.api.get(f"/apis/events.k8s.io/v1/namespaces/{self.namespace}/events")["items"])

    def problem(self) -> str:
        """Return the reason and message of the WriteFailed condition, or an empty string."""
        return write_failure(self.lease())

    def behind(self, without: Collection[str] = ()) -> list[str]:
        """Return the names of the operator-managed Kubernetes objects that do not reflect the current leader."""
        checks: dict[str, Callable[[], bool]] = {
            "service": self._has_service,
            "slice": lambda: self.addresses() == ([ADDRESSES[self.leader]] if self.leader else []),
            "mirror": lambda: (
                self.mirror().get("holderIdentity", "" if self.mirror() else None) == self.leader
                and self._is_owned("mirror")
            ),
            "roles": lambda: all(self.role(x) == ("leader" if x == self.leader else "standby") for x in ADDRESSES),
            "events": lambda: any(one["note"].endswith(f"is the leader, term {self.term}") for one in self.events()),
            "status": lambda: (holder(self), self.status().get("term")) == (self.leader, self.term),
        }
        return [copy for copy, check in checks.items() if copy not in without and not check()]

    def until_followed(self, without: Collection[str] = (), timeout_s: float = FOLLOW_S) -> None:
        """Wait until all operator-managed objects, except those in ``without``, reflect the current leader."""
        try:
            until("everything follows", lambda: not self.behind(without), timeout_s, POLL_S)
        except AssertionError as error:
            raise AssertionError(f"{error}; behind: {self.behind(without)}; {json.dumps(self.status())}") from None

    def until_converged(self, operator: Replica) -> None:
        """Wait until all objects are correct and no failure is reported, then check that reconciling writes nothing."""
        self.until_followed(timeout_s=PATIENCE_S)
        until("the slice is owned", lambda: self._is_owned("slice"))
        until("no problem is reported", lambda: not self.problem(), poll_s=POLL_S)
        assert condition(self.lease(), "Ready")[0] == str(bool(self.leader))
        self._reconcile(operator)  # after this, the metrics include the last writes
        before = self._versions(), _writes(operator)
        self._reconcile(operator)
        assert (self._versions(), _writes(operator)) == before

    def _reconcile(self, operator: Replica) -> None:
        checks = operator.count("leaderlease_reconcile_total", 'kind="lease"')
        touch = {"metadata": {"annotations": {"example.com/touched": str(checks)}}}
        self.api.request("PATCH", self.path("status").removesuffix("/status"), touch, content=MERGE)
        until("it has checked", lambda: operator.count("leaderlease_reconcile_total", 'kind="lease"') > checks)

    def _versions(self) -> list[str]:
        return [self.api.get(self.path(copy))["metadata"]["resourceVersion"] for copy in ("service", "slice", "mirror")]

    def _has_service(self) -> bool:
        ports = ((self.api.get(self.path("service")) or {}).get("spec") or {}).get("ports") or ()
        return any((one["port"], one["targetPort"]) == (80, 8080) for one in ports) and self._is_owned("service")

    def _is_owned(self, copy: str) -> bool:
        owners = ((self.api.get(self.path(copy)) or {}).get("metadata") or {}).get("ownerReferences") or ()
        return [one["uid"] for one in owners if one.get("controller")] == [self.lease()["metadata"]["uid"]]

    def delete_copy(self, copy: str) -> None:
        """Delete the operator-managed Kubernetes object that ``copy`` selects, if it exists."""
        if self.api.get(self.path(copy)) is not None:
            self.api.request("DELETE", self.path(copy))


def _writes(operator: Replica) -> list[str]:
    """Return the operator's metrics that count writes to LeaderLeases, their child objects and pods."""
    series = [
        line for line in operator.http("/metrics").splitlines() if re.search(r'verb="(apply|patch|delete)"', line)
    ]
    assert series, "the operator has written before"
    return [line for line in series if "LeaderQuorum" not in line]


def write_failure(body: dict[str, Any]) -> str:
    """Return the reason and message of an object's WriteFailed condition, or an empty string."""
    conditions = (body.get("status") or {}).get("conditions") or ()
    return next((f"{one['reason']}: {one['message']}" for one in conditions if one["type"] == "WriteFailed"), "")
