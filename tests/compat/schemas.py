"""Records the CRD schemas and the chart's values schema, and detects backward-incompatible changes to them."""

import math
import re
from pathlib import Path
from typing import Any

import yaml

from compat.promises import Problems, changed

LOWER_BOUNDS = {"minimum": -math.inf, "minLength": 0, "minItems": 0}
"""The default value of each lower-bound keyword."""
UPPER_BOUNDS = ("maximum", "maxLength", "maxItems")
RESTRICTIONS = ("pattern", "format", "uniqueItems")
"""Schema keywords that a later version may remove, but must not add or change."""
OF_STRINGS = ("pattern", "minLength", "maxLength")
"""Schema keywords that restrict no value of another type."""
BEHAVIOUR = ("default", "x-kubernetes-list-type", "x-kubernetes-list-map-keys", "x-kubernetes-map-type")
"""Schema keywords that a later version may add, but must not remove or change."""
KEYWORDS = ("type", "enum", "required", "additionalProperties", *LOWER_BOUNDS, *UPPER_BOUNDS, *RESTRICTIONS, *BEHAVIOUR)
JSON_TYPES = {
    dict: {"object"},
    list: {"array"},
    str: {"string"},
    int: {"integer", "number"},
    float: {"number"},
    bool: {"boolean"},
    type(None): {"null"},
}


def describe_schema(schema: dict[str, Any]) -> dict[str, Any]:
    """Return a schema without its descriptions."""
    found = {key: schema[key] for key in KEYWORDS if key in schema}
    if isinstance(schema.get("additionalProperties"), dict):
        found["additionalProperties"] = describe_schema(schema["additionalProperties"])
    if "properties" in schema:
        found["properties"] = {name: describe_schema(inner) for name, inner in schema["properties"].items()}
    if "items" in schema:
        found["items"] = describe_schema(schema["items"])
    return found


def narrowed(old: dict[str, Any], new: dict[str, Any], where: str) -> Problems:
    """Recursively yield the backward-incompatible changes to a schema."""
    yield from _keywords_narrowed(old, new, where)
    old_extra, new_extra = old.get("additionalProperties"), new.get("additionalProperties")
    for name, inner in old.get("properties", {}).items():
        if name in new.get("properties", {}):
            yield from narrowed(inner, new["properties"][name], f"{where}.{name}")
        elif "properties" in new or new_extra is False:
            yield f"{where}.{name}", "is gone"
    if isinstance(old_extra, dict) and isinstance(new_extra, dict):
        yield from narrowed(old_extra, new_extra, f"{where}.*")
    elif new_extra is False and old_extra is not False:
        yield where, "no longer accepts other keys"
    if "items" in old and "items" in new:
        yield from narrowed(old["items"], new["items"], f"{where}[]")


def _keywords_narrowed(old: dict[str, Any], new: dict[str, Any], where: str) -> Problems:
    if accepted := _types(new):
        if "number" in accepted:
            accepted.add("integer")
        for gone in (_types(old) or {"any"}) - accepted:
            yield where, f"type is {new['type']} now, not {gone}"
    if "enum" in new:
        for gone in set(map(str, old.get("enum", ["any value"]))) - set(map(str, new["enum"])):
            yield where, f"no longer accepts {gone}"
    for name in set(new.get("required", ())) - set(old.get("required", ())):
        if "default" not in new.get("properties", {}).get(name, {}):
            yield f"{where}.{name}", "is required now"
    keys = [
        *(key for key in BEHAVIOUR if key in old and old[key] != new.get(key)),
        *(key for key in RESTRICTIONS if key in new and old.get(key) != new[key]),
        *(key for key, lowest in LOWER_BOUNDS.items() if key in new and new[key] > old.get(key, lowest)),
        *(key for key in UPPER_BOUNDS if key in new and new[key] < old.get(key, math.inf)),
    ]
    had_strings = not _types(old) or "string" in _types(old)
    for key in keys:
        if had_strings or key not in OF_STRINGS:
            yield where, f"{key} is {new.get(key)!r} now, not {old.get(key)!r}"


def _types(schema: dict[str, Any]) -> set[str]:
    types = schema.get("type", [])
    return set(types) if isinstance(types, list) else {types}


def refusals(schema: dict[str, Any], value: Any, where: str) -> Problems:
    """Yield the reasons why a schema rejects a value. Supports only the keywords that the chart's schema uses."""
    if _types(schema) and not _types(schema) & JSON_TYPES[type(value)]:
        yield where, f"{value!r} is not of type {schema['type']}"
        return
    if "enum" in schema and value not in schema["enum"]:
        yield where, f"{value!r} is not one of {schema['enum']}"
    if isinstance(value, int | float) and not schema.get("minimum", value) <= value <= schema.get("maximum", value):
        yield where, f"{value} is out of bounds"
    if isinstance(value, str):
        if not re.search(schema.get("pattern", ""), value):
            yield where, f"{value!r} does not match {schema['pattern']}"
        if len(value) < schema.get("minLength", 0):
            yield where, "is too short"
    if isinstance(value, list):
        if len(value) < schema.get("minItems", 0):
            yield where, "has too few items"
        for inner in value:
            yield from refusals(schema.get("items", {}), inner, f"{where}[]")
    if isinstance(value, dict):
        for name in set(schema.get("required", ())) - set(value):
            yield f"{where}.{name}", "is required"
        for name, inner in value.items():
            inner_schema = schema.get("properties", {}).get(name, schema.get("additionalProperties", True))
            if inner_schema is False:
                yield f"{where}.{name}", "is refused"
            elif isinstance(inner_schema, dict):
                yield from refusals(inner_schema, inner, f"{where}.{name}")


def describe_definition(path: Path) -> dict[str, Any]:
    """Return the parts of a CustomResourceDefinition that manifests, scripts and kubectl rely on."""
    definition = yaml.safe_load(path.read_text())
    spec = definition["spec"]
    return {
        "name": definition["metadata"]["name"],
        "group": spec["group"],
        "scope": spec["scope"],
        "names": spec["names"],
        "versions": {version["name"]: _describe_version(version) for version in spec["versions"]},
    }


def _describe_version(version: dict[str, Any]) -> dict[str, Any]:
    subresources = version.get("subresources", {})
    columns = version.get("additionalPrinterColumns", ())
    return {
        "served": version["served"],
        "subresources": sorted(subresources),
        "scale": subresources.get("scale", {}),
        "selectable": [field["jsonPath"] for field in version.get("selectableFields", ())],
        "columns": {one["name"]: [one["type"], one["jsonPath"], one.get("priority", 0)] for one in columns},
        "schema": describe_schema(version["schema"]["openAPIV3Schema"]),
    }


def definition_lost(old: dict[str, Any], new: dict[str, Any]) -> Problems:
    """Yield the backward-incompatible changes between the old and new descriptions of a CRD."""
    for key in ("name", "group", "scope"):
        if old[key] != new[key]:
            yield old["name"], f"{key} is {new[key]} now"
    for key, value in old["names"].items():
        now = new["names"].get(key)
        is_kept = set(value) <= set(now or ()) if isinstance(value, list) else value == now
        if not is_kept:
            yield old["name"], f"names.{key} is {now} now, not {value}"
    for name, version in old["versions"].items():
        where = f"{old['names']['kind']}.{name}"
        now = new["versions"].get(name)
        if now is None or not now["served"]:
            yield where, "is no longer served"
            continue
        for key in ("subresources", "selectable"):
            for gone in set(version[key]) - set(now[key]):
                yield f"{where} {gone}", f"is gone from {key}"
        yield from changed(f"{where} scale ")(version.get("scale", {}), now["scale"])
        yield from changed(f"{where} column ")(version["columns"], now["columns"])
        yield from narrowed(version["schema"], now["schema"], where)
