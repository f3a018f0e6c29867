"""Parses and validates strings, lists of strings, numbers and booleans.

- Results have exactly the type ``str``, ``int``, ``float`` or ``bool``, because a subclass might not be serializable.
- Error messages include the invalid value, truncated if necessary, but never include a secret.
"""

import json
import operator
import re
import reprlib
from collections.abc import Iterable
from itertools import islice
from typing import Final, NoReturn

from leaderlease.errors import ConfigError, conceal

UID_CHARS_MAX: Final = 64
TEXT_CHARS_MAX: Final = 253
LIST_ITEMS_MAX: Final = 65_536
SHOWN_CHARS_MAX: Final = 100
"""Maximum number of characters of an invalid value shown in an error message."""
DIGITS_MAX: Final = 20
"""Maximum number of digits in an integer. Enough for any valid value, while keeping conversion cheap."""
SWITCHES: Final = {
    **dict.fromkeys(("true", "yes", "on", "1", "t", "y"), True),
    **dict.fromkeys(("false", "no", "off", "0", "f", "n"), False),
}

_CONTROL: Final = re.compile(r"[\x00-\x1f\x7f-\x9f]")
LOG_FORMATS: Final = ("text", "json")
LOG_LEVELS: Final = ("debug", "info", "warning", "error")
_UNSEEN: Final = re.compile(r"[\x00-\x09\x0b-\x1f\x7f-\x9f\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
"""Characters that control a terminal or reorder its text, except line ends."""
_SURROGATE: Final = re.compile(r"[\ud800-\udfff]")
_ENDS: Final = re.compile(r"[\s,;]+")
_ENDS_OF_PHRASES: Final = re.compile(r"[,;\r\n]+")
_PAIR: Final = re.compile(r"(?:(?<![^\S\r\n])[^\S\r\n]+)?=[^\S\r\n]*")
"""An ``=`` with its blanks. The lookbehind keeps the search linear in a long run of blanks."""
_BRACKETS: Final = re.compile(r'\s*\[\s*(?:"|\]\s*\Z)')
"""How a JSON list of strings begins."""


class _Shortener(reprlib.Repr):
    """A ``Repr`` that redacts secrets before truncating, because a truncated token could not be detected."""

    def repr_str(self, x: str, level: int) -> str:
        """Format a string for an error message."""
        return super().repr_str(conceal(x), level)

    def repr_instance(self, x: object, level: int) -> str:
        """Format an object of any other type for an error message."""
        try:
            text = conceal(repr(x))
        except Exception:  # noqa: BLE001  (the object belongs to the caller)
            return kind_of(x)
        return text if len(text) <= SHOWN_CHARS_MAX else f"{text[:SHOWN_CHARS_MAX]}..."


_shorten = _Shortener()
_shorten.maxstring = _shorten.maxlong = SHOWN_CHARS_MAX


def shown(value: object) -> str:
    """Format any value for an error message, shortened and with secrets hidden."""
    try:
        return _shorten.repr(value)
    except ValueError:
        # Python refuses to convert an integer with thousands of digits to a string.
        return kind_of(value)


def kind_of(value: object) -> str:
    """Return a description of the value's type that does not reveal the value itself."""
    return f"a value of type {type(value).__name__}"


def printable(text: str) -> str:
    """Escape terminal control characters in untrusted text."""
    return _UNSEEN.sub(lambda found: ascii(found[0])[1:-1], text)


def printable_line(text: str) -> str:
    """Like :func:`printable`, but also escape newlines, so that the text cannot inject a line into a log."""
    return printable(text).replace("\n", "\\n")


def refuse(field: str, value: object, allowed: str) -> NoReturn:
    """Raise a ``ConfigError`` that gives the field, its invalid value and the allowed values.

    Raises:
        ConfigError: Always. The parsers in this module use this function to reject invalid values.
    """
    raise ConfigError(f"{field}: invalid value {shown(value)}: must be {allowed}")


def refuse_secret(field: str, value: object, allowed: str) -> NoReturn:
    """Raise ``ConfigError`` for an invalid value that may be secret. The message shows only the value's type."""
    raise ConfigError(
        f"{field}: must be {allowed}, got {kind_of(value)} (the value is hidden because it may be a secret)"
    )


def is_encodable(text: str) -> bool:
    """Return whether a string can be encoded as UTF-8. Avoids ``encode``, whose exception would contain the string."""
    return text.isascii() or not _SURROGATE.search(text)


def parse_text(value: object, field: str, most: int = TEXT_CHARS_MAX, least: int = 0, *, is_plain: bool = True) -> str:
    """Validate a string of ``least`` to ``most`` characters that can be encoded as UTF-8.

    Args:
        is_plain: Reject control characters, because the string will be shown in a terminal.
    """
    if not isinstance(value, str) or not least <= len(value) <= most:
        refuse(field, value, f"a string of {least} to {most} characters")
    if not is_encodable(value):
        refuse(field, value, "a string that can be encoded as UTF-8")
    exact = str.encode(value).decode()
    if is_plain and _CONTROL.search(exact):
        refuse(field, value, "a string without control characters")
    return exact


def parse_texts(values: object, field: str, items: int = LIST_ITEMS_MAX, most: int = TEXT_CHARS_MAX) -> tuple[str, ...]:
    """Validate an iterable of non-empty strings and return it as a tuple. A bare string is rejected."""
    return tuple(parse_text(value, field, most, 1) for value in parse_items(values, field, items))


def parse_items(values: object, field: str, items: int = LIST_ITEMS_MAX) -> tuple[object, ...]:
    """Convert an iterable of at most ``items`` elements to a tuple, without validating the elements.

    A bare string is rejected, because it would be split into characters.
    """
    if isinstance(values, str | bytes | bytearray) or not isinstance(values, Iterable):
        refuse(field, values, "a list of strings")
    found = tuple(islice(values, items + 1))
    if len(found) > items:
        refuse(field, found, f"a list of at most {items} strings")
    return found


def plain_line(text: str) -> str:
    """Strip leading and trailing newlines and tabs, and escape all remaining control characters."""
    if text.isprintable():
        return text
    return _CONTROL.sub(lambda found: ascii(found[0])[1:-1], text.strip("\r\n\t"))


def split_list(text: str) -> list[str]:
    """Split a string into items at commas, semicolons and whitespace, including newlines.

    Folded YAML strings are therefore accepted, as are JSON lists printed by ``kubectl get -o jsonpath``. Spaces around
    ``=`` do not split an item.
    """
    if _BRACKETS.match(text):
        text = text.strip()[1:-1].replace('"', " ")
    return [item for item in _ENDS.split(_PAIR.sub("=", text)) if item]


def split_phrases(text: str) -> list[str]:
    """Split a string into items at commas, semicolons and newlines. Items may contain spaces."""
    return [item.strip() for item in _ENDS_OF_PHRASES.split(text) if item.strip()]


def json_list(text: str) -> list[str] | None:
    """Parse a JSON array of strings. Return None if the text is anything else."""
    if not _BRACKETS.match(text):
        return None
    try:
        items = json.loads(text.strip())
    except ValueError, RecursionError:
        return None
    return items if all(isinstance(item, str) for item in items) else None


def parse_restriction(text: str, field: str, item: str) -> list[str]:
    """Split an allowlist using :func:`split_list`, and reject an empty list.

    An empty list usually comes from an unset variable. If accepted, it would allow everything, just as omitting the
    setting does.

    Args:
        item: A noun describing the list's items, for the error message.
    """
    items = split_list(text)
    if not items:
        refuse(field, text, f"a list of at least one {item}; omit the setting to allow all")
    return items


def parse_integer(value: object, field: str, most: int, least: int = 0) -> int:
    """Validate and return an integer between ``least`` and ``most``. Booleans, floats and strings are rejected."""
    try:
        number = None if isinstance(value, bool) else int(operator.index(value))  # type: ignore[arg-type]
    except TypeError:
        number = None
    if number is None or not least <= number <= most:
        refuse(field, value, f"an integer from {least} to {most}")
    return number


def parse_digits(text: str, field: str, most: int, least: int = 0, also: str = "") -> int:
    """Parse a decimal integer and check that it is between ``least`` and ``most``. Surrounding space is ignored.

    Args:
        also: Other allowed values, for the error message.
    """
    digits = text.strip()
    unsigned = digits[1:] if digits[:1] in ("-", "+") else digits
    is_number = unsigned.isascii() and unsigned.isdigit() and len(unsigned) <= DIGITS_MAX
    if not is_number or not least <= int(digits) <= most:
        refuse(field, text, f"an integer from {least} to {most}{also}")
    return int(digits)


def parse_switch(value: object, field: str) -> bool:
    """Parse ``true``, ``yes`` or ``on`` as True, and ``false``, ``no`` or ``off`` as False."""
    if isinstance(value, bool):
        return value
    found = SWITCHES.get(value.strip().lower()) if isinstance(value, str) else None
    if found is None:
        refuse(field, value, "true or false")
    return found


def parse_choice(value: object, field: str, allowed: tuple[str, ...]) -> str:
    """Return the entry of ``allowed`` that matches the value, ignoring case and surrounding white space."""
    word = value.strip().lower() if isinstance(value, str) else None
    for choice in allowed:
        if choice.lower() == word:
            return choice
    refuse(field, value, f"one of {', '.join(allowed)}")
