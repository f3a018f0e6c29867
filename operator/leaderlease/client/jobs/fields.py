"""The fields in the name of a job, such as ``shop/jobs/sync-{tenant}``, and the arguments that fill them."""

import inspect
import re
from annotationlib import Format
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from string import Formatter
from typing import Final, NamedTuple
from uuid import UUID

from leaderlease.base.parsing.names import TEXT_KEY_BYTES_MAX, TEXT_KEY_FORM
from leaderlease.base.parsing.values import refuse, shown
from leaderlease.client import arguments
from leaderlease.errors import ConfigError

CONTEXT: Final = "ctx"
"""The parameter in which arq passes its own state."""
INT_BITS_MAX: Final = 4 * TEXT_KEY_BYTES_MAX
"""No key has room for a longer number, and Python refuses to print a much longer one."""
BRACES: Final = "for a brace itself, write {{ or }}"

_FIELD: Final = re.compile(r"(?P<parameter>[^\W\d]\w*)(\.\w+|\[[^\[\]]+\])*")
_ANY_CALL: Final = inspect.signature(lambda *args, **kwargs: None)


class _Plain(NamedTuple):
    """A value that has the same text on every replica. ``form`` is a regular expression for the texts of its type."""

    text: str
    form: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Filled:
    """What the arguments of one call mean for its job. It refers to none of them.

    Attributes:
        name: The stored name, except that a ``./`` is not replaced yet.
        fingerprint: A hash of the fields' values, and of all other arguments that are a str, an int or a UUID.
        others: The arguments that the caller has passed, and that no field reads. Each is written as a field.
        is_ambiguous: Whether other values would give the same name, as with ``a-b`` and ``c`` for ``{x}-{y}``.
    """

    name: str
    fingerprint: int
    others: tuple[str, ...]
    is_ambiguous: bool


class Template:
    """The name of a job, with any fields in its key.

    Attributes:
        text: The name as it was given.
        shape: Equal for two names that differ only in what their fields are called.

    Raises:
        ConfigError: The name or a field is invalid.
    """

    def __init__(self, name: str) -> None:
        self.text = name = arguments.text(name, "lease name")
        self._fields: list[str] = []
        self._literals = [""]
        """The text before each field, and that after the last one."""
        try:
            parts = list(Formatter().parse(name))
        except ValueError:
            refuse("lease name", name, "a name in which each { has its }; " + BRACES)
        for literal, field, form, conversion in parts:
            self._literals[-1] += literal
            if field is None:
                continue
            if self._literals[0].count("/") < 2:
                refuse("lease name", name, "a name with fields only in its key, such as shop/jobs/sync-{tenant}")
            if form or conversion or not _FIELD.fullmatch(field):
                allowed = "a name with fields such as {tenant} or {self.id}, without a format or a conversion"
                refuse("lease name", name, f"{allowed}; {BRACES}")
            if not self._literals[-1]:
                refuse("lease name", name, "a name with text between its fields, such as {region}:{tenant}")
            self._fields.append(field)
            self._literals.append("")
        if "/" not in name:
            refuse("lease name", name, "a key of a set, such as ./jobs/report, or a lease, such as shop/report")
        self.shape = arguments.written_name(self._joined(["{}"] * len(self._fields)))

    def signature_of(self, function: Callable[..., object]) -> inspect.Signature:
        """Return the signature for ``fill``, or raise ``ConfigError`` if a field is none of its parameters."""
        signature = _signature(function)
        for field in self._fields:
            if (parameter := re.split(r"[.\[]", field)[0]) not in signature.parameters:
                raise ConfigError(
                    f"{self.text}: the field {{{field}}} needs a parameter {parameter}, but the job has "
                    + f"{', '.join(signature.parameters) or 'none'}; {BRACES}"
                )
        return signature

    def fill(self, signature: inspect.Signature, args: tuple[object, ...], kwargs: Mapping[str, object]) -> Filled:
        """Return the name of a call.

        Raises:
            ConfigError: A field has no valid value.
            TypeError: The name has fields, and the job does not take these arguments.
        """
        try:
            bound = signature.bind_partial(*args, **kwargs)
        except TypeError:
            if self._fields:
                raise
            bound = _ANY_CALL.bind(*args, **kwargs)  # Another decorator may take more than its function declares.
        others = tuple(path for path, _ in _arguments(bound) if not self._reads(path))
        bound.apply_defaults()
        values = [self._value(field, bound.arguments) for field in self._fields]
        plain = frozenset((path, found) for path, value in _arguments(bound) if (found := _plain(value)))
        texts = [value.text for value in values]
        try:
            name = arguments.written_name(self._joined(texts))
        except ConfigError:
            given = ", ".join(f"{{{field}}} is {shown(text)}" for field, text in zip(self._fields, texts, strict=True))
            raise ConfigError(f"{self.text}: {given}, but the key must have {TEXT_KEY_FORM}") from None
        return Filled(
            name=name, fingerprint=hash((*values, plain)), others=others, is_ambiguous=self._is_ambiguous(values)
        )

    def advice(self, filled: Filled) -> str:
        """Return how to give calls such as this one names of their own."""
        if filled.others:
            return (
                f"for a run for each value, add a field to the key, such as {{{filled.others[0]}}}; for an object, "
                f"use its ID, such as {{{filled.others[0]}.id}}"
            )
        if filled.is_ambiguous:
            return f"separate the fields of {self.text} with a character that their values do not contain"
        return "give the key a field for each argument, such as {tenant}, and always pass the same type for it"

    def _joined(self, texts: list[str]) -> str:
        return "".join(literal + text for literal, text in zip(self._literals, [*texts, ""], strict=True))

    def _value(self, field: str, given: Mapping[str, object]) -> _Plain:
        try:
            value, _ = Formatter().get_field(field, (), given)
        except (AttributeError, LookupError, TypeError) as error:
            raise ConfigError(f"{self.text}: the call has no value for the field {{{field}}}: {error!r}") from error
        if (found := _plain(value)) is None or not found.text:
            what = f"of the type {type(value).__name__}" if found is None else "empty"
            raise ConfigError(
                f"{self.text}: the value of {{{field}}} is {what}, but must be a str that is not empty, an int or a "
                f"UUID; for an object or an enum, write a field such as {{{field}.id}} or {{{field}.value}}"
            )
        return found

    def _reads(self, path: str) -> bool:
        """Return whether a field reads this argument, or a part of it."""
        return any(field == path or field.startswith((f"{path}.", f"{path}[")) for field in self._fields)

    def _is_ambiguous(self, values: list[_Plain]) -> bool:
        """Return whether the name can be split into values in two ways. The longest and shortest split then differ."""
        # Refusing such values was rejected: `{region}-{tenant}` with `eu-west` is natural, and nearly always right.
        if len(values) < 2:
            return False
        name, first, splits = self._joined([value.text for value in values]), re.escape(self._literals[0]), set()
        for lazy in ("", "?"):
            pairs = zip(values, self._literals[1:], strict=True)
            found = re.fullmatch(first + "".join(f"({one.form}{lazy}){re.escape(after)}" for one, after in pairs), name)
            splits.add(found and found.groups())
        return len(splits) > 1


def captured_by(function: object) -> int:
    """Return a hash of what a function carries along: the values of a closure or a ``partial``, or its ``self``."""
    values: list[object] = []
    while isinstance(function, partial):
        values += (*function.args, *function.keywords.values())
        function = function.func
    if inspect.ismethod(function):
        values.append(function.__self__)
    if inspect.isroutine(function):
        for cell in getattr(inspect.unwrap(function), "__closure__", None) or ():
            with suppress(ValueError):  # The variable is assigned later.
                values.append(cell.cell_contents)
    return hash(tuple(_plain(value) or id(value) for value in values))


def _arguments(bound: inspect.BoundArguments) -> Iterator[tuple[str, object]]:
    """Yield each argument that can stand for other work, with the field that would read it."""
    for name, given in bound.arguments.items():
        match bound.signature.parameters[name].kind:
            case inspect.Parameter.VAR_POSITIONAL:
                items = {f"{name}[{index}]": value for index, value in enumerate(given)}
            case inspect.Parameter.VAR_KEYWORD:
                items = {f"{name}[{key}]": value for key, value in given.items() if key != CONTEXT}
            case _:
                items = {} if name == CONTEXT else {name: given}
        yield from ((path, value) for path, value in items.items() if not callable(value))


def _plain(value: object) -> _Plain | None:
    """Return the text of a str, an int or a UUID. A subclass, such as a ``StrEnum``, counts as its plain value."""
    kind = type(value)  # Unlike ``isinstance``, this evaluates no lazy object.
    if issubclass(kind, str):
        return _Plain(str.__str__(value), ".+")
    if issubclass(kind, UUID):
        return _Plain(str(value), ".{36}")
    if issubclass(kind, int) and kind is not bool and isinstance(value, int):
        return _Plain(int.__repr__(value) if value.bit_length() <= INT_BITS_MAX else hex(value), r"-?\d+")
    return None


def _signature(function: Callable[..., object]) -> inspect.Signature:
    try:
        # An annotation may name a type that only a type checker imports.
        return inspect.signature(function, annotation_format=Format.FORWARDREF)
    except TypeError, ValueError:  # Some built-in functions have none.
        return _ANY_CALL
