"""The webhook's review of a pod with the label of a singleton, or of a workload that has to do with that label.

``singleton_label`` and ``singleton_workloads`` have the rules. This module reads what they need from the cluster.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from http import HTTPStatus

from leaderlease.controller.injection.inject import patch
from leaderlease.controller.injection.parameters import Parameters
from leaderlease.controller.injection.singleton_label import has_label, is_wrapped, translate
from leaderlease.controller.injection.singleton_workloads import (
    check_change,
    check_lease,
    check_workload,
    may_overlap,
    pod_selector,
    template_of,
    variables_by_hand,
)
from leaderlease.controller.injection.targets import NotReady, PodQuorum, Targets
from leaderlease.controller.kube.apiserver import Api, ApiError
from leaderlease.controller.kube.resource import POD, Json
from leaderlease.errors import ConfigError

type Admitted = tuple[Json, Parameters, PodQuorum]
"""An injected pod, with its parameters and its quorum."""


@dataclass(eq=False, repr=False)
class SingletonReview:
    """The review of one object.

    Attributes:
        admit: Injects a pod of the namespace. It returns None if the pod belongs to another installation.
    """

    api: Api
    targets: Targets
    namespace: str
    admit: Callable[[Json], Awaitable[Admitted | None]]

    async def run(self, kind: str, new: Json, old: Json | None) -> tuple[Admitted | None, list[Json]]:
        """Return the injected pod or template, if this installation injects it, and the JSON patch for the object.

        Raises:
            ConfigError: The object must be rejected.
            NotReady: The webhook cannot decide yet.
        """
        template = template_of(kind, new)
        check_workload(kind, new)
        admitted = await self._admit(template)
        if kind == POD.name:
            # Until another installation has injected the pod, the marker keeps it from starting.
            return admitted, patch(new, translate(template) if admitted is None else admitted[0])
        if may_overlap(kind, new, old):
            await self._check_change(kind, new, old)
        if kind == "Job" and (found := variables_by_hand(new)) is not None:
            path, variables = found
            return admitted, [{"op": "add", "path": "".join(f"/{step}" for step in path), "value": variables}]
        return admitted, []

    async def _admit(self, pod: Json) -> Admitted | None:
        if not has_label(pod) or is_wrapped(pod):
            return None
        translated = translate(pod)
        if why := self.targets.lists.why_unserved(self.namespace):
            if self.targets.is_alone():
                raise ConfigError(f"the pods would never be ready, because {why}")
            return None
        admitted = await self.admit(translated)
        if admitted is not None:
            check_lease(pod, is_set=bool(admitted[2].sets))
        return admitted

    async def _check_change(self, kind: str, new: Json, old: Json | None) -> None:
        """Compare a workload with its pods. The cache would not do, because it lacks those without a lease."""
        if self.targets.lists.why_unserved(self.namespace):
            return
        try:
            pods, _ = await self.api.list(POD, self.namespace, pod_selector(old or new))
        except ApiError as error:
            if error.status != HTTPStatus.BAD_REQUEST:
                raise NotReady(f"could not list the pods of the workload: {error}") from error
            return  # The API server will explain what is wrong with the selector.
        check_change(kind, new, old, pods)
