"""Reads manifest streams the way kubectl does, and edits them while preserving comments and layout.

- Lines that start with ``---`` divide the stream into sections. A section holds a sequence of JSON objects, or one YAML
  document. Any text after that document is marked as ignored, because kubectl ignores it.
- Concatenating the texts of all documents reproduces the stream.
- Line numbers in errors refer to the whole stream.
- An edited document is parsed again, and must yield exactly the new content.
"""

import contextlib
import json
import re
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import pairwise
from typing import Any, Final

from leaderlease.base.manifest.yaml_edits import edit, join_bounded, write
from leaderlease.base.manifest.yaml_scalars import INTEGER_CHARS_MAX, Verbatim, escape_unprintable
from leaderlease.base.manifest.yaml_tree import DEPTH_MAX, TOO_DEEP, Unreadable, YamlNode, read_tree
from leaderlease.errors import ConfigError

Json = dict[str, Any]
Path = tuple[str | int, ...]
"""The keys and list positions that lead from the top of a document to a value."""

_SEPARATOR: Final = re.compile(r"^---(?=[ \t\r\n#]|\Z)", re.MULTILINE)
_HEAD: Final = re.compile(r"(?:---[ \t]*+(?:#.*)?(?:\n|\Z))?\ufeff?")
"""A separator without content, and the byte-order mark of a file that was appended to the stream."""
_END: Final = re.compile(r"^\.\.\.(?:[ \t]++|$)", re.MULTILINE)
_FILLER: Final = re.compile(r"(?:\s++|#.*|^%.*)*+", re.MULTILINE)
"""Blanks, comments and directives."""
_BLANKS: Final = re.compile(r"[ \t\r\n]*+")
_AFTER_JSON: Final = re.compile(r"(?:[ \t\r\n]*+null(?![^\s{]))*+[ \t]*+\n?")
_JSON_START: Final = re.compile(r'\{\s*+"')
_JSON_TOKEN: Final = re.compile(r'"(?:[^"\\]++|\\.)*+"?|[\[\]{}]', re.DOTALL)
_JSON: Final = json.JSONDecoder(parse_int=lambda text: int(text) if len(text) <= INTEGER_CHARS_MAX else float(text))


@dataclass
class Document:
    """One segment of a manifest stream, which is either a document or the text between documents.

    Attributes:
        line: The 1-based line number at which the segment starts in the stream.
        value: The parsed content. None for separators, comments, and ignored text that cannot be parsed.
        is_ignored: Whether kubectl skips the segment because no ``---`` separates it from the previous document.
    """

    text: str
    line: int
    value: Any = None
    is_ignored: bool = False

    def line_of(self, path: Sequence[str | int] = ()) -> int:
        """Return the line number of the value at ``path``, or of its nearest ancestor if the value is missing."""
        node = self._root
        if node is None:
            return self._line_at(_end_of(_FILLER, self.text, 0))
        index = node.start
        for step in path:
            node = node.target or node
            if isinstance(node.value, dict) and (entry := node.entry(step)):
                index = entry[0].start
                node = entry[1]
            elif isinstance(node.value, list) and isinstance(step, int) and step < len(node.parts):
                node = node.parts[step]
                index = node.start
            else:
                break
        return self._line_at(index)

    def _line_at(self, index: int) -> int:
        return self.line + bisect_left(self._line_ends, index)

    @cached_property
    def _line_ends(self) -> list[int]:
        return [found.start() for found in re.finditer("\n", self.text)]

    @cached_property
    def _root(self) -> YamlNode | None:
        # The JSON parser gives no positions, but almost all JSON is valid YAML.
        with contextlib.suppress(Unreadable):
            return read_tree(self.text).root
        return None


def split_documents(text: str) -> Iterator[str]:
    """Split a YAML stream before each ``---`` separator line, preserving all the text.

    No parsing is needed, because a YAML scalar cannot contain a separator at the start of a line.
    """
    starts = [0, *(found.start() for found in _SEPARATOR.finditer(text) if found.start() > 0), len(text)]
    for begin, end in pairwise(starts):
        yield text[begin:end]


def read_documents(text: str, what: str, *, allows_empty: bool = True) -> Iterator[Document]:
    """Read a stream of YAML documents or JSON objects.

    Args:
        what: Name of the stream in errors.
        allows_empty: Whether a value may be missing in YAML, which reads that as null.

    Raises:
        ConfigError: A document is not valid, or exceeds a limit.
    """
    line, position = 1, 0
    try:
        for section in split_documents(text):
            for piece, value, is_ignored in _read_section(section, allows_empty=allows_empty):
                if piece:
                    yield Document(piece, line, value, is_ignored)
                line, position = line + piece.count("\n"), position + len(piece)
    except Unreadable as error:
        line += text.count("\n", position, position + error.index)
        raise ConfigError(f"{what}, line {line}: {error}") from error


def _read_section(section: str, *, allows_empty: bool) -> Iterator[tuple[str, Any, bool]]:
    """Parse one section of a stream, and yield ``(text, value, is_ignored)`` for each segment.

    Error positions are relative to the end of the most recently yielded text.
    """
    position = _end_of(_HEAD, section, 0)
    yield section[:position], None, False
    is_ignored = False
    while found := _read_json(section, position, is_ignored=is_ignored):
        value, start, end = found
        after = _end_of(_AFTER_JSON, section, end)
        yield section[position:start], None, False
        yield section[start:end], value, is_ignored
        yield section[end:after], None, False
        # After a separator, kubectl reads JSON as YAML.
        position = after
        is_ignored = section.startswith("---")
    for mark in _END.finditer(section, position):
        yield from _read_yaml(section[position : mark.start()], is_ignored=is_ignored, allows_empty=allows_empty)
        yield mark[0], None, False
        position = mark.end()
        is_ignored = True
    yield from _read_yaml(section[position:], is_ignored=is_ignored, allows_empty=allows_empty)


def _read_json(text: str, position: int, *, is_ignored: bool = False) -> tuple[Json, int, int] | None:
    """Parse the JSON object at ``position`` and return ``(value, start, end)``, or None if no valid object is found."""
    start = _end_of(_BLANKS, text, position)
    if not text.startswith("{", start):
        return None
    try:
        value, end = _JSON.raw_decode(text, start)
    except json.JSONDecodeError:
        return None
    except RecursionError:
        value = None
        end = len(text)
    depth = 0
    for token in _JSON_TOKEN.finditer(text, start, end):
        depth += (token[0] in "[{") - (token[0] in "]}")
        if depth > DEPTH_MAX and not is_ignored:
            raise Unreadable(token.start() - position, f"JSON {TOO_DEEP}")
        if depth > DEPTH_MAX:
            return None
    return None if value is None else (value, start, end)


def _read_yaml(text: str, *, is_ignored: bool, allows_empty: bool) -> Iterator[tuple[str, Any, bool]]:
    if _FILLER.fullmatch(text):
        yield text, None, False
        return
    try:
        tree = read_tree(text, has_parts=False, allows_empty=allows_empty)
    except Unreadable as error:
        if not is_ignored:
            raise _as_json_error(text, error) from error
        yield text, None, True
        return
    value = tree.root.value
    if _FILLER.fullmatch(text, tree.end):
        yield text, value, is_ignored
    elif is_ignored or (isinstance(value, dict) and "kind" in value):
        end = len(text[: tree.end].rstrip(" \t"))
        yield text[:end], value, is_ignored
        yield text[end:], None, True
    else:
        raise Unreadable(tree.end, "not valid YAML: this text does not continue the document: check the indentation")


def _as_json_error(text: str, error: Unreadable) -> Unreadable:
    """Return the JSON parser's error if the text looks like JSON. Otherwise return the YAML parser's ``error``."""
    start = _end_of(_BLANKS, text, 0)
    if _JSON_START.match(text, start):
        try:
            _JSON.raw_decode(text, start)
        except json.JSONDecodeError as other:
            return Unreadable(min(other.pos, len(text.rstrip())), f"not valid JSON or YAML: {other.msg}")
        except RecursionError:
            return error
    return error


def _end_of(pattern: re.Pattern[str], text: str, position: int) -> int:
    found = pattern.match(text, position)
    return found.end() if found else position


def load(text: str, what: str, *, allows_empty: bool = True) -> Any:
    """Parse a single YAML or JSON document and return its content.

    Args:
        what: The name of the input, for error messages.
        allows_empty: See :func:`read_documents`.

    Raises:
        ConfigError: The input is invalid, exceeds a limit, or contains more than one document.
    """
    documents = read_documents(text, what, allows_empty=allows_empty)
    found = [one for one in documents if one.value is not None or one.is_ignored]
    if len(found) > 1:
        raise ConfigError(f"{what}, line {found[1].line_of()}: found a second document, but only one is allowed")
    return found[0].value if found else None


def rewrite(text: str, before: Json, after: Json) -> tuple[str, bool]:
    """Return the edited document, and whether its comments and layout were preserved.

    Args:
        text: The document's source text.
        before: The document's parsed content.
        after: The new content, which must include all the top-level keys in ``before``.

    Raises:
        ConfigError: The document cannot be rewritten.
    """
    try:
        if found := _read_json(text, 0):
            _, start, end = found
            encoder = json.JSONEncoder(indent="\t" if "\n\t" in text else 2, ensure_ascii=False)
            return text[:start] + escape_unprintable(join_bounded(encoder.iterencode(after))) + text[end:], True
        # kubectl refuses content on the line of a separator.
        head, body = ("---\n", text[3:].lstrip(" \t")) if _SEPARATOR.match(text) else ("", text)
        body = body if body.endswith("\n") else body + "\n"
        if _parses_to(written := edit(body, read_tree(body), before, after), after):
            return head + written, True
        if _parses_to(written := write(after), after):
            return head + written, False
    except Unreadable as error:
        raise ConfigError(str(error)) from error
    raise ConfigError("this document cannot be written as YAML without changing its meaning; convert it to JSON")


def _parses_to(text: str, value: Json) -> bool:
    try:
        tree = read_tree(text, has_parts=False)
    except Unreadable:
        return False
    return _is_same(tree.root.value, value) and _FILLER.fullmatch(text, tree.end) is not None


def _is_same(read: Any, wanted: Any) -> bool:
    """Return whether two parsed values are deeply equal.

    A ``Verbatim`` scalar in ``read`` also counts as equal to the value that kubectl would parse it as.
    """
    waiting = [(read, wanted)]
    while waiting:
        one, other = waiting.pop()
        if one is other or one == other:
            continue
        if isinstance(one, dict) and isinstance(other, dict) and one.keys() == other.keys():
            waiting += [(one[key], other[key]) for key in one]
        elif isinstance(one, list) and isinstance(other, list) and len(one) == len(other):
            waiting += zip(one, other, strict=True)
        elif not isinstance(one, Verbatim) or one.meaning != other:
            return False
    return True
