"""The schemas of the statuses, and what another release or a person can make of a status."""

from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

import yaml

BAD_TIMES = ("yesterday", "2026-01-01T00:00:00", "2026-01-01", "2026-02-29T00:00:00Z", "0001-01-01T00:00:00+01:00")
VALUES = (None, True, 1.5, 7, "", "Later", [], [None], [{}], {}, {"later": 1}, "2026-01-01T02:00:00+02:00", *BAD_TIMES)
Place = tuple[str | int, ...]


def schema_of(plural: str) -> Any:
    """Return the schema of the status in a CRD."""
    crd = yaml.safe_load((Path(__file__).parents[2] / f"manifests/crd/{plural}.yaml").read_text())
    (version,) = crd["spec"]["versions"]
    return version["schema"]["openAPIV3Schema"]["properties"]["status"]


def edits(value: Any, place: Place = ()) -> Iterator[tuple[Place, Any]]:
    """Yield each copy of ``value`` in which one part is replaced, missing or new, after the place of that part."""
    yield from ((place, other) for other in VALUES)
    if isinstance(value, dict):
        yield (*place, "later"), {**value, "later": 1}
        for key in value:
            yield (*place, key), {name: one for name, one in value.items() if name != key}
            yield from ((where, {**value, key: one}) for where, one in edits(value[key], (*place, key)))
    elif isinstance(value, list):
        for at, item in enumerate(value):
            yield from ((where, [*value[:at], one, *value[at + 1 :]]) for where, one in edits(item, (*place, at)))


def check_shape(value: Any, schema: Any) -> None:
    """Check that a value has only known fields, all required ones, their types, and times with a zone."""
    assert type(value) is {"object": dict, "array": list, "string": str, "integer": int}[schema["type"]], value
    if isinstance(value, dict):
        assert set(schema.get("required", ())) <= set(value) <= set(schema["properties"]), value
        for key, one in value.items():
            check_shape(one, schema["properties"][key])
    elif isinstance(value, list):
        for one in value:
            check_shape(one, schema["items"])
    elif schema.get("format") == "date-time":
        assert datetime.fromisoformat(value).tzinfo is not None, value
    elif isinstance(value, str):
        assert len(value) >= schema.get("minLength", 0)
