"""Records the SDK's public API, and detects backward-incompatible changes to it."""

import inspect
import json
from collections.abc import Callable
from datetime import datetime
from typing import Any, Protocol, get_origin, is_typeddict

from compat.promises import Problems

MADE_BY_THE_CLIENT = ("Lead", "Lease", "Quorum", "Run", "quorum")
"""Classes whose constructors are not part of the public API."""
PUBLIC_SPECIAL_METHODS = ("__enter__", "__aenter__", "__bool__")
POSITIONAL = ("POSITIONAL_ONLY", "POSITIONAL_OR_KEYWORD")
CALLBACK = "a function"
"""The placeholder recorded for a no-op default callback. A later version may change this default freely."""
EVENTS = ("lost", "step_down_requested", "ending")
"""The attributes of a lease that are events."""
PUBLIC_KEY = {
    "kty": "EC",
    "crv": "P-256",
    "alg": "ES256",
    "use": "sig",
    "kid": "compat",
    "x": "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU",
    "y": "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0",
}
KEYS = json.dumps({"keys": [PUBLIC_KEY]}).encode()
"""A sample JSON Web Key Set to pass to ``set_keys``."""


def fields(value: Any) -> Any:
    """Recursively convert the public attributes of a result to plain values."""
    if isinstance(value, list | tuple):
        return [fields(inner) for inner in value]
    if value is None or isinstance(value, str | int | float | dict):
        return value
    if isinstance(value, datetime):
        return value.isoformat()
    return {name: fields(inner) for name, inner in _attributes(value).items()}


def lease_fields(lease: Any) -> dict[str, Any]:
    """Return the public attributes of a lease. Each event attribute is represented by its type name."""
    attributes = _attributes(lease)
    return {name: type(value).__name__ if name in EVENTS else fields(value) for name, value in attributes.items()}


def _attributes(value: Any) -> dict[str, Any]:
    public = {name: getattr(value, name) for name in dir(value) if not name.startswith("_")}
    return {name: inner for name, inner in public.items() if not callable(inner)}


def is_annotation(value: Any) -> bool:
    """Return whether a name serves only to annotate types. What ``inspect`` says about it depends on the Python."""
    return get_origin(value) is not None or is_typeddict(value) or Protocol in getattr(value, "__bases__", ())


def describe(name: str, value: Any) -> dict[str, Any]:
    """Return a description of the module, function, class or type that the SDK exports as ``name``."""
    if inspect.ismodule(value):
        return {"kind": "module"}
    if is_annotation(value):
        return {"kind": "type"}
    if not inspect.isclass(value):
        return {"kind": "function", "arguments": _arguments(value)}
    is_error = issubclass(value, Exception)
    methods, attributes = {}, {}
    for member in dir(value):
        if member.startswith("_") and member not in PUBLIC_SPECIAL_METHODS:
            continue
        if is_error and hasattr(Exception, member):
            continue
        found = inspect.getattr_static(value, member)
        found = getattr(found, "__func__", found)
        if isinstance(found, property) or inspect.isdatadescriptor(found):
            attributes[member] = "property"
        elif callable(found):
            methods[member] = _arguments(found)[1:]
        elif isinstance(found, str | int):
            attributes[member] = repr(found)
    if name not in MADE_BY_THE_CLIENT and (not is_error or "__init__" in vars(value)):
        methods["__init__"] = _arguments(value.__init__)[1:]
    described = {"kind": "class", "methods": methods, "attributes": attributes}
    if is_error:
        described["bases"] = [base.__name__ for base in value.__mro__[1:] if base.__module__.startswith("leaderlease")]
    return described


def _arguments(function: Callable[..., Any]) -> list[list[str]]:
    """Return the name and kind of each argument, and its default if it has one."""
    found = []
    for parameter in inspect.signature(function).parameters.values():
        argument = [parameter.name, parameter.kind.name]
        if parameter.default is not inspect.Parameter.empty:
            argument.append(CALLBACK if inspect.isfunction(parameter.default) else repr(parameter.default))
        found.append(argument)
    return found


def lost(old: dict[str, Any], new: dict[str, Any], where: str) -> Problems:
    """Yield the backward-incompatible changes between the old and new descriptions of an SDK export."""
    if old["kind"] != new["kind"]:
        yield where, f"is a {new['kind']} now, not a {old['kind']}"
        return
    if old["kind"] == "function":
        yield from _arguments_lost(old["arguments"], new["arguments"], where)
    for base in old.get("bases", ()):
        if base not in new.get("bases", ()):
            yield where, f"is no longer a subclass of {base}"
    for name, value in old.get("attributes", {}).items():
        if name not in new["attributes"] and name not in new["methods"]:
            yield f"{where}.{name}", "is gone"
        elif value != "property" and new["attributes"].get(name) != value:
            yield f"{where}.{name}", f"is {new['attributes'].get(name)} now, not {value}"
    for name, arguments in old.get("methods", {}).items():
        if name in new["methods"]:
            yield from _arguments_lost(arguments, new["methods"][name], f"{where}.{name}")
        else:
            yield f"{where}.{name}", "is gone"


def _arguments_lost(old: list[list[str]], new: list[list[str]], where: str) -> Problems:
    """Yield the signature changes that would break an existing call or change its behavior."""
    old_names = [name for name, *_ in old]
    new_names = [name for name, *_ in new]
    takes_any_keyword = any(kind == "VAR_KEYWORD" for _, kind, *_ in new)
    for place, (name, kind, *default) in enumerate(old):
        argument = f"{where}({name})"
        if (name, kind) == ("how", "VAR_KEYWORD"):
            # A later version may name these arguments. test_members.py passes each of them.
            continue
        if name not in new_names:
            if kind in POSITIONAL or not takes_any_keyword:
                yield argument, "is gone"
            continue
        new_place = new_names.index(name)
        _, new_kind, *new_default = new[new_place]
        if kind in POSITIONAL and (new_kind not in POSITIONAL or new_place != place):
            yield argument, "cannot be passed at its old position"
        if kind != "POSITIONAL_ONLY" and new_kind == "POSITIONAL_ONLY":
            yield argument, "can no longer be passed by name"
        if default and not new_default:
            yield argument, "is required now"
        elif default not in ([], [CALLBACK], new_default):
            yield argument, f"defaults to {new_default[0]} now, not {default[0]}"
    for name, kind, *default in new:
        if name not in old_names and not default and not kind.startswith("VAR_"):
            yield f"{where}({name})", "is new and required"
