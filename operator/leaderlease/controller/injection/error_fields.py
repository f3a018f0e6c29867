"""Says which field of a pod an injection error is about, so that ``leaderlease inject`` can name its line."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final

from leaderlease.base.manifest.documents import Path
from leaderlease.base.manifest.workloads import BadField
from leaderlease.errors import ConfigError

ANNOTATIONS: Final = ("metadata", "annotations")


def annotation_path(name: str) -> Path:
    """Return the path of an annotation in its pod. ``name`` includes the prefix."""
    return (*ANNOTATIONS, name)


def container_path(spec: Mapping[str, Any], container: Mapping[str, Any]) -> Path:
    """Return the path of one of the containers or init containers of ``spec``."""
    return next(
        ("spec", key, index)
        for key in ("containers", "initContainers")
        for index, one in enumerate(spec.get(key) or ())
        if one is container
    )


@contextmanager
def located(path: Path) -> Iterator[None]:
    """Raise a ``ConfigError`` of the block as a ``BadField`` at ``path``, unless it already has a path."""
    try:
        yield
    except BadField:
        raise
    except ConfigError as error:
        raise BadField(path, str(error)) from error
