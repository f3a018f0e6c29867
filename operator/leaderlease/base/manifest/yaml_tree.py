"""Builds a YAML document's values from parser events, and records each value's position in the source text.

PyYAML's own builder is not used because it recurses without a limit, rejects redefined anchors, and applies merge keys
in a different order than kubectl.

- If a key is duplicated, the last occurrence wins. A merge key is applied at its position, so it overrides earlier
  keys.
- An alias refers to the most recent anchor with that name. The anchored value is shared rather than copied.
- Nesting depth and alias expansion are limited, and recursive aliases are rejected.
"""

from dataclasses import dataclass, field
from typing import Any, ClassVar, Final

import yaml

from leaderlease.base.manifest.yaml_scalars import TAG, Verbatim, read_scalar, spell

DEPTH_MAX: Final = 500
"""Maximum number of nested mappings and lists. Code that recurses once per level stays within Python's limit."""
ALIASED_VALUES_MAX: Final = 1_000_000
"""Maximum number of values that the aliases in one document may expand to."""
SECOND_TRY_CHARS_MAX: Final = 1 << 20
"""Above this size, the slow parser is tried only if libyaml rejects a token, not if it rejects the structure."""
TOO_DEEP: Final = f"mappings and lists are nested more than {DEPTH_MAX} levels deep"

_FastParser: Final = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


class _TolerantParser(yaml.SafeLoader):
    r"""The slow pure-Python parser. Like kubectl, and unlike libyaml, it accepts ``[a:]`` and ``"it\'s"``."""

    ESCAPE_REPLACEMENTS: ClassVar[dict[str, str]] = {**yaml.SafeLoader.ESCAPE_REPLACEMENTS, "'": "'"}  # type: ignore[misc]


class Unreadable(Exception):
    """Raised when a document is invalid or exceeds a parser limit.

    Attributes:
        index: The character offset of the error in the document's text.
    """

    def __init__(self, index: int, reason: str) -> None:
        super().__init__(reason)
        self.index = index


@dataclass(slots=True, eq=False)
class YamlNode:
    """A parsed YAML value and its position in the source text. Positions are character offsets.

    Attributes:
        start: The start offset, including any anchor and tag.
        end: The offset after the last character, excluding trailing comments.
        first: For a collection, the offset of the first key or dash, or the offset after the opening bracket.
        parts: A list's items, or a mapping's alternating keys and values.
        target: For an alias, the node that the alias refers to.
        size: The number of values in this subtree, with aliases expanded.
        depth: The nesting depth of this subtree, with aliases expanded.
    """

    value: Any
    start: int
    end: int
    first: int = 0
    is_flow: bool = False
    is_merge_key: bool = False
    parts: list[YamlNode] = field(default_factory=list)
    target: YamlNode | None = None
    size: int = 1
    depth: int = 0

    def entry(self, key: Any) -> tuple[YamlNode, YamlNode] | None:
        """Return the last key and value nodes for ``key``, or None if it is missing or comes from a ``<<`` merge."""
        for place in range(len(self.parts) - 2, -1, -2):
            name, value = self.parts[place : place + 2]
            if name.is_merge_key:
                if any(key in merged for merged in _merged(value)):
                    return None
            elif _key(name) == key:
                return name, value
        return None


@dataclass(frozen=True, slots=True)
class Tree:
    """The parse tree of the first YAML document in a string.

    Attributes:
        aliases: All alias nodes, in source order.
        end: The offset of the first token after the document.
    """

    root: YamlNode
    aliases: list[YamlNode]
    end: int


def read_tree(text: str, *, has_parts: bool = True, allows_empty: bool = True) -> Tree:
    """Parse the first YAML document in ``text``.

    Args:
        has_parts: Whether to store child nodes. If false, only the values are stored, which uses far less memory.
        allows_empty: Whether a key or a dash may lack its value, which then is null.

    Raises:
        Unreadable: The text is not valid YAML or exceeds a limit.
    """
    if unprintable := yaml.reader.Reader.NON_PRINTABLE.search(text):
        raise Unreadable(unprintable.start(), f"not valid YAML: remove the character U+{ord(unprintable[0]):04X}")
    errors = []
    for parser in (_FastParser, _TolerantParser):
        try:
            return _Builder(text, has_parts=has_parts, allows_empty=allows_empty).build(parser)
        except yaml.MarkedYAMLError as error:
            errors.append(error)
            if not isinstance(error, yaml.scanner.ScannerError) and len(text) > SECOND_TRY_CHARS_MAX:
                break
        except ValueError, OverflowError:
            # The parser in Python does not check the range of an escape, which libyaml has already refused.
            if not errors:
                raise
    # Report the error that is furthest into the text: an earlier one is only a limitation of the other parser.
    raise _invalid(text, max(errors, key=lambda error: error.problem_mark.index if error.problem_mark else 0))


def _invalid(text: str, error: yaml.MarkedYAMLError) -> Unreadable:
    """Convert a parser error to an ``Unreadable`` exception that points to the text that needs correcting."""
    index = error.problem_mark.index if error.problem_mark else 0
    last = max(len(text.rstrip()) - 1, 0)
    hint = ": use spaces instead of tabs" if text[index : index + 1] == "\t" else ""
    # A missing colon, quote or bracket is noticed only later.
    if error.context_mark and not hint and (index > last or "simple key" in str(error.context)):
        index = error.context_mark.index
    reason = " ".join(filter(None, (error.problem, error.context)))
    return Unreadable(index if hint else min(index, last), f"not valid YAML: {reason}{hint}")


@dataclass(slots=True)
class _Open:
    """A YAML collection that is still being parsed, along with any key that is awaiting its value."""

    node: YamlNode
    key: YamlNode | None = None


class _Builder:
    def __init__(self, text: str, *, has_parts: bool, allows_empty: bool) -> None:
        self._text = text
        self._has_parts = has_parts
        self._allows_empty = allows_empty
        self._anchors: dict[str, YamlNode] = {}
        self._aliases: list[YamlNode] = []
        self._aliased_values = 0
        self._open: list[_Open] = []

    def build(self, parser: Any) -> Tree:
        root = YamlNode(None, 0, 0)
        for event in yaml.parse(self._text, parser):
            if isinstance(event, yaml.ScalarEvent):
                node = self._scalar(event)
            elif isinstance(event, yaml.CollectionStartEvent):
                self._begin(event)
                continue
            elif isinstance(event, yaml.CollectionEndEvent):
                node = self._finish(event)
            elif isinstance(event, yaml.AliasEvent):
                node = self._alias(event)
            elif isinstance(event, yaml.DocumentEndEvent):
                return Tree(root, self._aliases, _span(event)[0])
            else:
                continue
            if self._open:
                self._add(self._open[-1], node)
            else:
                root = node
        return Tree(root, self._aliases, len(self._text))

    def _scalar(self, event: yaml.ScalarEvent) -> YamlNode:
        start, end = _span(event)
        if not (self._allows_empty or event.value or event.style):
            self._refuse_empty()
        try:
            value = read_scalar(event.value, event.tag, is_plain=not event.style)
        except ValueError as error:
            raise Unreadable(start, f"not valid YAML: {error}") from error
        is_merge_key = event.value == "<<" and (event.implicit[0] or event.tag == f"{TAG}merge")
        node = YamlNode(value, start, end, is_merge_key=is_merge_key)
        if event.anchor is not None:
            self._anchors[event.anchor] = node
        return node

    def _refuse_empty(self) -> None:
        """Raise an error that points to the nearest key."""
        for one in reversed(self._open):
            if one.key is not None:
                raise Unreadable(one.key.start, f"{_key(one.key)}: a value is empty; write it, or omit the field")

    def _begin(self, event: yaml.CollectionStartEvent) -> None:
        start, first = _span(event)
        if len(self._open) == DEPTH_MAX:
            raise Unreadable(start, f"YAML {TOO_DEEP}")
        is_list = isinstance(event, yaml.SequenceStartEvent)
        if is_list and not event.flow_style and self._text[first : first + 1] != "-":
            # The event of a list that is not indented ends after the first dash.
            first -= 1
        node = YamlNode([] if is_list else {}, start, first, first=first, is_flow=bool(event.flow_style), depth=1)
        if event.anchor is not None:
            self._anchors[event.anchor] = node
        self._open.append(_Open(node))

    def _finish(self, event: yaml.CollectionEndEvent) -> YamlNode:
        node = self._open.pop().node
        start, end = _span(event)
        # The event is empty unless it is a closing bracket.
        if end > start:
            node.end = end
        return node

    def _alias(self, event: yaml.AliasEvent) -> YamlNode:
        start, end = _span(event)
        target = self._anchors.get(str(event.anchor))
        if target is None:
            raise Unreadable(start, f"not valid YAML: the alias *{event.anchor} has no anchor earlier in its document")
        if any(one.node is target for one in self._open):
            raise Unreadable(start, f"*{event.anchor} is an alias that contains itself")
        self._aliased_values += target.size
        if self._aliased_values > ALIASED_VALUES_MAX:
            raise Unreadable(start, f"the aliases of this document expand to more than {ALIASED_VALUES_MAX} values")
        if len(self._open) + target.depth > DEPTH_MAX:
            raise Unreadable(start, f"with the alias *{event.anchor}, {TOO_DEEP}")
        node = YamlNode(target.value, start, end, target=target, size=target.size, depth=target.depth)
        if self._has_parts:
            self._aliases.append(node)
        return node

    def _add(self, into: _Open, part: YamlNode) -> None:
        node = into.node
        node.size += part.size
        node.depth = max(node.depth, part.depth + 1)
        node.end = part.end
        if self._has_parts:
            node.parts.append(part)
        if isinstance(node.value, list):
            node.value.append(part.value)
        elif into.key is None:
            into.key = part
        else:
            if into.key.is_merge_key:
                for merged in reversed(_merged(part)):
                    node.value.update(merged)
            else:
                node.value[_key(into.key)] = part.value
            into.key = None


def _span(event: Any) -> tuple[int, int]:
    return event.start_mark.index, event.end_mark.index


def _key(node: YamlNode) -> str:
    """Return a mapping key as a string, converting numbers and booleans as kubectl does."""
    if isinstance(node.value, dict | list):
        raise Unreadable(node.start, "not valid YAML: a key is a mapping or a list; write {{ ... }} in quotes")
    if isinstance(node.value, str):
        return node.value
    return Verbatim.of(spell(node.value), spelling=spell(node.value), meaning=node.value)


def _merged(node: YamlNode) -> list[dict[str, Any]]:
    """Return the list of mappings to merge, given the value node of a ``<<`` merge key."""
    found = node.value if isinstance(node.value, list) else [node.value]
    if not all(isinstance(one, dict) for one in found):
        raise Unreadable(node.start, "not valid YAML: the merge key '<<' requires a mapping or a list of mappings")
    return found
