"""Decides which Services of the input get the role in their selector, so that no request reaches a standby."""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from leaderlease.base.manifest.documents import Json, Path
from leaderlease.base.manifest.workloads import mappings, value_at
from leaderlease.cli.inject_input import Found, Input
from leaderlease.controller.injection.error_fields import annotation_path
from leaderlease.controller.kube.index import Index
from leaderlease.controller.kube.pods import accepted_by, is_batch
from leaderlease.controller.kube.resource import ANNOTATION_ACCEPT, LABEL_ROLE
from leaderlease.controller.kube.services import is_headless, selector_without_role
from leaderlease.controller.kube.specs import Selector

SELECTOR: Final[Path] = ("spec", "selector")
ROLE: Final = f"{LABEL_ROLE}: leader"
ANNOTATION_HOOK: Final = "helm.sh/hook"
ANYWHERE: Final = ""
"""Every template is also filed under this namespace."""


@dataclass(frozen=True)
class _Template:
    """The pods of a workload.

    Attributes:
        accepted: The Services that may select its standbys, as ``service/NAME``. A governing one is ``headless/NAME``.
    """

    owner: Found
    labels: dict[str, str]
    is_singleton: bool
    accepted: frozenset[str]


@dataclass(frozen=True)
class _Selected:
    """The templates that a selector matches, and how many of the singletons accept each Service."""

    singletons: list[_Template]
    others: list[_Template]
    accepted: Counter[str]


class Services:
    """The long-running pods of the input, by label. The work for a Service does not grow with the other workloads."""

    def __init__(self, given: Input) -> None:
        self._input = given
        self._templates: list[_Template] = []
        self._index = Index()
        self._selected: dict[tuple[str, frozenset[tuple[str, str]]], _Selected] = {}

    def add_pods(self, found: Found, pod: Json, *, is_singleton: bool = False) -> None:
        """Note the pods of a workload. ``is_singleton`` says that they have the label, and an operator serves them."""
        labels = value_at(pod, ("metadata", "labels"))
        is_test = found.item.kind == "Pod" and value_at(pod, annotation_path(ANNOTATION_HOOK)) is not None
        if is_test or is_batch(pod["spec"]) or not found.is_applied or not isinstance(labels, dict):
            return
        accepted = {f"service/{name}" for name in accepted_by(pod).services} if is_singleton else set()
        if found.item.kind == "StatefulSet" and (governing := value_at(found.item.body, ("spec", "serviceName"))):
            accepted.add(f"headless/{governing}")
        labels = {key: value for key, value in labels.items() if isinstance(value, str)}
        for namespace in (self._input.namespace_of(found), ANYWHERE):
            self._index.add(namespace, str(len(self._templates)), (("label", *label) for label in labels.items()))
        self._templates.append(_Template(found, labels, is_singleton, frozenset(accepted)))

    def add_other(self, found: Found) -> None:
        """Note whatever looks like a pod template in an object of any kind."""
        for _, pod in mappings(found.item.body):
            if isinstance(value_at(pod, ("spec", "containers")), list):
                self.add_pods(found, pod)

    def plan(self, service: Found) -> Json | str:
        """Return a Service's new selector, or a warning about why it stays. The warning is empty if all is well."""
        labels = value_at(service.item.body, SELECTOR)
        if not isinstance(labels, dict) or not all(isinstance(value, str) for value in labels.values()):
            return ""  # kubectl reports a malformed one.
        if (selector := selector_without_role(service.item.body["spec"])) is None:
            return ""
        entry = f"service/{service.name}"
        selected = self._select(self._input.namespace_of(service), selector)
        if not selected.singletons:
            return self._why_elsewhere(service, self._select(ANYWHERE, selector).singletons[:1])
        is_governing = is_headless(service.item.body["spec"]) and selected.accepted[f"headless/{service.name}"]
        if is_governing or selected.accepted[entry] == len(selected.singletons):
            return ""
        if not selected.accepted[entry] and not selected.others:
            return {**labels, LABEL_ROLE: "leader"}
        singleton = next(one for one in selected.singletons if entry not in one.accepted)
        other = (selected.others or [one for one in selected.singletons if entry in one.accepted])[0]
        return (
            f"it selects the standbys of {self._input.title(singleton.owner)}, which then do not become ready, but "
            f"with {ROLE} it would lose pods of {self._input.title(other.owner)}: narrow its selector, or add {entry} "
            f"to the singleton's pod annotation {ANNOTATION_ACCEPT}"
        )

    def _why_elsewhere(self, service: Found, singletons: Iterable[_Template]) -> str:
        for one in () if self._input.is_namespace_known else singletons:
            if bool(service.namespace) != bool(one.owner.namespace):
                return (
                    f"it matches {self._input.title(one.owner)}, but only one of them names a namespace: if both go "
                    f"there, pass --namespace {service.namespace or one.owner.namespace}"
                )
        return ""

    def _select(self, namespace: str, selector: Selector) -> _Selected:
        key = (namespace, frozenset(selector.match_labels.items()))
        if key not in self._selected:
            numbers = sorted(map(int, self._index.find(namespace, self._index.rarest(namespace, selector))))
            matching = [one for number in numbers if selector.matches((one := self._templates[number]).labels)]
            singletons = [one for one in matching if one.is_singleton]
            accepted = Counter(entry for one in singletons for entry in one.accepted)
            self._selected[key] = _Selected(singletons, [one for one in matching if not one.is_singleton], accepted)
        return self._selected[key]
