"""Finds the pods and LeaderLeases that concern each other, without a scan of their namespace. Performs no I/O.

Each object is filed under *tags*, such as a label or the name of a lease. A selector is looked up by the tags of one of
its requirements, so the caller must still match it against each result.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from leaderlease.controller.kube.pods import Pod
from leaderlease.controller.kube.specs import Selector

type Tag = tuple[str, ...]

ANY: Final[Tag] = ("any",)
"""Every pod has this tag, and so has a selector that requires no label."""
ANNOTATED: Final[Tag] = ("annotated",)
"""The pod has the injection label among its annotations."""


class Index:
    """The names of objects, by namespace and tag."""

    def __init__(self) -> None:
        self._names: dict[tuple[str, Tag], set[str]] = {}

    def find(self, namespace: str, tags: Iterable[Tag]) -> list[str]:
        """Return the sorted names of the objects that have any of the tags."""
        return sorted({name for tag in tags for name in self._names.get((namespace, tag), ())})

    def has(self, namespace: str, tag: Tag) -> bool:
        """Return whether any object has the tag."""
        return (namespace, tag) in self._names

    def add(self, namespace: str, name: str, tags: Iterable[Tag]) -> None:
        """File an object under the tags."""
        for tag in tags:
            self._names.setdefault((namespace, tag), set()).add(name)

    def remove(self, namespace: str, name: str, tags: Iterable[Tag]) -> None:
        """Undo ``add``."""
        for tag in set(tags):
            names = self._names[namespace, tag]
            names.remove(name)
            if not names:
                del self._names[namespace, tag]

    def rarest(self, namespace: str, selector: Selector) -> list[Tag]:
        """Return tags of which each pod that the selector matches has one, and that have the fewest objects here."""

        def count(tags: list[Tag]) -> int:
            return sum(len(self._names.get((namespace, tag), ())) for tag in tags)

        return min(_requirements(selector), key=count, default=[ANY])


def lease_tag(name: str) -> Tag:
    """Return the tag of the pods that name a lease, in their metadata or in their sidecar's arguments."""
    return ("lease", name)


def uid_tag(uid: str) -> Tag:
    """Return the tag of the pod with this UID, and of the LeaderLeases whose status names it as the holder."""
    return ("uid", uid)


def service_tag(name: str) -> Tag:
    """Return the tag of the LeaderLeases that request a Service."""
    return ("service", name)


def label_tags(pod: Pod) -> list[Tag]:
    """Return the tags by which a selector can find a pod."""
    return [ANY, *(("label", key) for key in pod.labels), *(("label", *label) for label in pod.labels.items())]


def pod_tags(pod: Pod) -> list[Tag]:
    """Return all tags of a pod."""
    tags = [uid_tag(pod.uid), *label_tags(pod), *map(lease_tag, pod.injected.union(pod.container.leases))]
    return [*tags, ANNOTATED] if pod.annotated else tags


def _requirements(selector: Selector) -> Iterator[list[Tag]]:
    """Yield the tags that meet each requirement. No tag shows that a label is absent."""
    for key, value in selector.match_labels.items():
        yield [("label", key, value)]
    for requirement in selector.match_expressions:
        if requirement.operator == "In":
            yield [("label", requirement.key, value) for value in requirement.values]
        elif requirement.operator == "Exists":
            yield [("label", requirement.key)]
