"""The selectors of the Services that can send a request to a standby, because they lack the role. Performs no I/O.

Each Service is filed under its rarest label, so the work for one pod does not grow with the number of Services.
"""

from collections.abc import Iterator

import msgspec

from leaderlease.controller.kube.index import Index, Tag, label_tags
from leaderlease.controller.kube.pods import Pod
from leaderlease.controller.kube.resource import LABEL_ROLE, Json
from leaderlease.controller.kube.specs import Selector


def selector_without_role(spec: Json) -> Selector | None:
    """Return the selector in a Service's spec, or None if it selects no pods, or selects them by their role."""
    labels = spec.get("selector") if spec.get("type") != "ExternalName" else None
    return Selector(labels) if labels and LABEL_ROLE not in labels else None


def is_headless(spec: Json) -> bool:
    """Return whether a Service can govern a StatefulSet: it gives each pod a name, and balances no requests."""
    return spec.get("clusterIP") == "None"


class _Known(msgspec.Struct, frozen=True):
    version: int
    selector: Selector | None
    tags: tuple[Tag, ...]
    is_headless: bool


class Services:
    """The Services of the watched namespaces. Each change returns the selectors that have come or gone."""

    def __init__(self) -> None:
        self._known: dict[tuple[str, str], _Known] = {}
        self._index = Index()

    def __iter__(self) -> Iterator[tuple[str, str]]:
        return iter(self._known)

    def selecting(self, pod: Pod) -> list[str]:
        """Return the sorted names of the Services that select a pod whatever its role is, except its governing one."""
        governing = pod.standby.governing_service if pod.standby is not None else ""
        found = ((name, self._known[pod.namespace, name]) for name in self._index.find(pod.namespace, label_tags(pod)))
        others = ((name, one.selector) for name, one in found if not (one.is_headless and name == governing))
        return [name for name, selector in others if selector is not None and selector.matches(pod.labels)]

    def put(self, body: Json) -> list[Selector]:
        """Store a Service, unless a newer version is known."""
        metadata, spec = body["metadata"], body.get("spec") or {}
        namespace, name, version = metadata["namespace"], metadata["name"], int(metadata["resourceVersion"])
        selector = selector_without_role(spec)
        if (before := self._known.get((namespace, name))) is not None and before.version >= version:
            return []
        gone = self.remove(namespace, name, version)
        tags = tuple(self._index.rarest(namespace, selector)) if selector is not None else ()
        self._index.add(namespace, name, tags)
        self._known[namespace, name] = _Known(version, selector, tags, is_headless(spec))
        come = [selector] if selector is not None else []
        is_same = before is not None and come == gone and before.is_headless == is_headless(spec)
        return [] if is_same else [*gone, *come]

    def remove(self, namespace: str, name: str, version: int) -> list[Selector]:
        """Forget a Service, unless it is newer than its deletion."""
        known = self._known.get((namespace, name))
        if known is None or known.version > version:
            return []
        del self._known[namespace, name]
        self._index.remove(namespace, name, known.tags)
        return [known.selector] if known.selector is not None else []
