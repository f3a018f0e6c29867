"""Builds the operator's observations of a LeaderLease and runs the planner on them, without API server or quorum."""

import copy
from typing import Any

import msgspec

from leaderlease.controller.actions import Action, Apply, Declare, Delete, Label, PatchStatus, Post
from leaderlease.controller.connections.quorum_view import EMPTY, LeaseHistory, QuorumView, Term
from leaderlease.controller.kube.pods import Pod
from leaderlease.controller.kube.resource import SERVICE, Kind
from leaderlease.controller.kube.specs import declaration, lease_spec
from leaderlease.controller.leases.observed import Foreign, Observed
from leaderlease.controller.leases.plan import plan_writes
from leaderlease.controller.leases.status import plan_status
from leaderlease.paxos.lease import Holder

NOW = "2026-01-01T00:00:10.000Z"
LATER = "2026-01-01T00:01:00.000Z"
AT_MS = 1_767_225_600_000
HEALTHY = QuorumView(is_known=True, error="", healthy=3, total=3, can_lose=1, is_available=True)
SERVICE_SPEC = {"name": "billing-leader", "ports": [{"name": "http", "port": 80, "targetPort": 8080}]}


def plan(seen: Observed) -> list[Action]:
    """Return the planned writes followed by the status actions, in the reconciler's order.

    The status actions are omitted if the lease must first be declared or its Service must first be created.
    """
    writes = plan_writes(seen)
    is_new = seen.service is None and [getattr(one, "kind", None) for one in writes] == [SERVICE] and not seen.failures
    return writes if seen.must_declare or is_new else [*writes, *plan_status(seen)]


def holder(name: str = "billing-0") -> Holder:
    """Return a holder that runs in the pod of the same name."""
    return Holder(name, f"uid-{name}", name.encode().hex().ljust(32, "0")[:32])


def pod(name: str = "billing-0", role: str = "", **changes: Any) -> Pod:
    """Return a running pod."""
    labels = {"app": "billing", "leaderlease.dev/inject": "billing", **({"leaderlease.dev/role": role} if role else {})}
    found = Pod("shop", name, f"uid-{name}", labels, f"10.0.0.{name[-1]}", "node-1", True, False, False, "1")
    return msgspec.structs.replace(found, **changes)


def held(name: str = "billing-0", term: int = 1, *older: Term) -> LeaseHistory:
    """Return the history of a lease that is currently held."""
    return LeaseHistory((Term(term, holder(name), AT_MS), *older))


def ended(reason: str = "Released", name: str = "billing-0", term: int = 1) -> LeaseHistory:
    """Return the history of a lease whose last term has ended."""
    return LeaseHistory((Term(term, holder(name), AT_MS, AT_MS + 5000, reason),))


def observed(history: LeaseHistory = EMPTY, spec: Any = None, **changes: Any) -> Observed:
    """Return an observation of a LeaderLease that is declared, but for which no objects have been written yet."""
    body = {
        "apiVersion": "leaderlease.dev/v1alpha1",
        "kind": "LeaderLease",
        "metadata": {"namespace": "shop", "name": "billing", "uid": "11111111-2222", "generation": 3},
        "spec": spec or {},
    }
    wanted = declaration(lease_spec(body), changes.get("pods", ()))
    found = {"declared": wanted, "quorum": HEALTHY, "now": NOW, "history": history, "wanted": wanted, **changes}
    if "holder_pod" not in changes and history.holder is not None:
        pods = changes.get("pods", ())
        found["holder_pod"] = next((p for p in pods if p.uid == history.holder.pod_uid), None)
    return Observed(body=body, spec=lease_spec(body), **found)


def served(seen: Observed, *families: str) -> Observed:
    """Return an observation in which the desired Service exists, with IP families assigned by the API server."""
    (action,) = plan(seen)
    assert isinstance(action, Apply)
    spec = {**action.body["spec"], "ipFamilies": list(families or ("IPv4",))}
    return msgspec.structs.replace(seen, service={**action.body, "spec": spec})


def done(seen: Observed) -> Observed:
    """Apply the planned actions in memory, and return the resulting observation."""
    if [action.kind for action in plan(seen) if isinstance(action, Apply)] == [SERVICE] and seen.service is None:
        seen = served(seen)
    pods = {one.uid: one for one in seen.pods}
    for action in plan(seen):
        match action:
            case Declare(_, _, spec) if not seen.declare_error:
                seen = msgspec.structs.replace(seen, declared=spec)
            case Apply(kind, body):
                field = {"Lease": "lease", "Service": "service", "EndpointSlice": "endpoints"}[kind.name]
                seen = msgspec.structs.replace(seen, **{field: copy.deepcopy(body)})
            case Label(one, role):
                labels = {**one.labels, "leaderlease.dev/role": role or ""}
                pods[one.uid] = msgspec.structs.replace(one, labels=labels)
            case PatchStatus():
                seen = msgspec.structs.replace(seen, body={**seen.body, "status": copy.deepcopy(action.status)})
            case Delete():
                seen = msgspec.structs.replace(seen, strays=())
    return msgspec.structs.replace(seen, pods=tuple(pods.values()), now=LATER)


def of(kind: type[Action] | Kind, actions: list[Action]) -> list[Any]:
    """Filter ``actions`` by action type, or by the kind of Kubernetes object that they apply."""
    if isinstance(kind, Kind):
        return [action for action in actions if isinstance(action, Apply) and action.kind is kind]
    return [action for action in actions if isinstance(action, kind)]  # type: ignore[arg-type]


def status(seen: Observed) -> dict[str, Any]:
    """Return the LeaderLease status that the operator plans to write."""
    (patch,) = of(PatchStatus, plan(seen))
    return dict(patch.status)


def reasons(seen: Observed) -> list[str]:
    """Return the reasons of the planned Events."""
    return [post.body["reason"] for post in of(Post, plan(seen))]


def condition(seen: Observed, kind: str) -> tuple[str, str]:
    """Return (status, reason) of a planned condition, or empty strings if it is absent."""
    return next(((c["status"], c["reason"]) for c in status(seen)["conditions"] if c["type"] == kind), ("", ""))


WORLDS = {
    "never requested": observed(),
    "held": observed(held(), pods=(pod(), pod("billing-1"))),
    "held from outside": observed(LeaseHistory((Term(4, Holder("laptop", "", "0" * 32), AT_MS),))),
    "released": observed(ended(), pods=(pod(),)),
    "routed": observed(held(), {"leaderService": SERVICE_SPEC}, pods=(pod(), pod("billing-1"))),
    "paused": observed(held(), {"mode": "Paused"}, pods=(pod(),)),
    "observed only": observed(held(), {"mode": "ObserveOnly", "leaderService": SERVICE_SPEC}, pods=(pod(),)),
    "no quorum": observed(quorum=None, is_declared_known=False, is_history_known=False),
    "quorum unreachable": observed(quorum=QuorumView(), is_declared_known=False, is_history_known=False),
    "no majority": observed(held(), quorum=msgspec.structs.replace(HEALTHY, healthy=1, is_available=False)),
    "name taken": observed(held(), {"leaderService": SERVICE_SPEC}, service=Foreign(), lease=Foreign()),
    "declaration failed": observed(declared=None, declare_error="too few nodes answer"),
    "undated": observed(LeaseHistory((Term(2, holder(), 0), Term(1, None, 0, 0, "Unknown")))),
}
"""Sample observations by name. The plan must converge from each of them."""
