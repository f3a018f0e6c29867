"""Checks a singleton for what the API server refuses before the webhook sees it, and for a label without effect.

The webhook must not share these checks: a newer Kubernetes has more fields than this release knows.
"""

from collections.abc import Iterator
from typing import Any, Final

import msgspec

from leaderlease.base.manifest.documents import Json, Path
from leaderlease.base.manifest.workloads import TEMPLATES, BadField, Item, check_types, list_at, replaced, value_at
from leaderlease.cli.inject_mistakes import find_labels, is_injected, pod_specs
from leaderlease.controller.injection.error_fields import container_path
from leaderlease.controller.injection.singleton_label import has_label
from leaderlease.controller.injection.singleton_probes import ACTIONS, KINDS
from leaderlease.controller.injection.singleton_workloads import check_workload
from leaderlease.controller.kube.pods import singleton_container
from leaderlease.controller.kube.resource import LABEL_SINGLETON
from leaderlease.conventions.singleton import MARKER

PROBE_FIELDS: Final = (
    *ACTIONS,
    *("initialDelaySeconds", "periodSeconds", "timeoutSeconds", "terminationGracePeriodSeconds"),
    *("successThreshold", "failureThreshold"),
)
FIELDS: Final[dict[str, tuple[str, ...]]] = {
    **dict.fromkeys(KINDS, PROBE_FIELDS),
    "preStop": ("exec", "httpGet", "tcpSocket", "sleep"),
    "exec": ("command",),
    "httpGet": ("path", "port", "host", "scheme", "httpHeaders"),
    "httpHeaders": ("name", "value"),
    "tcpSocket": ("port", "host"),
    "grpc": ("port", "service", "mode"),
    "sleep": ("seconds",),
}
"""The fields of each part of a probe or a hook."""


class _Named(msgspec.Struct):
    name: str | None = None


class _Container(msgspec.Struct, rename="camel"):
    command: list[Any] | None = None
    args: list[Any] | None = None
    volume_mounts: list[_Named] | None = None
    volume_devices: list[_Named] | None = None


class _Metadata(_Named):
    labels: dict[str, Any] | None = None
    annotations: dict[str, Any] | None = None


class _Object(msgspec.Struct):
    metadata: _Metadata | None = None


class _Spec(msgspec.Struct, rename="camel"):
    job_template: _Object | None = None
    volume_claim_templates: list[_Object] | None = None


class _Workload(msgspec.Struct):
    spec: _Spec


def check_review(item: Item, view: Json) -> None:
    """Review a workload that mentions the label, as the webhook does. ``view`` stands in for its pod template.

    Raises:
        BadField: The workload would be refused, or its label has no effect. The path begins at the document.
    """
    steps = TEMPLATES[item.kind]
    check_types(item.body, _Workload, item.path)
    for index, container in enumerate(view["spec"]["containers"]):
        check_types(container, _Container, (*item.path, *steps, "spec", "containers", index))
    try:
        check_workload(item.kind, replaced(item.body, {steps: view}))
    except BadField as error:
        raise BadField((*item.path, *error.path), str(error)) from error
    # The webhook looks only in some places, and knows only some misspellings.
    for path, _, key in () if has_label(view) else find_labels(item.body, LABEL_SINGLETON):
        right = ".".join((*steps, "metadata", "labels"))
        why = f"{key} in {'.'.join(map(str, path))} has no effect: write the label {LABEL_SINGLETON} into {right}"
        raise BadField((*item.path, *path, key), why)


def labels_pods(body: Json) -> bool:
    """Return whether an object of an unknown kind has the right label in a place that can be that of its pods."""
    return any(
        key == LABEL_SINGLETON and path[:-1] != ("metadata",) and str(path[-1]).lower().endswith("labels")
        for path, _, key in find_labels(body, LABEL_SINGLETON)
    )


def has_wrapper(body: Json) -> bool:
    """Return whether an object of an unknown kind has pods, and each is a copy of an injected singleton."""

    def is_wrapped(spec: Json) -> bool:
        program = singleton_container(spec)
        return program is not None and program["command"][0] != MARKER and is_injected(spec)

    specs = pod_specs(body)
    return bool(specs) and all(map(is_wrapped, specs))


def check_probes(spec: Json) -> None:
    """Refuse an unknown field in a singleton's probes or hook. Injection replaces them, so kubectl would not see it.

    Raises:
        BadField: The path begins at the pod.
    """
    if (program := singleton_container(spec)) is None:
        return
    for place in (*((kind,) for kind in KINDS), ("lifecycle", "preStop")):
        for path, allowed in _unknown_fields(value_at(program, place), place, FIELDS[place[-1]]):
            raise BadField(
                (*container_path(spec, program), *path),
                f"container {program.get('name')!r}: unknown field {'.'.join(map(str, path))}; the fields there are "
                f"{', '.join(allowed)}",
            )


def _unknown_fields(value: Any, path: Path, allowed: tuple[str, ...]) -> Iterator[tuple[Path, tuple[str, ...]]]:
    for key in value if isinstance(value, dict) else ():
        if key not in allowed:
            yield (*path, key), allowed
        elif key in FIELDS:
            yield from _unknown_fields(value[key], (*path, key), FIELDS[key])
            for index, one in enumerate(list_at(value, (key,))):
                yield from _unknown_fields(one, (*path, key, index), FIELDS[key])
