"""Texts, lists of texts, numbers and switches.

Rule 1: results have exactly the type ``str``, ``int``, ``float`` or ``bool``: a subclass may not be encodable.
Rule 2: an error shows the value, shortened if necessary. It never shows a secret.
"""

import json
import operator
import re
import reprlib
from collections.abc import Iterable
from itertools import islice
from typing import Final, NoReturn

from leaderlease.errors import ConfigError, conceal

TEXT_CHARS_MAX: Final = 253
LIST_ITEMS_MAX: Final = 65_536
SHOWN_CHARS_MAX: Final = 100
"""Characters of an invalid value that an error shows."""
DIGITS_MAX: Final = 20
"""Maximum length of a written whole number: longer than the largest one, and short enough for arithmetic."""
SWITCHES: Final = {
    **dict.fromkeys(("true", "yes", "on", "1", "t", "y"), True),
    **dict.fromkeys(("false", "no", "off", "0", "f", "n"), False),
}

_CONTROL: Final = re.compile(r"[\x00-\x1f\x7f-\x9f]")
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
    """Hides secrets first: after shortening, the end of a token could no longer be recognized."""

    def repr_str(self, x: str, level: int) -> str:
        """Return a string as errors show it."""
        return super().repr_str(conceal(x), level)

    def repr_instance(self, x: object, level: int) -> str:
        """Return an object of any other type as errors show it."""
        try:
            text = conceal(repr(x))
        except Exception:  # noqa: BLE001  (the object belongs to the caller)
            return kind_of(x)
        return text if len(text) <= SHOWN_CHARS_MAX else f"{text[:SHOWN_CHARS_MAX]}..."


_shorten = _Shortener()
_shorten.maxstring = _shorten.maxlong = SHOWN_CHARS_MAX


def shown(value: object) -> str:
    """Return a value as errors show it, whatever it is."""
    try:
        return _shorten.repr(value)
    except ValueError:
        # Python refuses to convert an integer with thousands of digits to a string.
        return kind_of(value)


def kind_of(value: object) -> str:
    """Describe a value without showing it."""
    return f"a value of type {type(value).__name__}"


def printable(text: str) -> str:
    """Escape the characters of an untrusted text that could control a terminal."""
    return _UNSEEN.sub(lambda found: ascii(found[0])[1:-1], text)


def printable_line(text: str) -> str:
    """The same as :func:`printable`, and line ends too, so that the text cannot start a line of a log."""
    return printable(text).replace("\n", "\\n")


def refuse(field: str, value: object, allowed: str) -> NoReturn:
    """Raise the error for an invalid value.

    Raises:
        ConfigError: Always. The other functions here raise it for invalid values, too.
    """
    raise ConfigError(f"{field}: {shown(value)} must be {allowed}")


def refuse_secret(field: str, value: object, allowed: str) -> NoReturn:
    """Raise the error for an invalid value that can contain a secret. The error names only its type."""
    raise ConfigError(
        f"{field}: must be {allowed}; it is {kind_of(value)}, which is not shown because it may be a secret"
    )


def is_encodable(text: str) -> bool:
    """Return whether UTF-8 can hold a text. Unlike the error of ``encode``, the answer does not contain the text."""
    return text.isascii() or not _SURROGATE.search(text)


def parse_text(value: object, field: str, most: int = TEXT_CHARS_MAX, least: int = 0, *, is_plain: bool = True) -> str:
    """Return a text of ``least`` to ``most`` characters that UTF-8 can hold.

    Args:
        is_plain: Refuse control characters: people will read it in a terminal.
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
    """Return a list of strings, none of them empty. A single string is refused."""
    return tuple(parse_text(value, field, most, 1) for value in parse_items(values, field, items))


def parse_items(values: object, field: str, items: int = LIST_ITEMS_MAX) -> tuple[object, ...]:
    """Return the items of a list of strings, unchecked. A single string is refused: its items would be letters."""
    if isinstance(values, str | bytes | bytearray) or not isinstance(values, Iterable):
        refuse(field, values, "a list of strings")
    found = tuple(islice(values, items + 1))
    if len(found) > items:
        refuse(field, found, f"a list of at most {items} strings")
    return found


def plain_line(text: str) -> str:
    """Return a text without control characters: drop line ends and tabs around it, and escape the others."""
    if text.isprintable():
        return text
    return _CONTROL.sub(lambda found: ascii(found[0])[1:-1], text.strip("\r\n\t"))


def split_list(text: str) -> list[str]:
    """Split a list at commas, semicolons and white space, including line ends.

    So a folded line of YAML gives the same list, and so does a JSON list, as ``kubectl get -o jsonpath`` prints it.
    Blanks around ``=`` belong to the item.
    """
    if _BRACKETS.match(text):
        text = text.strip()[1:-1].replace('"', " ")
    return [item for item in _ENDS.split(_PAIR.sub("=", text)) if item]


def split_phrases(text: str) -> list[str]:
    """Split a list at commas, semicolons and line ends. Its items may contain spaces."""
    return [item.strip() for item in _ENDS_OF_PHRASES.split(text) if item.strip()]


def json_list(text: str) -> list[str] | None:
    """Return the items of a JSON list of strings, exactly as written; None if the text is anything else."""
    if not _BRACKETS.match(text):
        return None
    try:
        items = json.loads(text.strip())
    except (ValueError, RecursionError):
        return None
    return items if all(isinstance(item, str) for item in items) else None


def parse_restriction(text: str, field: str, item: str) -> list[str]:
    """Split a list whose absence permits everything, as :func:`split_list` does.

    A list without an item is refused: it comes from a variable that is not set, and would lift the restriction.

    Args:
        item: What the list names, for the error message.
    """
    items = split_list(text)
    if not items:
        refuse(field, text, f"at least one {item}; leave the setting out to allow all")
    return items


def parse_integer(value: object, field: str, most: int, least: int = 0) -> int:
    """Return a whole number; ``True``, ``1.5`` and ``"7"`` are refused."""
    try:
        number = None if isinstance(value, bool) else int(operator.index(value))  # type: ignore[arg-type]
    except TypeError:
        number = None
    if number is None or not least <= number <= most:
        refuse(field, value, f"a whole number from {least} to {most}")
    return number


def parse_digits(text: str, field: str, most: int, least: int = 0, also: str = "") -> int:
    """Parse a whole number written in digits. Surrounding white space is ignored.

    Args:
        also: Other allowed values, for the error message.
    """
    digits = text.strip()
    unsigned = digits[1:] if digits[:1] in ("-", "+") else digits
    is_number = unsigned.isascii() and unsigned.isdigit() and len(unsigned) <= DIGITS_MAX
    if not is_number or not least <= int(digits) <= most:
        refuse(field, text, f"a whole number from {least} to {most}{also}")
    return int(digits)


def parse_switch(value: object, field: str) -> bool:
    """Parse a Boolean: ``true``, ``yes`` and ``on``, or ``false``, ``no`` and ``off``."""
    if isinstance(value, bool):
        return value
    found = SWITCHES.get(value.strip().lower()) if isinstance(value, str) else None
    if found is None:
        refuse(field, value, "true or false")
    return found


def parse_choice(value: object, field: str, allowed: tuple[str, ...]) -> str:
    """Return the one of ``allowed`` that the value names. Letter case and surrounding white space are ignored."""
    word = value.strip().lower() if isinstance(value, str) else None
    for choice in allowed:
        if choice.lower() == word:
            return choice
    refuse(field, value, f"one of {', '.join(allowed)}")
