"""Warns if each rollout of a pod would leave a long lease without a leader for most of its duration. Performs no I/O.

The sidecar releases early only with proof that the application has ended (H23). A call of ``release`` and the lock file
are proof too, but a pod's spec does not show them, so these are only warnings.
"""

from collections.abc import Iterator, Mapping
from typing import Final

from leaderlease.base.manifest.workloads import value_at
from leaderlease.base.parsing.times import format_duration
from leaderlease.base.parsing.values import parse_switch
from leaderlease.controller.injection.parameters import PREFIX, Parameters
from leaderlease.controller.kube.pods import has_init_containers
from leaderlease.controller.kube.resource import ANNOTATION_KEEP, Json
from leaderlease.wire.session import Spec

SHORT_MS: Final = 5_000
"""Up to this duration, the remedy gains too little: any rollout takes about 3 s without proof."""
UNSEEN_END: Final = "the pod has an init container and no watched port"


def about_rollouts(pod: Json, asked: Parameters, leases: Mapping[str, Spec]) -> Iterator[str]:
    """Yield at most one warning for a pod without its sidecar, given the declarations of its leases by name."""
    if asked.is_direct or asked.serves or "--drain" in asked.flags:
        return
    durations = {name: spec.duration_ms for name, spec in leases.items() if not spec.keys}
    is_end_unseen = has_init_containers(pod["spec"]) and not asked.app_port
    if is_end_unseen and (permanent := [name for name, duration_ms in durations.items() if duration_ms is None]):
        yield (
            f"a rollout can leave the permanent lock {permanent[0]} held, because {UNSEEN_END}: call release, hold "
            f"the lock file, or set {PREFIX}app-port"
        )
        return
    longest_ms = max(filter(None, durations.values()), default=0)
    if longest_ms > SHORT_MS and "--max-remaining" not in asked.flags and (is_end_unseen or _ends_late(pod)):
        why = UNSEEN_END if is_end_unseen else "the pod has a preStop hook"
        yield (
            f"a rollout can stop the work for up to {format_duration(longest_ms)}, because {why}: set the annotation "
            f"{PREFIX}max-remaining-seconds: '3', or {PREFIX}drain for longer jobs"
        )


def _ends_late(pod: Json) -> bool:
    """Return whether the operator asks the holder to step down long before the application gets SIGTERM."""
    keeps = parse_switch(value_at(pod, ("metadata", "annotations", ANNOTATION_KEEP)) or False, ANNOTATION_KEEP)
    return not keeps and any(value_at(one, ("lifecycle", "preStop")) for one in pod["spec"].get("containers") or ())
