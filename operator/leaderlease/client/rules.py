"""Translates between the arguments of ``declare`` and the fields of a declaration."""

from collections.abc import Sequence
from functools import partial
from typing import Any, Final

from leaderlease.base.parsing.times import format_duration
from leaderlease.client import arguments
from leaderlease.wire.spec import EXTRA_FIELDS, LOCK_DELAY, MODE, Spec
from leaderlease.wire.spec_changes import RULES, RULES_OF_PROGRAMS, Writer
from leaderlease.wire.spec_fields import TimeField

FIELDS: Final = {field.name: field for field in (LOCK_DELAY, MODE, *EXTRA_FIELDS)}


def parse(**given: object) -> dict[str, Any]:
    """Return the fields of ``Spec`` for the arguments that a caller has passed. An omitted one is ``...``.

    Raises:
        ConfigError: An argument is invalid.
    """
    return dict(_parse_one(name, value) for name, value in given.items() if value is not ...)


def writer(name: str) -> Writer:
    """Return the SDK's words for the refusals of a change of this lease."""
    return Writer((*RULES, *RULES_OF_PROGRAMS), partial(_explain_omission, name), closing="its generation as after=")


def _parse_one(name: str, value: object) -> tuple[str, object]:
    match name:
        case "duration":
            return "duration_ms", arguments.duration(value)
        case "identities":
            return name, arguments.identities(arguments.restriction(value, name))
        case "service_accounts":
            return name, arguments.lines(arguments.restriction(value, name), name)
        case "pods":
            return name, None if value is None else arguments.lines(value, name)
        case "source":
            return name, arguments.text(value, name)
    field = FIELDS[name]
    parsed = arguments.span(value, field) if isinstance(field, TimeField) else arguments.choice(value, field)
    return field.attribute, parsed


def _explain_omission(name: str, kept: Spec, omitted: Sequence[str]) -> str:
    passed = ", ".join(_as_argument(field, getattr(kept, field)) for field in omitted)
    return (
        f"{name} is declared with {passed}, which this call omits; nothing was changed. Pass each, with this or a new "
        f"value. To remove these rules instead, pass the generation from declaration({name!r}) as after="
    )


def _as_argument(field: str, value: Any) -> str:
    if field.endswith("_ms"):
        return f"{field.removesuffix('_ms')}={format_duration(value)!r}"
    return f"{field}={list(value) if isinstance(value, tuple) else value!r}"
