"""Finds the pods that have a lease's label only because they share the labels of an application. Performs no I/O.

A migration Job or a hook often inherits them. Its sidecar then competes, although its program does not do the leader's
work. Such a *bystander* ranks with the unready pods, so it is elected only if no ready pod waits. It is neither refused
nor asked to step down, because it may want the lease after all.
"""

from collections.abc import Collection

from leaderlease.controller.kube.pods import Pod
from leaderlease.controller.kube.resource import INJECTED


def bystanders(pods: Collection[Pod]) -> dict[str, str]:
    """Return the UIDs of the bystanders among the pods of a namespace, each with a lease that it shares."""
    suspects = [pod for pod in pods if _may_be_bystander(pod)]
    if not suspects:
        return {}
    served = {name for pod in pods if not (pod.is_batch or pod.is_over) for name in pod.injected}
    # Nothing locks a key unless the program asks for it.
    shared = ((pod, {name for name in pod.injected & served if not pod.container.has_keys(name)}) for pod in suspects)
    return {pod.uid: min(names) for pod, names in shared if names}


def _may_be_bystander(pod: Pod) -> bool:
    competes_unasked = pod.sidecar == INJECTED and not pod.container.serves
    return pod.is_batch and competes_unasked and not (pod.is_over or pod.keeps or pod.has_priority)
