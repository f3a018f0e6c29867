"""Finds the workloads that were meant to compete for a lease, but have no pod that does."""

from collections.abc import Iterator
from typing import Final

from leaderlease.diagnosis import causes, commands
from leaderlease.diagnosis.candidates import LABEL
from leaderlease.diagnosis.causes import Cause
from leaderlease.diagnosis.facts import Facts

REMOVE_FAILURE: Final = (
    "Remove what keeps its pods from being created. If you have, Kubernetes tries again within 17 minutes, or at once "
    "after `kubectl rollout restart`. To see the latest attempt"
)


def workload_causes(facts: Facts) -> Iterator[tuple[str, Cause]]:
    """Yield the name of each such workload, and its mistake."""
    short = facts.short_name
    for one in facts.workloads:
        if short in one.own_leases and short not in one.leases:
            message = f"has the label {LABEL}, but its pod template does not"
            advice = "Move the label to spec.template.metadata.labels"
            yield one.name, Cause(causes.LABEL_ON_WORKLOAD, message, advice, commands.kubectl(facts, "edit", one.name))
        elif one.has_pods or not (short in one.leases or one.is_selected):
            continue
        elif one.is_scaled_to_zero:
            scale = commands.kubectl(facts, "scale", one.name, "--replicas=1")
            yield one.name, Cause(causes.NO_PODS, "is scaled to zero", "If it should be running, scale it up", scale)
        else:
            message = f"cannot create pods: {one.failure}" if one.failure else "has no pods"
            events = commands.kubectl(facts, "get", "events", "--field-selector=reason=FailedCreate")
            yield one.name, Cause(causes.NO_PODS, message, REMOVE_FAILURE, events)
