"""Builds the values of a YAML document from the parser's events, and remembers where each value is written.

PyYAML's own builder recurses without a limit, refuses an anchor that is used twice, and merges in another order than
kubectl.

Rule 1: the last of two equal keys wins. A merge key counts where it stands, so it overrides the keys before it.
Rule 2: an alias stands for the last anchor of its name. It shares that value, which is never copied.
Rule 3: the depth and the expansion of aliases are limited, and recursive aliases are refused.
"""

from dataclasses import dataclass, field
from typing import Any, ClassVar, Final

import yaml

from leaderlease.parsing.yaml_scalars import TAG, Verbatim, read_scalar, spell

DEPTH_MAX: Final = 500
"""Maximum number of nested mappings and lists. Code that recurses once per level stays within Python's limit."""
ALIASED_VALUES_MAX: Final = 1_000_000
"""Maximum number of values that the aliases of one document stand for."""
SECOND_TRY_CHARS_MAX: Final = 1 << 20
"""A larger document goes to the slow parser only if libyaml refuses a token, not if it refuses the structure."""
TOO_DEEP: Final = f"mappings and lists are nested more than {DEPTH_MAX} levels deep"

_FastParser: Final = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


class _TolerantParser(yaml.SafeLoader):
    """The parser in Python: it is slow, but like kubectl it accepts ``[a:]`` and ``"it\\'s"``, unlike libyaml."""

    ESCAPE_REPLACEMENTS: ClassVar[dict[str, str]] = {**yaml.SafeLoader.ESCAPE_REPLACEMENTS, "'": "'"}  # type: ignore[misc]


class Unreadable(Exception):
    """A document is refused.

    Attributes:
        index: The position of the fault in the document's text, in characters.
    """

    def __init__(self, index: int, reason: str) -> None:
        super().__init__(reason)
        self.index = index


@dataclass(slots=True, eq=False)
class Node:
    """A value and its place in the text. Positions count characters.

    Attributes:
        start: Where it begins, with its anchor and tag.
        end: Where its last character ends; comments that follow are outside.
        first: In a collection, the position of the first key or dash, or the position after the opening bracket.
        parts: The items of a list, or the keys and values of a mapping in turn.
        target: The node that an alias stands for.
        size: The number of values in it, with aliases expanded.
        depth: The number of levels in it, with aliases expanded.
    """

    value: Any
    start: int
    end: int
    first: int = 0
    is_flow: bool = False
    is_merge_key: bool = False
    parts: list["Node"] = field(default_factory=list)
    target: "Node | None" = None
    size: int = 1
    depth: int = 0

    def entry(self, key: Any) -> "tuple[Node, Node] | None":
        """Return the key and the value that count in a mapping; None if it lacks the key, or has it from a merge."""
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
    """The first document of a text.

    Attributes:
        aliases: All aliases, in the order of the text.
        end: The position of the first token that does not belong to the document.
    """

    root: Node
    aliases: list[Node]
    end: int


def read_tree(text: str, *, has_parts: bool = True) -> Tree:
    """Read the first document of a text.

    Args:
        has_parts: False keeps only the values, which needs a fraction of the memory.

    Raises:
        Unreadable: It is not valid YAML, or exceeds a limit (rule 3).
    """
    if unprintable := yaml.reader.Reader.NON_PRINTABLE.search(text):
        raise Unreadable(unprintable.start(), f"not valid YAML: remove the character U+{ord(unprintable[0]):04X}")
    errors = []
    for parser in (_FastParser, _TolerantParser):
        try:
            return _Builder(text, has_parts).build(parser)
        except yaml.MarkedYAMLError as error:
            errors.append(error)
            if not isinstance(error, yaml.scanner.ScannerError) and len(text) > SECOND_TRY_CHARS_MAX:
                break
        except (ValueError, OverflowError):
            # The parser in Python does not check the range of an escape, which libyaml has already refused.
            if not errors:
                raise
    # The parser that came further has passed what only the other one refuses.
    raise _invalid(text, max(errors, key=lambda error: error.problem_mark.index if error.problem_mark else 0))


def _invalid(text: str, error: yaml.MarkedYAMLError) -> Unreadable:
    """Return a parser's error, at the place that needs the correction."""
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
    """A collection whose end has not come yet, and the key that waits for its value."""

    node: Node
    key: Node | None = None


class _Builder:
    def __init__(self, text: str, has_parts: bool) -> None:
        self._text = text
        self._has_parts = has_parts
        self._anchors: dict[str, Node] = {}
        self._aliases: list[Node] = []
        self._aliased_values = 0
        self._open: list[_Open] = []

    def build(self, parser: Any) -> Tree:
        root = Node(None, 0, 0)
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

    def _scalar(self, event: yaml.ScalarEvent) -> Node:
        start, end = _span(event)
        try:
            value = read_scalar(event.value, event.tag, is_plain=not event.style)
        except ValueError as error:
            raise Unreadable(start, f"not valid YAML: {error}") from error
        is_merge_key = event.value == "<<" and (event.implicit[0] or event.tag == f"{TAG}merge")
        node = Node(value, start, end, is_merge_key=is_merge_key)
        if event.anchor is not None:
            self._anchors[event.anchor] = node
        return node

    def _begin(self, event: yaml.CollectionStartEvent) -> None:
        start, first = _span(event)
        if len(self._open) == DEPTH_MAX:
            raise Unreadable(start, f"YAML {TOO_DEEP}")
        is_list = isinstance(event, yaml.SequenceStartEvent)
        if is_list and not event.flow_style and self._text[first : first + 1] != "-":
            # The event of a list that is not indented ends after the first dash.
            first -= 1
        node = Node([] if is_list else {}, start, first, first=first, is_flow=bool(event.flow_style), depth=1)
        if event.anchor is not None:
            self._anchors[event.anchor] = node
        self._open.append(_Open(node))

    def _finish(self, event: yaml.CollectionEndEvent) -> Node:
        node = self._open.pop().node
        start, end = _span(event)
        # The event is empty unless it is a closing bracket.
        if end > start:
            node.end = end
        return node

    def _alias(self, event: yaml.AliasEvent) -> Node:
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
        node = Node(target.value, start, end, target=target, size=target.size, depth=target.depth)
        if self._has_parts:
            self._aliases.append(node)
        return node

    def _add(self, into: _Open, part: Node) -> None:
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


def _key(node: Node) -> str:
    """Return a key as a string: kubectl turns numbers and booleans into strings, too."""
    if isinstance(node.value, dict | list):
        raise Unreadable(node.start, "not valid YAML: a key is a mapping or a list; write {{ ... }} in quotes")
    if isinstance(node.value, str):
        return node.value
    return Verbatim.of(spell(node.value), spelling=spell(node.value), meaning=node.value)


def _merged(node: Node) -> list[dict[str, Any]]:
    """Return the mappings that the value of a merge key names."""
    found = node.value if isinstance(node.value, list) else [node.value]
    if not all(isinstance(one, dict) for one in found):
        raise Unreadable(node.start, "not valid YAML: the merge key << needs a mapping, or a list of mappings")
    return found
