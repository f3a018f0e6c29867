"""Finds the labels and annotations that ``leaderlease inject`` would miss, because they are misplaced or misspelt."""

import difflib
from collections.abc import Iterator
from functools import lru_cache
from typing import Final

from leaderlease.base.manifest import documents
from leaderlease.base.manifest.documents import Json
from leaderlease.base.manifest.workloads import TEMPLATES, Item, list_at, mappings, value_at
from leaderlease.cli import types
from leaderlease.controller.injection.parameters import FOREIGN, PREFIX
from leaderlease.controller.injection.singleton_workloads import RESEMBLING
from leaderlease.controller.kube.endpoint_names import ANNOTATION_ENDPOINT
from leaderlease.controller.kube.pods import sidecar_state, singleton_container
from leaderlease.controller.kube.resource import (
    ANNOTATION_SIDECAR,
    LABEL_INJECT,
    LABEL_SINGLETON,
    SIDECAR,
    VOLUME_IDENTITY,
)
from leaderlease.conventions.endpoint import COMMAND as ENDPOINT_COMMAND
from leaderlease.conventions.singleton import MARKER
from leaderlease.errors import ConfigError

ANNOTATION_GATE: Final = f"{PREFIX}gate-writes"
CACHED_KEYS_MAX: Final = 1_024


def find_labels(body: Json, label: str) -> Iterator[tuple[documents.Path, Json, str]]:
    """Yield the path, mapping and key of each use of ``label`` in an object, even if misspelt, except in selectors."""
    for path, mapping in mappings(body):
        field = str(path[-1]).lower() if path else ""
        if field.endswith(("labels", "annotations", "metadata")) and field != "matchlabels":
            for key in mapping:
                if _meant_label(key) == label:
                    yield path, mapping, key


@lru_cache(CACHED_KEYS_MAX)
def _meant_label(key: str) -> str:
    """Return the label that a key stands for, if any. The two labels also resemble each other, so the closer wins."""
    if RESEMBLING.match(key):
        return LABEL_SINGLETON
    near = difflib.get_close_matches(key.lower(), (LABEL_INJECT, LABEL_SINGLETON), 1, types.SIMILARITY_MIN)
    return near[0] if near and key.removeprefix(PREFIX) not in FOREIGN else ""


def pod_specs(body: Json) -> list[Json]:
    """Return everything that looks like the spec of a pod in an object of any kind."""
    return [one for _, one in mappings(body) if isinstance(one.get("containers"), list)]


def asks_for(item: Item, label: str) -> bool:
    """Return whether an object of any kind seems to give ``label`` to its pods."""
    places = [path for path, _, _ in find_labels(item.body, label)]
    # Tools put the same labels on all objects, so a label at the top counts only if the object has containers.
    return any(path[:-1] != ("metadata",) for path in places) or bool(places and pod_specs(item.body))


def is_injected(spec: object) -> bool:
    """Return whether a pod has what injection adds, even if that was copied or written by hand."""
    if any(value_at(volume, ("name",)) == VOLUME_IDENTITY for volume in list_at(spec, ("volumes",))):
        return True
    return any(
        value_at(container, ("name",)) == SIDECAR and word in ("sidecar", ENDPOINT_COMMAND)
        for container in (*list_at(spec, ("initContainers",)), *list_at(spec, ("containers",)))
        for word in (*list_at(container, ("command",)), *list_at(container, ("args",)))
    )


def _resembles(key: str, right: str) -> bool:
    return bool(difflib.get_close_matches(right, [key.lower()], cutoff=types.SIMILARITY_MIN))


def why_unlabelled(item: Item, view: Json) -> str:
    """Explain why a workload's injection label is ineffective, for example because it is misplaced or misspelled.

    Return an empty string if the workload does not appear to request a sidecar.
    """
    metadata = (*TEMPLATES[item.kind], "metadata")
    right = ".".join((*metadata, "labels"))
    for path, _, key in find_labels(item.body, LABEL_INJECT):
        if path != (*metadata, "labels"):
            return f"{key} is in {'.'.join(map(str, path))}, but must be a label of the pod: put it into {right}"
        if key != LABEL_INJECT:
            return f"its label {key} is misspelt: write {LABEL_INJECT}"
        return f"its label {LABEL_INJECT} is empty: set it to the name of a LeaderLease"
    for key in view["metadata"]["annotations"] if sidecar_state(view) == "off" else ():
        if key.startswith(PREFIX) and key.removeprefix(PREFIX) not in FOREIGN:
            return f"it has the annotation {key}, but no label {LABEL_INJECT}: add that label to {right}"
    if sidecar_state(view) == "off" and singleton_container(view["spec"]) is not None:
        return (
            f"its command begins with {MARKER}, so it cannot start without the label {LABEL_INJECT}: add it to {right}"
        )
    if why := _why_ordinary(item):
        return f"{why}, and add the label {LABEL_INJECT} to {right}"
    return ""


def check_annotations(item: Item, view: Json) -> None:
    """Refuse a pod that would get the wrong kind of sidecar, or no write gate, because it misses an annotation."""
    annotations = view["metadata"]["annotations"]
    why = _why_ordinary(item) if annotations.keys().isdisjoint((ANNOTATION_ENDPOINT, ANNOTATION_SIDECAR)) else ""
    if not why and ANNOTATION_GATE not in annotations:
        why = _why_ineffective(item, ANNOTATION_GATE)
    if why:
        raise ConfigError(why)


def _why_ordinary(item: Item) -> str:
    """Explain why a workload that seems to ask for a Lease endpoint, or for no sidecar, does not do so."""
    return _why_ineffective(item, ANNOTATION_ENDPOINT) or _why_ineffective(item, ANNOTATION_SIDECAR)


def _why_ineffective(item: Item, annotation: str) -> str:
    """Explain that an annotation is misspelled, or on the workload instead of its pod."""
    right = (*TEMPLATES[item.kind], "metadata", "annotations")
    for path in (right, ("metadata", "annotations")):
        annotations = value_at(item.body, path)
        for key, value in annotations.items() if isinstance(annotations, dict) else ():
            if value is None or key.removeprefix(PREFIX) in FOREIGN or not _resembles(key, annotation):
                continue
            if path != right:
                write = "put it" if key == annotation else f"put {annotation}"
                place = ".".join(right)
                return f"{key} is in metadata.annotations, but must be an annotation of the pod: {write} into {place}"
            if key != annotation:
                return f"its annotation {key} is misspelt: write {annotation}"
    return ""
