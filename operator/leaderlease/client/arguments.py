"""Argument checks. An invalid argument raises ``ConfigError`` in the call itself, before anything is sent.

Rule 1: a value with one clear meaning is accepted in any type: a UUID or an enum as a text, any number as a time.
Rule 2: an empty item is never dropped from a list, because an empty list can admit everybody.
Rule 3: no error shows a token or keys.
"""

import contextlib
import math
from enum import Enum
from typing import Final, SupportsFloat

import msgspec

from leaderlease.parsing.bounds import WIRE_INTEGER_MAX, WIRE_INTEGER_MIN
from leaderlease.parsing.fields import ChoiceField, TimeField
from leaderlease.parsing.names import NAME_CHARS_MAX, parse_name, parse_nonce, plain_identity
from leaderlease.parsing.times import parse_duration, parse_seconds
from leaderlease.parsing.values import (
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
from leaderlease.paxos.lease import TERM_MAX

UID_CHARS_MAX: Final = 64
LEASE_CHARS_MAX: Final = 2 * NAME_CHARS_MAX + 1
"""Length of a full name."""
ARGUMENT_CHARS_MAX: Final = 128 << 10
"""Maximum length of a text for which nodes have no limit of their own. It fits into a frame in any alphabet."""
KEYS_BYTES_MAX: Final = 256 << 10

texts, nonce = parse_texts, parse_nonce


def text(value: object, field: str) -> str:
    """Return a text that nodes only compare, exactly as given."""
    return parse_text(_as_text(value), field, ARGUMENT_CHARS_MAX, is_plain=False)


def line(value: object, field: str, most: int = ARGUMENT_CHARS_MAX) -> str:
    """Return a text that people may read in a terminal, so without control characters."""
    return parse_text(plain_line(text(value, field)), field, most)


def lines(values: object, field: str) -> tuple[str, ...]:
    """Return a list of such texts, including the empty ones (rule 2)."""
    return tuple(line(value, field) for value in parse_items(values, field))


def client_name(value: object) -> str:
    """Return the name under which nodes log a client, shortened if necessary; empty if there is none."""
    return line(value or "", "name")[:TEXT_CHARS_MAX]


def identity(value: object, field: str = "identity") -> str:
    """Return the name of a holder."""
    return plain_identity(_as_text(value), field)


def identities(values: object) -> tuple[str, ...]:
    """Return the names of permitted holders. Each item is one name, and an empty one is refused (rule 2)."""
    return tuple(identity(value, "identities") for value in parse_items(values, "identities"))


def successor(value: object) -> str:
    """Return the name of the next holder, written as :func:`identity` does; empty if there is none."""
    return "" if value is None else line(value, "successor")


def token(value: object) -> str:
    """Return a bearer token without the white space around it; empty for None (rule 3)."""
    found = "" if value is None else value
    if not isinstance(found, str) or len(found) > ARGUMENT_CHARS_MAX or not is_encodable(found):
        refuse_secret("token", value, f"None, or a string of at most {ARGUMENT_CHARS_MAX} characters of UTF-8")
    return text(found, "token").strip()


def choice(value: object, field: ChoiceField) -> str:
    """Return one of the words that a field allows."""
    return parse_choice(_as_text(value), field.name, field.allowed)


def lease_name(value: object) -> str:
    """Return the name of a lease, ``namespace/name``."""
    name = parse_text(value, "lease name", LEASE_CHARS_MAX)
    parse_name(name)
    return name


def integer(value: object, field: str, most: int = TERM_MAX, least: int = 0) -> int:
    """Return a whole number."""
    number = value.value if isinstance(value, Enum) else value
    # Beyond TERM_MAX, a float can be the rounded form of another number.
    if isinstance(number, float) and number.is_integer() and abs(number) <= TERM_MAX:
        number = int(number)
    return parse_integer(number, field, most=most, least=least)


def term(value: object, field: str = "term") -> int:
    """Return a term to compare with. One that no lease can have, such as -1, is simply not current."""
    return integer(value, field, most=WIRE_INTEGER_MAX, least=WIRE_INTEGER_MIN)


def duration(value: object) -> int | None:
    """Return the duration of a lease in milliseconds; None for a permanent lock."""
    return parse_duration(_as_number(value))


def span(value: object, field: TimeField) -> int:
    """Return a time in milliseconds that is 0, or lies within the bounds."""
    return field.parse(_as_number(value), field.name)


def seconds(value: object, field: str = "timeout") -> float:
    """Return a number of seconds. Infinity means no limit, and a negative number means no wait."""
    return parse_seconds(_as_number(value), field, least_s=-math.inf, most_s=math.inf)


def limit(value: object) -> float:
    """Return a timeout in seconds; infinity for None."""
    return math.inf if value is None else seconds(value)


def patience(value: object, field: str = "timeout") -> float | None:
    """Return a timeout in seconds, or None. Each caller defines what None means."""
    return None if value is None else seconds(value, field)


def keys(value: object) -> bytes:
    """Return a key set (rule 3)."""
    if not isinstance(value, bytes | bytearray | memoryview) or len(value) > KEYS_BYTES_MAX:
        refuse_secret("jwks", value, f"at most {KEYS_BYTES_MAX} bytes")
    return bytes(value)


def functions(**values: object) -> None:
    """Raise ``ConfigError`` unless each value is callable or None."""
    for field, value in values.items():
        if value is not None and not callable(value):
            refuse(field, value, "a function")


def _as_text(value: object) -> object:
    """Return the string for an object that messages carry as one, such as a UUID; else the value (rule 1)."""
    if not isinstance(value, str | bytes | bytearray | memoryview):
        with contextlib.suppress(TypeError, ValueError, RecursionError):
            if isinstance(found := msgspec.to_builtins(value), str):
                return found
    return value


def _as_number(value: object) -> object:
    """Return the float for a number of another type, such as a bool or a Fraction; else the value (rule 1)."""
    if type(value) not in (int, float, str) and isinstance(value, SupportsFloat):
        with contextlib.suppress(TypeError, ValueError, OverflowError):
            return float(value)
    return value
