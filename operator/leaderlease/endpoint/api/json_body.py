"""Reads a Lease, a merge patch or a strategic merge patch in JSON.

The standard library parses it, because msgspec does not report duplicate keys.

- An absent holder means a release or a renewal (L3, L5). So it must be absent beyond doubt: such a body may not have
  unknown fields, one of which could be a misspelled ``spec`` or ``holderIdentity``.
- Whatever removes the holder without naming it is an error: a null ``spec``, or a directive such as ``$patch``.
"""

import json
from typing import Final, NoReturn

from leaderlease.endpoint.api.fields import Fields, MalformedError, quoted

LEASE_KEYS: Final = ("apiVersion", "kind", "metadata", "spec")
SPEC_KEYS: Final = (
    "acquireTime",
    "holderIdentity",
    "leaseDurationSeconds",
    "leaseTransitions",
    "preferredHolder",
    "renewTime",
    "strategy",
)
LIST_DIRECTIVES: Final = ("$setElementOrder/", "$deleteFromPrimitiveList/")
"""These directives change only lists, such as the finalizers, and the endpoint reads no list."""
INTEGER_CHARS_MAX: Final = len(str(-(1 << 63)))

Object = dict[str, object]


def decode(body: bytes) -> Fields:
    """Return the fields of a Lease or of a patch for one.

    Raises:
        MalformedError: The body is neither, or its meaning is in doubt.
    """
    lease = _object(_parse(body), "the body")
    metadata = {} if lease.get("metadata") is None else _object(lease["metadata"], "metadata")
    spec = _object(lease.get("spec", {}), "spec")
    has_holder = "holderIdentity" in spec
    if not has_holder:
        _refuse_unknown(lease, LEASE_KEYS, "")
        _refuse_unknown(spec, SPEC_KEYS, "spec.")
    return Fields(
        api_version=_text(lease, "apiVersion"),
        kind=_text(lease, "kind"),
        namespace=_text(metadata, "metadata.namespace"),
        name=_text(metadata, "metadata.name"),
        version=_text(metadata, "metadata.resourceVersion"),
        has_spec="spec" in lease,
        holder=_text(spec, "spec.holderIdentity") if has_holder else None,
        duration_s=_duration(spec["leaseDurationSeconds"]) if "leaseDurationSeconds" in spec else None,
    )


def _parse(body: bytes) -> object:
    try:
        return _DECODER.decode(body.decode())
    except UnicodeDecodeError:
        raise MalformedError("the body must be JSON in UTF-8") from None
    except RecursionError:
        raise MalformedError("the JSON is nested too deeply") from None
    except json.JSONDecodeError as error:
        raise MalformedError(f"the body is not valid JSON: {error}") from None


def _unique(pairs: list[tuple[str, object]]) -> Object:
    found: Object = {}
    for key, value in pairs:
        if key in found:
            raise MalformedError(f"the key {quoted(key)} appears twice in one JSON object")
        found[key] = value
    return found


def _integer(text: str) -> int:
    if len(text) > INTEGER_CHARS_MAX:
        raise MalformedError("a JSON number has more than 64 bits")
    return int(text)


def _constant(text: str) -> NoReturn:
    raise MalformedError(f"the body is not valid JSON: {text} is not a number")


_DECODER: Final = json.JSONDecoder(object_pairs_hook=_unique, parse_int=_integer, parse_constant=_constant)


def _object(value: object, field: str) -> Object:
    if not isinstance(value, dict):
        raise MalformedError(f"{field} is {_described(value)}; it must be a JSON object")
    for key in value:
        if key.startswith("$") and not key.startswith(LIST_DIRECTIVES):
            raise MalformedError(f"the directive {quoted(key)} in {field} is not supported; set each field by name")
    return value


def _refuse_unknown(content: Object, known: tuple[str, ...], prefix: str) -> None:
    for key in content:
        if key not in known:
            raise MalformedError(
                f"the body has no spec.holderIdentity, and has the unknown field {quoted(prefix + key)}; "
                f"the known fields there are {', '.join(known)}"
            )


def _text(content: Object, field: str) -> str:
    value = content.get(field.rpartition(".")[2])
    if value is None:
        return ""
    if not isinstance(value, str):
        raise MalformedError(f"{field} is {_described(value)}; it must be a string")
    try:
        value.encode()
    except UnicodeEncodeError:
        raise MalformedError(f"{field} must be valid Unicode, without a lone surrogate") from None
    return value


def _duration(value: object) -> int:
    if value is None:
        return 0
    if not isinstance(value, int) or isinstance(value, bool):
        raise MalformedError(f"spec.leaseDurationSeconds is {_described(value)}; it must be an integer")
    return value


def _described(value: object) -> str:
    if isinstance(value, dict | list):
        return "an object" if isinstance(value, dict) else "an array"
    return quoted(value) if isinstance(value, str) else json.dumps(value)
