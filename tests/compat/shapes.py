"""Describes and compares the shape of a reply: its keys and their types.

A shape is the name of a type (``"int"``), ``{"keys": {...}}``, ``{"items": ...}``, or a list of such alternatives.
A key that begins with ``?`` may be absent. The shape of the items of an empty list is None.
"""

from collections.abc import Iterator
from typing import Any

TYPE_NAMES = {type(None): "null", bool: "bool", int: "int", float: "float", str: "str"}
DOCUMENTED = {
    "holder": ["null", {"keys": {"name": "str", "pod_uid": "str"}}],
    "to": ["null", "str"],
    "is_met": ["bool", "null"],
    **{key: ["int", "null"] for key in ("duration_ms", "remaining_ms", "age_ms", "token")},
    **{key: ["int", "null"] for key in ("valid_until_boottime_ms", "deadline_ms", "renewed_at_ms", "silent_ms")},
    **{key: ["int", "null"] for key in ("acquired_at_ms", "ended_at_ms", "leaderless_ms", "last_request_ms")},
    **{key: ["float", "null"] for key in ("round_trip_ms", "retry_after", "memory_gib")},
    **{key: ["float", "null"] for key in ("aim", "median", "min", "max")},
    **{key: {"items": "str"} for key in ("candidates", "identities", "service_accounts", "problems")},
    **{key: {"items": "str"} for key in ("notes", "warnings", "other_leases")},
}
"""The types that the manual allows for these keys. A single run does not produce all of them."""


def shape(value: Any) -> Any:
    """Return a description of a value's structure, consisting of its keys and types."""
    if isinstance(value, dict):
        return {"keys": {key: shape(inner) for key, inner in value.items()}}
    if isinstance(value, list | tuple):
        items = None
        for inner in value:
            items = merge(items, shape(inner))
        return {"items": items}
    return TYPE_NAMES.get(type(value), "object")


def merge(one: Any, other: Any) -> Any:
    """Return a shape that matches every value that either of the given shapes matches."""
    if one == other or other is None:
        return one
    if one is None:
        return other
    merged: dict[str, Any] = {}
    for alternative in (*_alternatives(one), *_alternatives(other)):
        kind = _kind(alternative)
        if kind not in merged:
            merged[kind] = alternative
        elif kind == "keys":
            merged[kind] = {"keys": _merge_keys(merged[kind]["keys"], alternative["keys"])}
        elif kind == "items":
            merged[kind] = {"items": merge(merged[kind]["items"], alternative["items"])}
    return _one_of(list(merged.values()))


def with_documented_types(seen: Any) -> Any:
    """Return the observed shape, extended with the types that ``DOCUMENTED`` allows for its keys."""
    if isinstance(seen, list):
        return [with_documented_types(alternative) for alternative in seen]
    if not isinstance(seen, dict):
        return seen
    if "items" in seen:
        return {"items": with_documented_types(seen["items"])}
    keys = {}
    for key, inner in seen["keys"].items():
        documented = DOCUMENTED.get(key.removeprefix("?"))
        keys[key] = with_documented_types(inner if documented is None else _widen(inner, documented))
    return {"keys": keys}


def differences(frozen: Any, value: Any, where: str) -> Iterator[tuple[str, str]]:
    """Yield a problem for each key or type in which ``value`` deviates from the recorded shape ``frozen``."""
    if frozen is None:
        return
    allowed = {_kind(alternative): alternative for alternative in _alternatives(frozen)}
    kind = _kind(shape(value))
    if kind == "int" and "float" in allowed:
        return
    if kind not in allowed:
        yield where, f"is {kind} now, not {' or '.join(allowed)}"
    elif kind == "keys":
        for key, inner in allowed[kind]["keys"].items():
            name = key.removeprefix("?")
            if name in value:
                yield from differences(inner, value[name], f"{where}.{name}")
            elif name == key:
                yield f"{where}.{name}", "is gone"
    elif kind == "items":
        for inner in value:
            yield from differences(allowed[kind]["items"], inner, f"{where}[]")


def _alternatives(one: Any) -> list[Any]:
    return one if isinstance(one, list) else [one]


def _one_of(alternatives: list[Any]) -> Any:
    return alternatives[0] if len(alternatives) == 1 else sorted(alternatives, key=str)


def _kind(alternative: Any) -> str:
    """Return the type name for a scalar shape, "keys" for a dict shape, or "items" for a list shape."""
    return alternative if isinstance(alternative, str) else next(iter(alternative))


def _merge_keys(one: dict[str, Any], other: dict[str, Any]) -> dict[str, Any]:
    first, second = ({key.removeprefix("?"): inner for key, inner in keys.items()} for keys in (one, other))
    merged = {}
    for key in sorted({*first, *second}):
        is_certain = key in one and key in other
        merged[key if is_certain else f"?{key}"] = merge(first.get(key), second.get(key))
    return merged


def _widen(seen: Any, documented: Any) -> Any:
    """Merge observed and documented types. Observed types take precedence, except for an empty list."""
    alternatives = {_kind(alternative): alternative for alternative in _alternatives(documented)}
    for alternative in _alternatives(seen):
        if alternative != {"items": None}:
            alternatives[_kind(alternative)] = alternative
    return _one_of(list(alternatives.values()))
