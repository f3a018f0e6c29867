"""Finds the objects and pod templates in a manifest, and validates the fields used for sidecar injection."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from leaderlease.base.manifest.documents import Json, Path
from leaderlease.base.manifest.yaml_scalars import Verbatim
from leaderlease.errors import ConfigError

TEMPLATES: Final[dict[str, tuple[str, ...]]] = {
    "Pod": (),
    "Deployment": ("spec", "template"),
    "StatefulSet": ("spec", "template"),
    "DaemonSet": ("spec", "template"),
    "ReplicaSet": ("spec", "template"),
    "ReplicationController": ("spec", "template"),
    "Job": ("spec", "template"),
    "CronJob": ("spec", "jobTemplate", "spec", "template"),
}
"""The path to the pod or pod template in each workload kind."""
REPEATED_OBJECTS_MAX: Final = 1_000
"""Maximum number of objects that aliases repeat in the Lists of one document. Each is written in full."""


class BadField(ConfigError):
    """Raised when a manifest contains an invalid field.

    Attributes:
        path: The field's location in its document.
    """

    def __init__(self, path: Path, reason: str) -> None:
        super().__init__(reason)
        self.path = path


class _Named(msgspec.Struct):
    name: str = ""


class _Port(msgspec.Struct, rename="camel"):
    container_port: int
    name: str | None = None
    protocol: str | None = None


class _Mount(msgspec.Struct, rename="camel"):
    mount_path: str


class _Container(msgspec.Struct, rename="camel"):
    name: str
    ports: list[_Port] | None = None
    env: list[_Named] | None = None
    volume_mounts: list[_Mount] | None = None


class _PodSpec(msgspec.Struct, rename="camel"):
    containers: list[_Container]
    init_containers: list[_Container] | None = None
    volumes: list[_Named] | None = None
    termination_grace_period_seconds: int | None = None
    host_network: bool | None = None


class _Metadata(msgspec.Struct, rename="camel"):
    name: str | None = None
    generate_name: str | None = None
    namespace: str | None = None
    labels: dict[str, str | None] | None = None
    annotations: dict[str, str | None] | None = None


class _Object(msgspec.Struct):
    metadata: _Metadata | None = None


class _Pod(_Object, kw_only=True):
    """The pod fields used for sidecar injection, with the types that the API server requires."""

    spec: _PodSpec


@dataclass(frozen=True, slots=True)
class Item:
    """A Kubernetes object found in a manifest document.

    Attributes:
        path: The object's location in the document.
        kind: The object's kind, which may be inferred from an enclosing list such as a PodList. Empty if unknown.
        lists: The kinds of the enclosing lists, outermost first. A list without a kind has an empty string.
    """

    body: Json
    path: Path
    kind: str
    lists: tuple[str, ...]

    @property
    def is_workload(self) -> bool:
        """Whether the object is a known kind of workload.

        A custom resource that reuses a built-in kind's name qualifies only if it has containers at the expected path.
        """
        if self.kind not in TEMPLATES:
            return False
        version = self.body.get("apiVersion")
        is_custom = isinstance(version, str) and "." in version.partition("/")[0]
        return not is_custom or bool(value_at(self.body, (*TEMPLATES[self.kind], "spec", "containers")))


def items(document: Any) -> Iterator[Item]:
    """Yield the Kubernetes objects in a document, including objects inside nested lists.

    Raises:
        BadField: A List's ``items`` field is not a list, or YAML aliases repeat too many objects.
    """
    seen = set()
    repeated = 0

    def visit(value: Any, path: Path, lists: tuple[str, ...]) -> Iterator[Item]:
        nonlocal repeated
        if not isinstance(value, dict | list):
            return
        repeated += id(value) in seen
        seen.add(id(value))
        if repeated > REPEATED_OBJECTS_MAX:
            raise BadField(path, f"aliases repeat more than {REPEATED_OBJECTS_MAX} objects in this list")
        if isinstance(value, list):
            for place, one in enumerate(value):
                yield from visit(one, (*path, place), (*lists, ""))
            return
        kind = value["kind"] if isinstance(value.get("kind"), str) else ""
        if not kind and lists and not value.get("apiVersion"):
            kind = lists[-1].removesuffix("List")
        inner = value.get("items")
        if isinstance(inner, list) and kind not in TEMPLATES:
            for place, one in enumerate(inner):
                yield from visit(one, (*path, "items", place), (*lists, kind or "List"))
        elif kind == "List" and inner and not lists:
            raise BadField((*path, "items"), "the items field of this List is not a list")
        else:
            yield Item(value, path, kind, lists)

    return visit(document, (), ())


def mappings(value: Any) -> Iterator[tuple[Path, Json]]:
    """Yield the path and content of every mapping nested in ``value``, skipping repeats caused by YAML aliases."""
    seen = set()
    waiting: list[tuple[Path, Iterator[tuple[Any, Any]]]] = [((), iter([(None, value)]))]
    while waiting:
        above, parts = waiting[-1]
        for step, part in parts:
            if isinstance(part, dict | list) and (id(part), step) not in seen:
                seen.add((id(part), step))
                path = above if step is None else (*above, step)
                if isinstance(part, dict):
                    yield path, part
                waiting.append((path, iter(part.items()) if isinstance(part, dict) else enumerate(part)))
                break
        else:
            waiting.pop()


def value_at(value: Any, path: Path) -> Any:
    """Return the value at a path of nested keys, or None if the path does not exist."""
    for key in path:
        value = value.get(key) if isinstance(value, dict) else None
    return value


def replaced(value: Any, changes: dict[Path, Any]) -> Any:
    """Return a copy of ``value`` in which each path in ``changes`` is set to its new value.

    Unchanged parts are shared with the original. The original is not modified, so YAML aliases keep their values.
    """
    if () in changes:
        return changes[()]
    below: dict[str | int, dict[Path, Any]] = {}
    for path, new in changes.items():
        below.setdefault(path[0], {})[path[1:]] = new
    result = value.copy()
    for step, inner in below.items():
        result[step] = replaced(value[step], inner)
    return result


def checked_pod(item: Item) -> Json:
    """Validate and return a workload's pod or pod template, coercing integer and boolean fields as kubectl does.

    Raises:
        BadField: The API server would reject the workload.
    """
    _check_shape(item.body, _Object, item.path)
    inner = TEMPLATES[item.kind]
    path = (*item.path, *inner)
    pod = value_at(item.body, inner)
    if not value_at(pod, ("spec", "containers")):
        field = ".".join((*inner, "spec", "containers"))
        raise BadField((*path, "spec", "containers"), f"{field} is missing, so this object is not a workload")
    _coerce_types(pod["spec"])
    _check_shape(pod, _Pod, path)
    found: Json = pod
    return found


def _coerce_types(spec: Any) -> None:
    """Coerce a pod spec's boolean and integer fields in place, for example ``n`` to false and ``8e1`` to 80."""
    fields = [(spec, "hostNetwork"), (spec, "terminationGracePeriodSeconds")]
    for key in ("containers", "initContainers"):
        for container in list_at(spec, (key,)):
            fields += [(port, "containerPort") for port in list_at(container, ("ports",))]
    for owner, key in fields:
        if isinstance(owner, dict) and key in owner:
            value = owner[key].meaning if isinstance(owner[key], Verbatim) else owner[key]
            owner[key] = int(value) if isinstance(value, float) and value.is_integer() else value


def list_at(value: Any, path: Path) -> list[Any]:
    """Return the list at ``path``, or an empty list if there is anything else."""
    found = value_at(value, path)
    return found if isinstance(found, list) else []


def _check_shape(value: Json, shape: type[_Object], path: Path) -> None:
    """Raise ``BadField`` if ``value`` does not match ``shape``, or has a non-string label or annotation value."""
    for part in ("labels", "annotations"):
        values = value_at(value, ("metadata", part))
        for key, one in values.items() if isinstance(values, dict) else ():
            if not isinstance(one, str | None):
                shown = "" if isinstance(one, dict | list) else f" {one!r}"
                reason = f"{part[:-1]} {key}: invalid value{shown}: must be a string; write it in quotes"
                raise BadField((*path, "metadata", part, key), reason)
    check_types(value, shape, path)


def check_types(value: Json, shape: type[msgspec.Struct], path: Path) -> None:
    """Raise ``BadField`` if ``value``, which is at ``path`` in its document, does not match ``shape``."""
    try:
        msgspec.convert(value, shape)
    except msgspec.ValidationError as error:
        steps = re.findall(r"\w+", str(error).partition(" - at `$")[2])
        raise BadField((*path, *(int(step) if step.isdigit() else step for step in steps)), str(error)) from error
