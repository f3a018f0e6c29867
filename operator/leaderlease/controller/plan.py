"""Plans the actions for one LeaderLease. Pure: all input is in ``Observed``.

Rule 1: an object that is already up to date is not written, so an idle cluster sees no writes.
Rule 2: traffic first: the EndpointSlice comes before everything that only reports the change. The status comes last,
        because it says which Events are new.
Rule 3: while the quorum does not answer, nothing that moves traffic is changed: the last leader may still lead.
Rule 4: only our own objects are written, even if another object has the name that we want. Those of another LeaderLease
        are not ours.
Rule 5: a change in the number of healthy nodes alone does not cause a write: otherwise each lost node would rewrite
        every lease.
"""

from collections.abc import Iterator
from typing import Final

import msgspec

from leaderlease.controller.actions import (
    Action,
    Apply,
    Declare,
    Delete,
    Label,
    PatchStatus,
    Post,
    Withdraw,
    covers,
)
from leaderlease.controller.conditions import FALSE, TRUE, UNKNOWN, Condition, merge
from leaderlease.controller.history import events, holder_of, merged, transitions
from leaderlease.controller.quorum_view import LeaseHistory, QuorumView
from leaderlease.controller.resource import (
    ANNOTATION_HINT,
    API_VERSION,
    ENDPOINT_SLICE,
    GROUP,
    HINT,
    LABEL_LEASE,
    LABEL_MANAGED,
    LEADER_LEASE,
    LEASE,
    SERVICE,
    SOURCE,
    UNKNOWN_ROLE,
    Json,
    Kind,
    LeaderService,
    LeaseSpec,
    Pod,
    is_admitted,
)
from leaderlease.parsing.times import format_duration
from leaderlease.wire.session import Spec

READY: Final = "Ready"
LEADER_ELECTED: Final = "LeaderElected"
QUORUM_AVAILABLE: Final = "QuorumAvailable"
RECONCILING: Final = "Reconciling"
STALLED: Final = "Stalled"
LEADER_NOT_READY: Final = "LeaderNotReady"
"""This condition and the previous two are present only while they are true."""


class Foreign(msgspec.Struct, frozen=True):
    """Stands for an object that has the wanted name but does not belong to this LeaderLease.

    Attributes:
        owner: The LeaderLease that owns the object, or requested its name first; empty if there is none.
    """

    owner: str = ""


Child = Json | Foreign | None
"""An object that belongs to a LeaderLease; None if there is none."""


class Observed(msgspec.Struct, frozen=True, kw_only=True):
    """The input of a plan.

    Attributes:
        body: The LeaderLease.
        spec: Its spec.
        wanted: What should be declared to the quorum.
        declared: What is declared; None if nothing is.
        is_declared_known: The declarations of the quorum were read. Until then, ``declared`` has no meaning.
        declare_error: Why the last declaration failed.
        history: What the quorum decided.
        is_history_known: Its leases were read. Until then, ``history`` has no meaning.
        quorum: The state of the quorum; None if it does not exist.
        pods: The pods whose role label this lease sets.
        holder_pod: The pod of the holder, if it is known.
        lease: The mirror Lease.
        service: The Service of ``leaderService``.
        endpoints: The EndpointSlice of ``leaderService``.
        strays: Our objects of this lease that are no longer wanted.
        now: A timestamp with milliseconds.
    """

    body: Json
    spec: LeaseSpec
    wanted: Spec
    declared: Spec | None = None
    is_declared_known: bool = True
    declare_error: str = ""
    history: LeaseHistory = LeaseHistory()
    is_history_known: bool = True
    quorum: QuorumView | None = None
    pods: tuple[Pod, ...] = ()
    holder_pod: Pod | None = None
    lease: Child = None
    service: Child = None
    endpoints: Child = None
    strays: tuple[tuple[Kind, Json], ...] = ()
    now: str = ""

    @property
    def name(self) -> str:
        """``namespace/name``, as the quorum knows it."""
        metadata = self.body["metadata"]
        return f"{metadata['namespace']}/{metadata['name']}"

    @property
    def must_declare(self) -> bool:
        """The quorum's declaration differs from the wanted one, and the last attempt to write it did not fail."""
        is_possible = self.is_declared_known and self.quorum is not None and not self.declare_error
        return is_possible and self.declared != self.wanted

    @property
    def is_quorum_available(self) -> bool:
        """A majority answers, and its decisions are known."""
        return self.quorum is not None and self.quorum.is_available and self.is_history_known


def plan(seen: Observed) -> list[Action]:
    """Return the actions for a LeaderLease, in order; none if everything is up to date.

    A declaration is the only action of its plan: the next plan sees whether it was accepted, and writes one status. So
    is a new Service: the API server chooses its address family, and the EndpointSlice needs the same one.
    """
    actions: list[Action] = []
    if seen.must_declare:
        return [Declare(seen.spec.quorum, seen.name, seen.wanted)]
    if seen.spec.mode != "ObserveOnly":
        if seen.spec.leader_service is not None and seen.service is None and seen.is_quorum_available:
            return [Apply(SERVICE, _service(seen, seen.spec.leader_service))]
        actions += _routing(seen)
        actions += _roles(seen)
    if seen.is_quorum_available:
        actions += _mirror(seen)
    for kind, stray in seen.strays:
        metadata = stray["metadata"]
        actions.append(Delete(kind, metadata["namespace"], metadata["name"], metadata["uid"]))
    status = _status(seen)
    old = seen.body.get("status") or {}
    if _differs(status, old):
        pods = {pod.name: pod for pod in (*seen.pods, *((seen.holder_pod,) if seen.holder_pod else ()))}
        actions += [Post(event) for event in events(seen.body, status["history"], pods, seen.now)]
        metadata = seen.body["metadata"]
        where = (metadata["namespace"], metadata["name"], metadata["uid"])
        actions.append(PatchStatus(LEADER_LEASE, *where, status, metadata.get("resourceVersion", "")))
    return actions


def is_traffic(action: Action) -> bool:
    """Return whether requests or candidates wait for this action. All others only report a change."""
    return isinstance(action, Declare | Withdraw | Delete) or (
        isinstance(action, Apply) and action.kind in (SERVICE, ENDPOINT_SLICE)
    )


def plan_gone(quorum: str, name: str, declared: Spec | None, pods: tuple[Pod, ...]) -> list[Action]:
    """Return the actions for a LeaderLease that was deleted or never existed.

    Kubernetes deletes its children by their owner references. Declarations made with the command line are kept.

    Args:
        pods: The pods with a role label of this lease.
    """
    actions: list[Action] = []
    if declared is not None and declared.source == SOURCE:
        actions.append(Withdraw(quorum, name))
    actions += [Label(pod, None) for pod in pods if pod.role]
    return actions


# --- traffic -------------------------------------------------------------------------------------------------


def _routing(seen: Observed) -> Iterator[Action]:
    service = seen.spec.leader_service
    if service is None or isinstance(seen.service, Foreign) or not seen.is_quorum_available:
        return
    wanted = _service(seen, service)
    if not covers(seen.service, wanted):
        yield Apply(SERVICE, wanted)
    if isinstance(seen.endpoints, Foreign):
        return
    endpoints = _endpoint_slice(seen, service)
    if covers(seen.endpoints, endpoints):
        return
    if seen.endpoints is not None and seen.endpoints.get("addressType") != endpoints["addressType"]:
        # The address type of a slice cannot be changed.
        metadata = seen.endpoints["metadata"]
        yield Delete(ENDPOINT_SLICE, metadata["namespace"], metadata["name"], metadata["uid"])
    yield Apply(ENDPOINT_SLICE, endpoints)


def _metadata(seen: Observed, name: str, labels: dict[str, str]) -> Json:
    owner = seen.body["metadata"]
    return {
        "name": name,
        "namespace": owner["namespace"],
        "labels": {LABEL_LEASE: owner["name"], LABEL_MANAGED: "leaderlease", **labels},
        "ownerReferences": [
            {
                "apiVersion": API_VERSION,
                "kind": LEADER_LEASE.name,
                "name": owner["name"],
                "uid": owner["uid"],
                "controller": True,
                "blockOwnerDeletion": False,
            }
        ],
    }


def _service(seen: Observed, service: LeaderService) -> Json:
    ports = [
        {"name": p.name, "port": p.port, "targetPort": p.target_port or p.port, "protocol": p.protocol}
        for p in service.ports
    ]
    return {
        "apiVersion": SERVICE.api_version,
        "kind": SERVICE.name,
        "metadata": _metadata(seen, service.name, {}),
        "spec": {"ports": ports},
    }


def slice_name(service: LeaderService) -> str:
    """Return the name of the one EndpointSlice of a leader Service."""
    return f"{service.name}-leader"


def _family(service: Child) -> str:
    """Return the address family of a Service: that of the addresses which its EndpointSlice must have."""
    spec = service.get("spec") or {} if isinstance(service, dict) else {}
    return str((spec.get("ipFamilies") or ("IPv4",))[0])


def _endpoint_slice(seen: Observed, service: LeaderService) -> Json:
    pod, family = seen.holder_pod, _family(seen.service)
    endpoints = []
    address = pod.address(family) if pod is not None else ""
    if pod is not None and address and not pod.is_over:
        endpoints.append(
            {
                "addresses": [address],
                "conditions": {
                    "ready": pod.is_ready and not pod.is_terminating,
                    "serving": pod.is_ready,
                    "terminating": pod.is_terminating,
                },
                "targetRef": {"kind": "Pod", "namespace": pod.namespace, "name": pod.name, "uid": pod.uid},
                **({"nodeName": pod.node} if pod.node else {}),
            }
        )
    labels = {"kubernetes.io/service-name": service.name, "endpointslice.kubernetes.io/managed-by": GROUP}
    return {
        "apiVersion": ENDPOINT_SLICE.api_version,
        "kind": ENDPOINT_SLICE.name,
        "metadata": _metadata(seen, slice_name(service), labels),
        "addressType": family,
        "endpoints": endpoints,
        "ports": [{"name": p.name, "port": p.target_port or p.port, "protocol": p.protocol} for p in service.ports],
    }


# --- role labels and the mirror Lease ------------------------------------------------------------------------


def _roles(seen: Observed) -> list[Label]:
    """Return the role label changes. The old leader comes first, so that two pods are never labelled leader."""
    changes = []
    for pod in seen.pods:
        if pod.is_over:
            if pod.role and seen.is_quorum_available:
                changes.append(Label(pod, None))
            continue
        if not seen.is_quorum_available:
            role = UNKNOWN_ROLE
        elif seen.holder_pod is not None and pod.uid == seen.holder_pod.uid:
            role = "leader"
        else:
            role = "standby"
        if pod.role != role:
            changes.append(Label(pod, role))
    return sorted(changes, key=lambda change: change.role == "leader")


def _mirror(seen: Observed) -> Iterator[Action]:
    if isinstance(seen.lease, Foreign):
        return
    status = seen.body.get("status") or {}
    holder = seen.history.holder
    spec: Json = {"leaseTransitions": transitions(seen.history, status, _floor(seen))}
    if seen.wanted.duration_ms is not None:
        spec["leaseDurationSeconds"] = max(1, -(-seen.wanted.duration_ms // 1000))
    if holder is not None:
        spec["holderIdentity"] = holder.name
        if acquired := _latest(seen).get("acquireTime"):
            spec["acquireTime"] = acquired.replace("Z", "000Z")
    metadata = _metadata(seen, seen.body["metadata"]["name"], {})
    metadata["annotations"] = {ANNOTATION_HINT: HINT, f"{GROUP}/term": str(seen.history.term)}
    wanted = {"apiVersion": LEASE.api_version, "kind": LEASE.name, "metadata": metadata, "spec": spec}
    if not covers(seen.lease, wanted) or (seen.lease is not None and seen.lease.get("spec", {}).keys() != spec.keys()):
        yield Apply(LEASE, wanted)


# --- status --------------------------------------------------------------------------------------------------


def _floor(seen: Observed) -> int:
    return seen.quorum.floor if seen.quorum is not None else 0


def _latest(seen: Observed) -> Json:
    """Return the history's entry of the present term. An existing entry wins over repeated reports."""
    history = merged(seen.history, (seen.body.get("status") or {}).get("history") or [])
    return next((entry for entry in history if entry["term"] == seen.history.term), {})


def _differs(status: Json, old: Json) -> bool:
    """Return whether the status has changed, ignoring the quorum's node counts (rule 5)."""
    return {k: v for k, v in status.items() if k != "quorum"} != {k: v for k, v in old.items() if k != "quorum"}


def _status(seen: Observed) -> Json:
    old = seen.body.get("status") or {}
    generation = seen.body["metadata"].get("generation", 1)
    is_declared = seen.is_declared_known and seen.declared == seen.wanted
    if not seen.is_quorum_available:
        # Nothing can be declared now, and a standby replica may not know the latest declaration.
        is_declared = old.get("observedGeneration") == generation
    status: Json = {"observedGeneration": generation if is_declared else old.get("observedGeneration", 0)}
    if seen.is_quorum_available:
        # A compaction drops a vacant lease together with its term.
        is_dropped = not seen.history.term and 0 < old.get("term", 0) <= _floor(seen)
        status["term"] = old["term"] if is_dropped else seen.history.term
        status["transitions"] = transitions(seen.history, old, _floor(seen))
        status["history"] = merged(seen.history, old.get("history") or [])
        holder = holder_of(seen.history, seen.holder_pod, old.get("holder") or {})
        if holder is not None:
            status["holder"] = holder
            if acquired := _latest(seen).get("acquireTime"):
                status["acquireTime"] = acquired
    else:
        status |= {k: old[k] for k in ("term", "transitions", "holder", "acquireTime") if k in old}
        status["history"] = old.get("history") or []
    view = seen.quorum
    if view is not None and view.is_known:
        status["quorum"] = {**view.counts, "summary": view.summary}
    elif "quorum" in old:
        status["quorum"] = old["quorum"]
    conditions = _conditions(seen, is_declared)
    status["conditions"] = merge(old.get("conditions") or [], conditions, generation, seen.now)
    return status


def _conditions(seen: Observed, is_declared: bool) -> list[Condition]:
    quorum, elected, stalled = _quorum_condition(seen), _elected_condition(seen), _stalled_condition(seen)
    if stalled is not None:
        ready = Condition(READY, FALSE, stalled.reason, stalled.message)
    elif quorum.status != TRUE:
        ready = Condition(READY, quorum.status, quorum.reason, quorum.message)
    elif not is_declared:
        ready = Condition(READY, FALSE, "NotDeclared", seen.declare_error or "the quorum has not stored this spec yet")
    else:
        ready = Condition(READY, elected.status, elected.reason, elected.message)
    found = [ready, elected, quorum]
    if not is_declared and stalled is None:
        found.append(Condition(RECONCILING, TRUE, "Declaring", ready.message))
    if stalled is not None:
        found.append(stalled)
    pod = seen.holder_pod
    if seen.is_quorum_available and pod is not None and not pod.is_ready and not pod.is_terminating:
        found.append(Condition(LEADER_NOT_READY, TRUE, "PodNotReady", f"{pod.name} leads, but its pod is not ready"))
    return found


def _quorum_condition(seen: Observed) -> Condition:
    view, name = seen.quorum, seen.spec.quorum
    if view is None:
        message = f"there is no LeaderQuorum {name!r}, and the operator has no --quorum of this name"
        return Condition(QUORUM_AVAILABLE, FALSE, "QuorumNotFound", message)
    if not view.is_known:
        if view.is_lost:
            message = f"the nodes of quorum {name!r} have lost their data: see LeaderQuorum {name!r}"
            return Condition(QUORUM_AVAILABLE, FALSE, "DisksLost", message)
        return Condition(QUORUM_AVAILABLE, FALSE, "Unreachable", f"no node of quorum {name!r} answers")
    if not view.is_available:
        message = f"too few nodes of quorum {name!r} answer: no lease is granted or renewed until more do"
        return Condition(QUORUM_AVAILABLE, FALSE, "NoMajority", message)
    if not seen.is_history_known:
        return Condition(
            QUORUM_AVAILABLE, UNKNOWN, "NotReadYet", f"the operator has not read the leases of quorum {name!r} yet"
        )
    return Condition(QUORUM_AVAILABLE, TRUE, "MajorityAnswers", f"a majority of quorum {name!r} answers")


def _elected_condition(seen: Observed) -> Condition:
    if not seen.is_quorum_available:
        message = "the quorum does not answer, so the leader is unknown"
        return Condition(LEADER_ELECTED, UNKNOWN, "QuorumNotAvailable", message)
    history = seen.history
    if history.holder is not None:
        return Condition(LEADER_ELECTED, TRUE, "LeaderElected", f"{history.holder.name} leads, term {history.term}")
    if seen.spec.mode != "Active":
        return Condition(
            LEADER_ELECTED, FALSE, seen.spec.mode, f"no leader: mode {seen.spec.mode} admits no new holder"
        )
    if refused := _refused(seen):
        return Condition(LEADER_ELECTED, FALSE, "NotAdmitted", refused)
    if not history.terms:
        return Condition(LEADER_ELECTED, FALSE, "NoCandidate", "no candidate has requested this lease yet")
    reason = _latest(seen).get("reason", "")
    how = {"Released": "was released", "Expired": "expired", "Revoked": "was revoked"}.get(reason, "ended")
    message = f"term {history.term} {how}, and no candidate has acquired the lease since"
    if reason == "Expired" and seen.wanted.lock_delay_ms:
        message += f"; lockDelay {format_duration(seen.wanted.lock_delay_ms)} may not have passed yet"
    return Condition(LEADER_ELECTED, FALSE, "NoLeader", message)


def _refused(seen: Observed) -> str:
    """Return why the nodes refuse all candidate pods; empty if they admit one, or if there are none."""
    asking = [pod for pod in seen.pods if seen.body["metadata"]["name"] in pod.injected and not pod.is_over]
    if any(is_admitted(seen.wanted, pod) for pod in asking):
        return ""
    selected = [pod for pod in asking if seen.wanted.pods is None or pod.uid in seen.wanted.pods]
    if selected:
        names = ", ".join(sorted({pod.account for pod in selected}))
        return f"the candidates run as ServiceAccount {names}, which candidates.serviceAccountNames does not list"
    name = min((pod.name for pod in asking), default="")
    return f"{name} is a candidate, but candidates.podSelector does not match its labels" if name else ""


def _stalled_condition(seen: Observed) -> Condition | None:
    """Return the condition for a problem that needs manual intervention; None if there is none."""
    if seen.quorum is None:
        found = _quorum_condition(seen)
        return Condition(STALLED, TRUE, found.reason, found.message)
    service = seen.spec.leader_service
    if service is None:
        return None
    for child, kind, name in (
        (seen.service, "Service", service.name),
        (seen.endpoints, "EndpointSlice", slice_name(service)),
    ):
        if isinstance(child, Foreign):
            message = (
                f"{kind} {name!r} exists but does not belong to this LeaderLease: delete it, or choose another name"
            )
            if child.owner:
                message = (
                    f"{kind} {name!r} belongs to LeaderLease {child.owner!r}, which used this name first: "
                    "choose another name"
                )
            return Condition(STALLED, TRUE, "NameTaken", f"{message} in leaderService.name")
    return None
