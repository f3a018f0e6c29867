"""The objects in all files that ``leaderlease inject`` reads, and what they say about each other."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final

from leaderlease.base.manifest.documents import Document, Json, Path, read_documents
from leaderlease.base.manifest.workloads import TEMPLATES, BadField, Item, items, value_at
from leaderlease.controller.injection.singleton_label import has_label
from leaderlease.controller.kube.resource import GROUP, LEADER_LEASE
from leaderlease.errors import ConfigError

NAMESPACE: Final = "default"
NAMES_MAX: Final = 10
"""How many objects one message lists."""
ANNOTATION_HELM: Final = "postrenderer.helm.sh/postrender-filename"
"""Helm 4 gives it to each object for a post-renderer."""
COMMENT_HELM: Final = "# Source: "
"""Helm 3 and ``helm template`` write it above each object."""


@dataclass(frozen=True, eq=False)
class Found:
    """An object with its place in the input.

    Attributes:
        source: How messages refer to its file.
    """

    source: str
    document: Document
    item: Item

    @property
    def name(self) -> str:
        """Its name, or an empty string."""
        return self._metadata("name") or self._metadata("generateName")

    @property
    def namespace(self) -> str:
        """The namespace that it names, or an empty string."""
        return self._metadata("namespace")

    @property
    def is_applied(self) -> bool:
        """Whether kubectl reads it."""
        return not self.document.is_ignored and "" not in self.item.lists

    def is_a(self, kind: str, group: str = "") -> bool:
        """Return whether kubectl applies it as this kind. The items of a typed list have no ``apiVersion``."""
        if self.item.kind != kind or not self.is_applied:
            return False
        version = self.item.body.get("apiVersion")
        return not isinstance(version, str) or version.rpartition("/")[0] == group

    def at_line(self, text: str) -> str:
        """Return a message with the object's line number."""
        return at_line(self.source, self.document, self.item.path, text)

    def _metadata(self, key: str) -> str:
        value = value_at(self.item.body, ("metadata", key))
        return value if isinstance(value, str) else ""


class Input:
    """All files, parsed before any object is changed, because their order must not matter.

    Args:
        files: The text of each file, under the name that messages use.
        namespace: The value of ``--namespace``, or None if it was not given.
        singleton: The value of ``--singleton``, or None.

    Attributes:
        files: The documents of each file, each with its objects.
        objects: The objects of all files.
        chosen: The workload that ``--singleton`` labels.
        is_namespace_known: Whether the namespace of the objects that name none is more than a default.

    Raises:
        ConfigError: A document is invalid, or ``--singleton`` does not choose one workload.
    """

    def __init__(self, files: Mapping[str, str], *, namespace: str | None = None, singleton: str | None = None) -> None:
        self.files = {source: list(_read(text, source)) for source, text in files.items()}
        self.objects = [one for documents in self.files.values() for _, found in documents for one in found]
        if namespace is None and (singleton or any(map(_has_label, self.objects))):
            namespace = self._release_namespace()
        self.is_namespace_known = namespace is not None
        self._namespace = namespace or NAMESPACE
        self._leases = {
            (self.namespace_of(one), one.name): one.item.body
            for one in self.objects
            if one.is_a(LEADER_LEASE.name, GROUP)
        }
        self.chosen = None if singleton is None else self._choose(singleton)

    def namespace_of(self, found: Found) -> str:
        """Return the namespace in which an object will be."""
        return found.namespace or self._namespace

    def title(self, found: Found) -> str:
        """Return the kind, namespace and name of an object, for messages."""
        kind = found.item.kind or "object without a kind"
        return " ".join(f"{kind} {self.namespace_of(found)}/{found.name or '?'}".split())

    def lease(self, found: Found, name: str) -> Json | None:
        """Return the LeaderLease of this name in an object's namespace, if the input has it."""
        return self._leases.get((self.namespace_of(found), name))

    def _release_namespace(self) -> str | None:
        """Return the only namespace that the workloads, Services and LeaderLeases of a Helm chart name.

        Helm does not tell a post-renderer the release's namespace, and a chart may write it into only some objects.
        """
        kinds = (*TEMPLATES, "Service", LEADER_LEASE.name)
        objects = [one for one in self.objects if one.item.kind in kinds]
        named = {one.namespace for one in objects} - {""}
        return named.pop() if len(named) == 1 and all(map(_is_of_helm, objects)) else None

    def _choose(self, name: str) -> Found:
        workloads = [
            one
            for one in self.objects
            if one.item.kind in ("Deployment", "StatefulSet") and one.item.is_workload and one.is_applied
        ]
        named = workloads if len(workloads) == 1 else [one for one in workloads if one.name == name]
        if len(named) != 1:
            raise ConfigError(
                f"--singleton {name}: the input must have only one Deployment or StatefulSet, or only one called "
                f"{name}, but it has {listed([self.title(one) for one in named or workloads]) or 'none'}"
            )
        return named[0]


def listed(names: list[str]) -> str:
    """Join names for a message."""
    more = f" and {len(names) - NAMES_MAX} more" if len(names) > NAMES_MAX else ""
    return ", ".join(names[:NAMES_MAX]) + more


def at_line(source: str, document: Document, path: Path, text: str) -> str:
    """Return a one-line message, prefixed with the input line number of the value at ``path``."""
    return f"{source}, line {document.line_of(path)}: {' '.join(text.splitlines())}"


@contextmanager
def with_line(source: str, document: Document) -> Iterator[None]:
    """Add the line number to a ``ConfigError`` of the block."""
    try:
        yield
    except ConfigError as error:
        path = error.path if isinstance(error, BadField) else ()
        raise ConfigError(at_line(source, document, path, str(error))) from error


def _read(text: str, source: str) -> Iterator[tuple[Document, list[Found]]]:
    for document in read_documents(text, source):
        with with_line(source, document):
            found = [Found(source, document, item) for item in items(document.value)]
        yield document, found


def _has_label(found: Found) -> bool:
    return found.item.is_workload and has_label(value_at(found.item.body, TEMPLATES[found.item.kind]))


def _is_of_helm(found: Found) -> bool:
    is_annotated = value_at(found.item.body, ("metadata", "annotations", ANNOTATION_HELM)) is not None
    return is_annotated or found.document.text.startswith(COMMENT_HELM)
