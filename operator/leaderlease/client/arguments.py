"""Validation of SDK arguments. An invalid argument raises ``ConfigError`` before any request is sent.

- Values of other types are converted when their meaning is unambiguous. For example, a UUID or an enum is accepted as a
  string, and any numeric type or a ``timedelta`` is accepted as a duration.
- Empty items are never removed from a list, because an empty allowlist can allow every client.
- Error messages never include tokens or keys.
"""

import contextlib
import math
from collections.abc import Callable
from datetime import timedelta
from enum import Enum
from functools import lru_cache, wraps
from typing import Final, SupportsFloat

import msgspec

from leaderlease.base.bounds import WIRE_INTEGER_MAX, WIRE_INTEGER_MIN
from leaderlease.base.parsing.names import (
    KEY_CHARS_MAX,
    NAME_CHARS_MAX,
    parse_declarable_name,
    parse_nonce,
    plain_identity,
    stored_name,
)
from leaderlease.base.parsing.times import parse_duration, parse_seconds
from leaderlease.base.parsing.values import (
    TEXT_CHARS_MAX,
    is_encodable,
    parse_choice,
    parse_integer,
    parse_items,
    parse_text,
    parse_texts,
    plain_line,
    refuse,
    refuse_secret,
)
from leaderlease.conventions.namespace import full_name
from leaderlease.paxos.lease import TERM_MAX
from leaderlease.wire.spec_fields import ChoiceField, TimeField

LEASE_CHARS_MAX: Final = 2 * NAME_CHARS_MAX + KEY_CHARS_MAX + 2
"""The maximum length of a stored ``namespace/name/key``."""
ARGUMENT_CHARS_MAX: Final = 128 << 10
"""The length limit for strings with no server-side limit. It ensures that even multibyte text fits in one frame."""
KEYS_BYTES_MAX: Final = 256 << 10
REMEMBERED_MAX: Final = 1_024
"""How many valid values of each kind of argument are remembered."""

Seconds = float | str | timedelta
"""A time, given as a number of seconds, a ``timedelta``, or a string such as ``"750ms"``."""

texts = parse_texts
nonce = parse_nonce


def _remembered[T](validate: Callable[[object], T]) -> Callable[[object], T]:
    """Validate each plain value once, because most programs pass the same few with every call."""
    cached = lru_cache(maxsize=REMEMBERED_MAX, typed=True)(validate)

    @wraps(validate)
    def remembering(value: object) -> T:
        is_plain = len(value) <= TEXT_CHARS_MAX if type(value) is str else type(value) in (int, float)
        return cached(value) if is_plain else validate(value)

    return remembering


def text(value: object, field: str) -> str:
    """Validate a string argument's type and length, and return the string without normalizing it."""
    return parse_text(_as_text(value), field, ARGUMENT_CHARS_MAX, is_plain=False)


def line(value: object, field: str, most: int = ARGUMENT_CHARS_MAX) -> str:
    """Validate a string argument and return it without control characters, so that it is safe to display."""
    return parse_text(plain_line(text(value, field)), field, most)


def lines(values: object, field: str) -> tuple[str, ...]:
    """Validate each string in a list and remove its control characters. Empty strings are preserved."""
    return tuple(line(value, field) for value in parse_items(values, field))


class _Everybody(tuple[str, ...]):
    """An empty list that is known to mean "no restriction", unlike one that a program has computed."""

    __slots__ = ()


EVERYBODY: Final[tuple[str, ...]] = _Everybody()
"""No restriction, as in a declaration that was read, so that it can be declared again."""


def restriction(values: object, field: str) -> tuple[object, ...]:
    """Return the items of a list that restricts a lease. An empty one is refused, because it would admit everybody."""
    items = parse_items(values, field)
    if not items and not isinstance(values, _Everybody):
        refuse(field, [], "a list of at least one name; omit it to admit everybody")
    return items


def client_name(value: object) -> str:
    """Validate the client name shown in node logs, truncating it if necessary. None becomes an empty string."""
    return line(value or "", "name")[:TEXT_CHARS_MAX]


@_remembered
def identity(value: object) -> str:
    """Validate and normalize a lease holder's name."""
    return plain_identity(_as_text(value), "identity")


def identities(values: object) -> tuple[str, ...]:
    """Validate and normalize a list of permitted holder names. An empty name is rejected."""
    return tuple(plain_identity(_as_text(value), "identities") for value in parse_items(values, "identities"))


@_remembered
def successor(value: object) -> str:
    """Validate a successor's name and normalize it as in :func:`identity`. None becomes an empty string."""
    return "" if value is None else line(value, "successor")


def token(value: object) -> str:
    """Validate a bearer token and strip surrounding whitespace. None becomes an empty string.

    Error messages never include the token.
    """
    found = "" if value is None else value
    if not isinstance(found, str) or len(found) > ARGUMENT_CHARS_MAX or not is_encodable(found):
        refuse_secret("token", value, f"None, or a string of at most {ARGUMENT_CHARS_MAX} characters of UTF-8")
    return text(found, "token").strip()


def choice(value: object, field: ChoiceField) -> str:
    """Check that ``value`` is one of the choices allowed for ``field``, and return that choice."""
    return parse_choice(_as_text(value), field.name, field.allowed)


@_remembered
def written_name(value: object) -> str:
    """Like :func:`lease_name`, but keep a ``./``. This is for imports, which also run in the build of an image."""
    name = stored_name(value, may_be_relative=True) if isinstance(value, str) else value
    return parse_text(name, "lease name", LEASE_CHARS_MAX)


def lease_name(value: object) -> str:
    """Validate ``namespace/name`` or ``namespace/name/part``, and return the name that nodes store.

    The namespace ``.`` becomes that of this process.
    """
    return full_name(written_name(value))


def prefix(value: object, field: str = "prefix") -> str:
    """Validate the beginning of a name, and replace its ``./``."""
    return full_name(text(value, field))


def declarable_name(value: object) -> str:
    """Like :func:`lease_name`, where a key or shard is not allowed."""
    if isinstance(value, str):
        parse_declarable_name(full_name(value))
    return lease_name(value)


def switch(value: object, field: str) -> bool:
    """Validate a boolean. A string or a list is refused, because ``"false"`` would count as true."""
    if not isinstance(value, int) or value not in (0, 1):
        refuse(field, value, "True or False")
    return bool(value)


def integer(value: object, field: str, most: int = TERM_MAX, least: int = 0) -> int:
    """Check that ``value`` is an integer from ``least`` to ``most``, and return it as an ``int``."""
    number = value.value if isinstance(value, Enum) else value
    # Beyond TERM_MAX, a float can be the rounded form of another number.
    if isinstance(number, float) and number.is_integer() and abs(number) <= TERM_MAX:
        number = int(number)
    return parse_integer(number, field, most=most, least=least)


def term(value: object, field: str = "term") -> int:
    """Validate a term that will be compared with a lease's current term.

    A term that can never be granted, such as -1, passes validation and simply does not match.
    """
    return integer(value, field, most=WIRE_INTEGER_MAX, least=WIRE_INTEGER_MIN)


@_remembered
def duration(value: object) -> int | None:
    """Parse a lease duration into milliseconds. Return None for a permanent lock."""
    return parse_duration(_as_number(value))


def span(value: object, field: TimeField) -> int:
    """Parse a duration into milliseconds, and check that it is either 0 or within the range allowed for ``field``."""
    return field.parse(_as_number(value), field.name)


def seconds(value: object, field: str = "timeout") -> float:
    """Parse a timeout into seconds. Infinity means wait indefinitely, and a negative value means do not wait."""
    return parse_seconds(_as_number(value), field, least_s=-math.inf, most_s=math.inf)


def limit(value: object) -> float:
    """Parse a timeout into seconds, treating None as infinity."""
    return math.inf if value is None else seconds(value)


def patience(value: object, field: str = "timeout") -> float | None:
    """Parse an optional timeout into seconds. None is returned unchanged for the caller to interpret."""
    return None if value is None else seconds(value, field)


def keys(value: object) -> bytes:
    """Validate a JSON Web Key Set. Error messages never include the keys."""
    if not isinstance(value, bytes | bytearray | memoryview) or len(value) > KEYS_BYTES_MAX:
        refuse_secret("jwks", value, f"at most {KEYS_BYTES_MAX} bytes")
    return bytes(value)


def _as_text(value: object) -> object:
    """Convert an object that serializes as a string, such as a UUID. Return other values unchanged."""
    if not isinstance(value, str | bytes | bytearray | memoryview):
        with contextlib.suppress(TypeError, ValueError, RecursionError):
            if isinstance(found := msgspec.to_builtins(value), str):
                return found
    return value


def _as_number(value: object) -> object:
    """Convert a ``timedelta``, or a number such as a Fraction, to float. Return other values unchanged."""
    if isinstance(value, timedelta):
        return value.total_seconds()
    if type(value) not in (int, float, str) and isinstance(value, SupportsFloat):
        with contextlib.suppress(TypeError, ValueError, OverflowError):
            return float(value)
    return value
