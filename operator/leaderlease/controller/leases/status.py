"""Plans a LeaderLease's status update and the related Events. Performs no I/O.

- The status shows a holder only while the quorum reports that holder. The last holder remains in the history.
- A change in the number of healthy nodes does not by itself cause a write. Otherwise, each node failure would update
  every LeaderLease.
- Every failed write is reported in the status. A failure makes the LeaderLease unready only if it prevents traffic from
  reaching the leader.
- While the API server elects for a LeaderLease with ``replaces``, it is ready, and its leader is unknown. Tools that
  wait for readiness would otherwise never start the rollout that moves the election.
- A sidecar can hold the lease for an application that is not running. Nobody leads then, so the LeaderLease is not
  ready, and has a cause.
- A set is ready once it is declared. Shards are vacant during every move, which only ``FullyOwned`` shows.
"""

from typing import Final

from msgspec.structs import replace

from leaderlease.controller.actions import Action, PatchStatus, Post
from leaderlease.controller.connections.quorum_view import QuorumView
from leaderlease.controller.kube.conditions import (
    FALSE,
    FULLY_OWNED,
    LEADER_ELECTED,
    LEADER_NOT_READY,
    MIRROR_TAKEN,
    QUORUM_AVAILABLE,
    READY,
    RECONCILING,
    SEALED,
    STALLED,
    TRUE,
    UNKNOWN,
    WRITE_FAILED,
    Condition,
    find,
    is_same_status,
    merge,
)
from leaderlease.controller.kube.endpoint_names import SEAL_REFUSALS, SealReason
from leaderlease.controller.kube.pods import Pod
from leaderlease.controller.kube.resource import LEADER_LEASE, Json
from leaderlease.controller.leases.facts import cause_in
from leaderlease.controller.leases.failures import failed_condition, failed_event, stops_traffic
from leaderlease.controller.leases.history import events, holder_of, latest_term, transitions
from leaderlease.controller.leases.observed import Foreign, Observed, slice_name
from leaderlease.controller.leases.vacancy import keys_cause, unowned_condition, vacant_condition
from leaderlease.controller.seals.views import served_lease
from leaderlease.diagnosis.causes import NO_CANDIDATE, NOT_DECLARED, PROGRAM_NOT_RUNNING, SET_MISMATCH
from leaderlease.diagnosis.seal import serving

ELECTS_ELSEWHERE: Final = (SealReason.API_SERVER_ELECTS, SealReason.WAITING_FOR_HOLDER)
"""The reasons of ``Sealed`` with which a LeaderLease is ready."""


def plan_status(seen: Observed) -> list[Action]:
    """Return the actions that post new Events and then update the status, or an empty list if the status is current.

    The status is written last because it records which changes have already been reported.
    """
    status = _build_status(seen)
    old = seen.body.get("status") or {}
    if is_same_status(status, old, ignored="" if seen.is_quorum_steady else "quorum"):
        return []
    pods = {pod.name: pod for pod in (*seen.pods, *((seen.holder_pod,) if seen.holder_pod else ()))}
    actions: list[Action] = [Post(one) for one in events(seen.body, status.get("history", []), pods, seen.now)]
    if (failed := find(status, WRITE_FAILED)) and not find(old, WRITE_FAILED):
        actions.append(failed_event(seen.body, failed["message"], key="failed", now=seen.now))
    metadata = seen.body["metadata"]
    patch = PatchStatus(
        LEADER_LEASE,
        namespace=metadata["namespace"],
        name=metadata["name"],
        uid=metadata["uid"],
        status=status,
        version=metadata.get("resourceVersion", ""),
    )
    return [*actions, patch]


def _build_status(seen: Observed) -> Json:
    old = seen.body.get("status") or {}
    generation = seen.body["metadata"].get("generation", 1)
    is_declared = seen.is_declared_known and seen.declared == seen.wanted
    if not seen.is_quorum_available:
        # Nothing can be declared now, and a standby replica may not know the latest declaration.
        is_declared = old.get("observedGeneration") == generation
    status: Json = {"observedGeneration": generation if is_declared else old.get("observedGeneration", 0)}
    if seen.spec.is_set:
        status |= _shard_fields(seen, old)
    elif seen.is_quorum_available:
        status["term"] = latest_term(seen.history, old)
        own = sum(old.get("term", term) < term < seen.history.term for term in seen.own_terms)
        status["transitions"] = max(0, transitions(seen.history, old, seen.floor) - own)
        status["history"] = seen.terms
        holder = holder_of(seen.history, seen.holder_pod, old.get("holder") or {})
        if holder is not None:
            status["holder"] = holder
            if acquired := seen.latest.get("acquireTime"):
                status["acquireTime"] = acquired
    else:
        # An operator that has just started has not read the leases of an available quorum yet.
        is_unread = seen.quorum is not None and seen.quorum.is_available
        kept = ("term", "transitions", *(("holder", "acquireTime") if is_unread else ()))
        status |= {key: old[key] for key in kept if key in old}
        status["history"] = old.get("history") or []
    view = seen.quorum
    if view is not None and view.is_known:
        status["quorum"] = {**view.counts, "summary": view.summary}
    elif "quorum" in old:
        total = old["quorum"].get("total", 0)
        status["quorum"] = {**QuorumView(total=total).counts, "summary": f"0/{total}"}
    conditions = _build_conditions(seen, is_declared)
    status["conditions"] = merge(old.get("conditions") or [], conditions, generation, seen.now)
    if cause := _cause(seen, status, conditions):
        status["cause"] = cause
    return status


def _shard_fields(seen: Observed, old: Json) -> Json:
    if seen.conflict:
        return {}  # A count of 0 would hide the owners of the former set.
    found = seen.ownership
    if found is None:
        # An operator that has just become active keeps its predecessor's finding until it has its own.
        is_unread = seen.quorum is not None and seen.quorum.is_available
        return {key: old[key] for key in ("held", "owners") if key in old and is_unread}
    owners = [{"identity": identity, "shards": count} for identity, count in sorted(found.counts.items())]
    return {"held": f"{found.held}/{seen.spec.shards}", "owners": owners} if found.is_known else {}


def _cause(seen: Observed, status: Json, conditions: list[Condition]) -> str:
    """Return in one word why nobody leads, or an empty string if somebody does."""
    if seen.spec.is_set:
        return _set_cause(seen, conditions)
    elected = next(one for one in conditions if one.type == LEADER_ELECTED)
    if elected.status == TRUE:
        return elected.cause
    if "holder" in status and not seen.is_quorum_available:
        return ""
    if seen.declared is None and find(status, READY)["reason"] == NOT_DECLARED:
        return NOT_DECLARED
    return elected.cause


def _set_cause(seen: Observed, conditions: list[Condition]) -> str:
    """Return why shards are vacant or no pod can lock a key, or an empty string."""
    failed = next((one for one in conditions if one.type in (READY, FULLY_OWNED) and one.status == FALSE), None)
    if failed is not None:
        return failed.cause or failed.reason
    return keys_cause(seen) if seen.spec.keys else next(one.cause for one in conditions if one.type == FULLY_OWNED)


def _build_conditions(seen: Observed, is_declared: bool) -> list[Condition]:
    quorum = _quorum_condition(seen)
    sealed = _sealed_condition(seen)
    elected = None if seen.spec.is_set else _elected_condition(seen, sealed)
    stalled = _stalled_condition(seen, sealed)
    if stalled is not None:
        ready = Condition(READY, FALSE, stalled.reason, stalled.message)
    elif quorum.status != TRUE:
        ready = Condition(READY, quorum.status, quorum.reason, quorum.message)
    elif not is_declared:
        ready = Condition(READY, FALSE, NOT_DECLARED, seen.declare_error or "the quorum has not stored this spec yet")
    elif (traffic := failed_condition(filter(stops_traffic, seen.failures))) is not None:
        ready = Condition(READY, FALSE, WRITE_FAILED, traffic.message)
    elif elected is None:
        ready = Condition(READY, TRUE, "Declared", "the quorum has stored this spec")
    elif elected.reason in ELECTS_ELSEWHERE:
        ready = Condition(READY, TRUE, elected.reason, elected.message)
    elif elected.reason == SealReason.DURATION_TOO_SHORT:
        ready = Condition(READY, TRUE, SealReason.API_SERVER_ELECTS.value, elected.message)
    elif elected.status == FALSE and seen.spec.ready_when == "Declared":
        ready = Condition(READY, TRUE, "Declared", f"the quorum has stored this spec; {elected.message}")
    elif elected.status == TRUE and elected.cause and seen.spec.ready_when != "Declared":
        ready = Condition(READY, FALSE, elected.cause, elected.message)
    else:
        ready = Condition(READY, elected.status, elected.reason, elected.message)
    owned = _owned_condition(seen, ready) if seen.spec.shards else None
    found = [one for one in (ready, elected, owned, quorum, sealed) if one is not None]
    if not is_declared and stalled is None:
        found.append(Condition(RECONCILING, TRUE, "Declaring", ready.message))
    if stalled is not None:
        found.append(stalled)
    if (failed := failed_condition(seen.failures)) is not None:
        found.append(failed)
    if isinstance(seen.lease, Foreign) and seen.lease.is_election:
        message = (
            f"Lease {seen.name} is used for another election, whose leader is independent of this one, so the operator "
            "writes no mirror; to move that election to the quorum, create a LeaderLease with spec.replaces; "
            "if nobody uses the Lease any more, delete it"
        )
        found.append(Condition(MIRROR_TAKEN, TRUE, "AnotherElection", message))
    pod = seen.holder_pod
    if elected and elected.status == TRUE and pod is not None and not pod.is_ready and not pod.is_terminating:
        found.append(Condition(LEADER_NOT_READY, TRUE, "PodNotReady", f"{pod.name} leads, but its pod is not ready"))
    return found


def _owned_condition(seen: Observed, ready: Condition) -> Condition:
    if not seen.is_quorum_available:
        return Condition(FULLY_OWNED, UNKNOWN, "QuorumNotAvailable", _quorum_condition(seen).message)
    found, total = seen.ownership, seen.spec.shards
    if found is None and (old := find(seen.body.get("status") or {}, FULLY_OWNED)):
        before = cause_in(old["message"])
        return Condition(FULLY_OWNED, old["status"], old["reason"], old["message"], before.reason if before else "")
    if found is None or not found.is_known:
        return Condition(FULLY_OWNED, UNKNOWN, "NotReadYet", "the operator has no current list of the shards")
    message = f"{found.held} of {total} shards have an owner"
    if found.held == total and found.stall is not None and seen.spec.mode == "Active":
        return unowned_condition(seen, found, found.stall.reason)
    if found.held == total:
        owner = next((pod for pod in seen.failing_pods if pod.name in found.counts), None)
        return _despite_failure(Condition(FULLY_OWNED, TRUE, "AllShardsHeld", message), owner)
    if ready.status != TRUE:
        return Condition(FULLY_OWNED, FALSE, ready.reason, ready.message)
    if seen.spec.mode != "Active":
        return Condition(FULLY_OWNED, FALSE, seen.spec.mode, f"{message}; only the mode Active grants the others")
    if not found.has_candidates:
        return unowned_condition(seen, found, NO_CANDIDATE)
    if found.stall is not None:
        return unowned_condition(seen, found, "ShardsVacant")
    advice = f"if that lasts, run: kubectl leaderlease why {seen.name}"
    return Condition(FULLY_OWNED, FALSE, "ShardsVacant", f"{message}; {advice}")


def _quorum_condition(seen: Observed) -> Condition:
    view = seen.quorum
    name = seen.spec.quorum
    if view is None:
        message = f"there is no LeaderQuorum {name!r}, and the operator has no --quorum of this name"
        return Condition(QUORUM_AVAILABLE, FALSE, "QuorumNotFound", message)
    if view.is_lost:
        message = f"the nodes of quorum {name!r} have lost their data: see LeaderQuorum {name!r}"
        return Condition(QUORUM_AVAILABLE, FALSE, "DisksLost", message)
    if view.awaits_era:
        message = f"the nodes of quorum {name!r} wait to begin an era: see LeaderQuorum {name!r}"
        return Condition(QUORUM_AVAILABLE, FALSE, "WaitingForEra", message)
    if not view.is_known:
        return Condition(QUORUM_AVAILABLE, FALSE, "Unreachable", f"no node of quorum {name!r} answers")
    if not view.is_available:
        message = f"too few nodes of quorum {name!r} answer: no lease is granted or renewed until more do"
        return Condition(QUORUM_AVAILABLE, FALSE, "NoMajority", message)
    if not seen.is_history_known:
        return Condition(
            QUORUM_AVAILABLE, UNKNOWN, "NotReadYet", f"the operator has not read the leases of quorum {name!r} yet"
        )
    return Condition(QUORUM_AVAILABLE, TRUE, "MajorityAnswers", f"a majority of quorum {name!r} answers")


def _sealed_condition(seen: Observed) -> Condition | None:
    if seen.seal is not None:
        reason = seen.seal.reason
        status = {SealReason.QUORUM_ELECTS: TRUE, SealReason.REQUEST_FAILED: UNKNOWN}.get(reason, FALSE)
        return Condition(SEALED, status, reason.value, seen.seal.message)
    # An operator that has just become active keeps its predecessor's finding until it has its own.
    old = find(seen.body.get("status") or {}, SEALED) if seen.spec.replaces else {}
    return Condition(SEALED, old["status"], old["reason"], old["message"]) if old else None


def _elected_condition(seen: Observed, sealed: Condition | None) -> Condition:
    if not seen.is_quorum_available:
        quorum = _quorum_condition(seen)
        message = f"{quorum.reason}: the leader is unknown; {quorum.message}"
        return Condition(LEADER_ELECTED, UNKNOWN, "QuorumNotAvailable", message, cause=quorum.reason)
    history = seen.history
    if history.holder is None and seen.conflict:
        return Condition(LEADER_ELECTED, FALSE, SET_MISMATCH, seen.conflict, cause=SET_MISMATCH)
    if history.holder is None and sealed is not None and sealed.status != TRUE:
        status = FALSE if sealed.reason in (SealReason.SEALING, SealReason.UNSEALING) else UNKNOWN
        return replace(vacant_condition(seen, sealed), status=status, reason=sealed.reason)
    if history.holder is None or seen.is_in_lock_delay:
        return vacant_condition(seen, sealed)
    serves = served_lease(seen.holder_pod) if seen.holder_pod is not None else ""
    message = f"{history.holder.name} leads, term {history.term}{serving(serves) if serves else ''}"
    return _despite_failure(Condition(LEADER_ELECTED, TRUE, "LeaderElected", message), seen.holder_pod)


def _despite_failure(held: Condition, pod: Pod | None) -> Condition:
    """Add the cause to a condition about a holder, if the application in its pod is not running."""
    if pod is None or not pod.failure:
        return held
    message = f"{held.message}, but the application of {pod.name} is not running ({pod.failure})"
    return replace(held, message=message, cause=PROGRAM_NOT_RUNNING)


def _stalled_condition(seen: Observed, sealed: Condition | None) -> Condition | None:
    """Return the ``Stalled`` condition if a problem needs manual intervention, or None otherwise."""
    if seen.quorum is None:
        found = _quorum_condition(seen)
        return Condition(STALLED, TRUE, found.reason, found.message)
    if seen.conflict:
        return Condition(STALLED, TRUE, SET_MISMATCH, seen.conflict)
    if sealed is not None and sealed.reason in SEAL_REFUSALS:
        return Condition(STALLED, TRUE, sealed.reason, sealed.message)
    service = seen.spec.leader_service
    if service is None:
        return None
    for child, kind, name in (
        (seen.service, "Service", service.name),
        (seen.endpoints, "EndpointSlice", slice_name(service)),
    ):
        if isinstance(child, Foreign) and not child.is_unread:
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
