"""Parses YAML scalars the way kubectl does, and formats values so that all YAML versions read them the same way.

Source: ``resolve.go`` of go-yaml v2, which kubectl uses. Dates, ``12:30``, ``=`` and unknown tags give strings.
"""

import base64
import json
import math
import re
from typing import Any, Final, Self

import yaml

TAG: Final = "tag:yaml.org,2002:"
INTEGER_CHARS_MAX: Final = 400
"""A longer string of digits overflows a float, so kubectl reads it as a string."""

_WORDS: Final[dict[str, Any]] = {
    word: value
    for value, words in (
        (None, "~ null Null NULL"),
        (True, "y Y yes Yes YES true True TRUE on On ON"),
        (False, "n N no No NO false False FALSE off Off OFF"),
        (math.nan, ".nan .NaN .NAN"),
        (math.inf, ".inf .Inf .INF +.inf +.Inf +.INF"),
        (-math.inf, "-.inf -.Inf -.INF"),
    )
    for word in words.split()
} | {"": None}
_INTEGER: Final = re.compile(r"[-+]?(?:0b[01]+|0o[0-7]+|0x[0-9a-f]+|(?P<octal>0[0-7]*)|[1-9][0-9]*)", re.IGNORECASE)
_FLOAT: Final = re.compile(r"[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?")
_DISPUTED: Final = re.compile(r"[yYnN]|[-+]?(?:0[oOXB].*|0[0-7_]*[89][0-9_]*|[0-9_]+[eE].*|[0-9_.]+[eE][0-9_]+)")
"""Scalars such as ``y``, ``08`` and ``1e3``: booleans or numbers for kubectl, and strings for most other programs."""
_PLAIN: Final = re.compile(r"(?!(?:true|false|yes|no|on|off|y|n|null)\Z)[a-z][\w./-]*\Z", re.ASCII | re.IGNORECASE)
_UNPRINTABLE: Final = re.compile("[\x7f-\x9f\u2028\u2029\ud800-\udfff\ufeff\ufffe\uffff]")
"""Characters that JSON leaves as they are, but that YAML refuses or takes for line breaks."""


class Verbatim(str):
    """A YAML scalar that is handled as a string, although kubectl may interpret it as another type.

    The original spelling is preserved when the scalar is written back.

    Attributes:
        spelling: The scalar's YAML source text.
        meaning: The value as kubectl interprets it.
    """

    spelling: str
    meaning: Any

    @classmethod
    def of(cls, text: str, *, spelling: str, meaning: Any) -> Self:
        """Create a ``Verbatim`` string with the given YAML spelling and kubectl interpretation."""
        found = cls(text)
        found.spelling = spelling
        found.meaning = meaning
        return found


def read_scalar(text: str, tag: str | None, *, is_plain: bool) -> Any:
    """Convert a YAML scalar to a Python value.

    Raises:
        ValueError: The text is not valid for its explicit tag.
    """
    if tag is not None:
        return _read_tagged(text, tag)
    value = _read_plain(text) if is_plain else text
    if not isinstance(value, str) and _DISPUTED.fullmatch(text):
        return Verbatim.of(text, spelling=text, meaning=value)
    return value


def _read_plain(text: str) -> Any:
    if text in _WORDS:
        return _WORDS[text]
    if text[0] not in "+-.0123456789" or text.startswith("._"):
        return text
    digits = text.replace("_", "")
    if len(digits) <= INTEGER_CHARS_MAX and (integer := _INTEGER.fullmatch(digits)):
        number = int(digits, 8 if integer["octal"] else 0)
        if -(2**63) <= number < 2**64:
            return number
    if _FLOAT.fullmatch(digits) and math.isfinite(float(digits)):
        return float(digits)
    return text


def _read_tagged(text: str, tag: str) -> Any:
    kind = tag.removeprefix(TAG) if tag.startswith(TAG) else ""
    if kind not in ("null", "bool", "int", "float", "binary", "timestamp"):
        return text
    value = _read_plain(text)
    if kind == "null":
        return None
    if (kind, type(value)) in (("bool", bool), ("int", int), ("float", float), ("float", int)):
        return value
    try:
        if kind == "binary":
            return base64.b64decode(text).decode(errors="replace")
        if kind != "timestamp":
            yaml.constructor.SafeConstructor().construct_document(yaml.ScalarNode(tag, text))
    except (ValueError, LookupError) as error:
        raise ValueError(f"{text[:40]!r} is not a valid value for the tag !!{kind}") from error
    return Verbatim.of(text, spelling=f"!!{kind} {_quoted(text)}", meaning=text)


def spell(value: Any) -> str:
    """Format a scalar as a single line of YAML that is valid in both block style and flow style."""
    if isinstance(value, Verbatim):
        return value.spelling
    if isinstance(value, str):
        return value if _PLAIN.match(value) else _quoted(value)
    if isinstance(value, float):
        return str(yaml.representer.SafeRepresenter().represent_float(value).value)
    return json.dumps(value)


def escape_unprintable(text: str) -> str:
    """Escape unprintable characters in JSON text, so that the text has the same meaning when parsed as YAML.

    This is needed because kubectl parses JSON as YAML if it follows a ``---`` separator.
    """
    return _UNPRINTABLE.sub(lambda found: f"\\u{ord(found[0]):04x}", text)


def _quoted(text: str) -> str:
    return escape_unprintable(json.dumps(text, ensure_ascii=False))
