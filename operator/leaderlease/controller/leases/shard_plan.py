"""Counts the owners in a list of shards, and decides which of them are asked to step down. Performs no I/O.

A candidate without a seat keeps its shards (P13). So the operator ends them where it would end a single lease (P17):

- A pod that is no longer admitted is asked for its seat, and then for its shards.
- A terminating pod is asked once it has left its seat, because it would otherwise take the shards again. The exceptions
  are those of ``handover``: the pod drains or keeps its leases, or nobody can take over.
- A pod whose application has exited unnoticed is asked only for its seat. Its sidecar then steps down from the shards,
  unless it can tell that the application works, for example in another container.
- Readiness does not count (P5). The shards of a pod that no longer exists are released by that pod, or expire.
"""

from collections import Counter
from collections.abc import Iterable, Mapping

from leaderlease.client.core.balance import ShardView
from leaderlease.controller.kube.pods import Pod, is_admitted
from leaderlease.controller.leases.observed import Ownership
from leaderlease.diagnosis import causes
from leaderlease.diagnosis.stalls import Stall
from leaderlease.wire.session import LeaseInfo, Spec


def ownership_of(view: ShardView, stall: Stall | None = None, pods: Iterable[Pod] = ()) -> Ownership:
    """Count the shards of each owner. Nobody works on a shard that is in its lock delay."""
    owners = (one.holder.name for one in view.owners.values() if one.holder and not one.is_in_lock_delay)
    has_candidates = any(not one.is_in_lock_delay for one in view.seats.values())
    keeping = (pod.uid for pod in pods if pod.is_terminating and (pod.drains or pod.keeps))
    if stall is not None and stall.reason == causes.DRAIN_STUCK and stall.owner.pod_uid in keeping:
        stall = None  # This pod is meant to work on its shards until it ends.
    return Ownership(dict(Counter(owners)), has_candidates=has_candidates, stall=stall)


def hands_over(pod: Pod) -> bool:
    """Return whether a pod is terminating, and is not meant to keep its shards until it ends."""
    return pod.is_terminating and not (pod.drains or pod.keeps or pod.is_over)


def has_crashed(pod: Pod) -> bool:
    """Return whether a pod's application has exited, and its sidecar may not know that."""
    has_ended = pod.has_exited and not pod.may_work_elsewhere
    return has_ended and pod.misses_crashes and not (pod.keeps or pod.is_terminating or pod.is_over)


def crashed_seats(declared: Spec, view: ShardView, pods: Mapping[str, Pod]) -> list[LeaseInfo]:
    """Return the seats of the pods that have crashed, if another candidate can take over their shards."""
    seats = [(seat, pods.get(seat.name)) for seat in view.seats.values() if not seat.is_in_lock_delay]
    has_successor = any(
        pod is None or (is_admitted(declared, pod) and not (pod.is_terminating or pod.has_exited)) for _, pod in seats
    )
    if declared.mode != "Active" or not has_successor:
        return []
    return [seat for seat, pod in seats if pod is not None and has_crashed(pod)]


def plan_step_downs(declared: Spec, view: ShardView, pods: Mapping[str, Pod]) -> list[LeaseInfo]:
    """Return the parts whose holders should step down, seats first.

    Args:
        pods: The pod of each holder, if it is known, by the name of the part.
    """
    if declared.mode != "Active":
        return []
    seated = [pods.get(seat.name) for seat in view.seats.values() if not seat.is_in_lock_delay]
    has_successor = any(pod is None or (is_admitted(declared, pod) and not pod.is_terminating) for pod in seated)
    seated_uids = {pod.uid for pod in seated if pod is not None}

    def must_leave(pod: Pod) -> bool:
        if pod.is_over or (pod.is_terminating and pod.drains):
            return False
        return not is_admitted(declared, pod) or (hands_over(pod) and has_successor and pod.uid not in seated_uids)

    parts = (*view.seats.values(), *view.owners.values())
    return [part for part in parts if part.name in pods and not part.is_in_lock_delay and must_leave(pods[part.name])]
