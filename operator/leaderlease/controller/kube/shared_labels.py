"""Finds the pods that have a lease's label only because they share the labels of an application. Performs no I/O.

A migration Job or a hook often inherits them. Its sidecar then competes, although its program does not do the leader's
work. Such a *bystander* ranks with the unready pods, so it is elected only if no ready pod waits. It is neither refused
nor asked to step down, because it may want the lease after all.

The nodes rank pods, not candidates. So a pod that also has a lease of its own is no bystander.
"""

from collections.abc import Callable, Collection

from leaderlease.controller.kube.pods import Pod
from leaderlease.controller.kube.resource import INJECTED
from leaderlease.controller.kube.specs import LeaseSpec


def bystanders(pods: Collection[Pod], spec_of: Callable[[str], LeaseSpec | None]) -> dict[str, str]:
    """Return the UIDs of the bystanders among the pods of a namespace, each with a lease that it shares.

    Args:
        spec_of: Returns the spec of a LeaderLease in that namespace, if it has one.
    """
    suspects = [pod for pod in pods if _may_be_bystander(pod)]
    if not suspects:
        return {}

    def leases(pod: Pod) -> set[str]:
        # Nothing locks a key unless the program asks for it.
        names = (name for name in pod.injected if not pod.container.has_keys(name))
        return {name for name in names if (spec := spec_of(name)) is None or spec.candidates.admits(pod)}

    served = {name for pod in filter(_is_application, pods) for name in leases(pod)}
    return {pod.uid: min(names) for pod in suspects if (names := leases(pod)) and names <= served}


def _is_application(pod: Pod) -> bool:
    return pod.can_compete and not (pod.is_batch or pod.is_over)


def _may_be_bystander(pod: Pod) -> bool:
    competes_unasked = pod.sidecar == INJECTED and not pod.container.serves
    return pod.is_batch and competes_unasked and not (pod.is_over or pod.keeps or pod.has_priority)
