"""Applies changes to the text of a YAML document.

- Text that is unaffected by the change is preserved exactly.
- A value changes in one place only. If it has aliases, they become copies of the old value.
- New text matches the surrounding style: block or flow, and the indentation of lists.

ruamel.yaml is not used: it loses comments, repeated keys and kubectl's order of merges, and rewrites untouched values.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Any, Final

from leaderlease.base.manifest.yaml_scalars import spell
from leaderlease.base.manifest.yaml_tree import Tree, Unreadable, YamlNode

WRITTEN_CHARS_MAX: Final = 128 << 20
"""Maximum size of the new text in one document. Copies of aliases can be far larger than the input."""
INDENT: Final = 2

_LINES: Final = re.compile(r"(?! )(?: *+[!-~][ -~]*\n)+\Z")
"""Multi-line text that is best written as a literal block."""
_NEXT_TEXT: Final = re.compile(r"\n*+( *+)(?:\S|\Z)")


def edit(text: str, tree: Tree, before: Any, after: Any) -> str:
    """Edit a YAML document's text so that its content changes from ``before`` to ``after``, and return the new text.

    The caller must verify the result by parsing it, because rare syntax such as ``? key`` may be edited incorrectly.

    Args:
        text: The document's source text, ending in a newline.
        tree: The document's parse tree, read with ``has_parts=True``.
        before: The current content.
        after: The new content.

    Raises:
        Unreadable: The new text is too large.
    """
    editor = _Editor(text, _Writer(_list_indent(text, tree.root)))
    editor.update(tree.root, before, after)
    editor.copy_aliases(tree.aliases)
    return editor.result()


def write(value: Any) -> str:
    """Serialize a non-empty mapping as a YAML document. Raise ``Unreadable`` if the output is too large."""
    writer = _Writer(INDENT)
    return writer.join(writer.block(value, 0, has_literals=True))


def join_bounded(pieces: Iterable[str], used: int = 0) -> str:
    """Concatenate strings, raising ``Unreadable`` once their length plus ``used`` exceeds ``WRITTEN_CHARS_MAX``."""
    kept = []
    for piece in pieces:
        used += len(piece)
        if used > WRITTEN_CHARS_MAX:
            raise Unreadable(0, f"this document would grow by more than {WRITTEN_CHARS_MAX} characters")
        kept.append(piece)
    return "".join(kept)


class _Writer:
    """Serializes values as YAML text.

    Args:
        list_indent: Number of columns by which a list's dashes are indented relative to the parent key.
    """

    def __init__(self, list_indent: int) -> None:
        self._list_indent = list_indent
        self._used = 0

    def join(self, pieces: Iterable[str]) -> str:
        text = join_bounded(pieces, self._used)
        self._used += len(text)
        return text

    def flow(self, value: Any) -> Iterator[str]:
        """Yield the text fragments that represent ``value`` in single-line YAML flow style."""
        if not isinstance(value, dict | list):
            yield spell(value)
            return
        yield "{" if isinstance(value, dict) else "["
        for place, one in enumerate(value):
            yield (", " if place else "") + (f"{spell(one)}: " if isinstance(value, dict) else "")
            yield from self.flow(value[one] if isinstance(value, dict) else one)
        yield "}" if isinstance(value, dict) else "]"

    def block(self, value: Any, column: int, *, has_literals: bool, is_indented: bool = False) -> Iterator[str]:
        """Yield the text fragments that represent a mapping or list in YAML block style.

        Args:
            has_literals: Whether multi-line strings may be written as literal blocks.
            is_indented: Whether the first line has already been indented to ``column``.
        """
        for place, one in enumerate(value):
            yield "" if is_indented and not place else " " * column
            is_entry = isinstance(value, dict)
            part = value[one] if is_entry else one
            yield f"{spell(one)}:" if is_entry else "-"
            if _is_filled(part):
                yield "\n" if is_entry else " "
                below = self.column_below(column, part) if is_entry else column + INDENT
                yield from self.block(part, below, has_literals=has_literals, is_indented=not is_entry)
            elif has_literals and isinstance(part, str) and _LINES.match(part):
                yield " |\n" + "".join(f"{' ' * (column + INDENT)}{line}\n" for line in part.splitlines())
            else:
                yield f" {''.join(self.flow(part))}\n"

    def column_below(self, column: int, value: Any) -> int:
        """Return the column at which to write the collection ``value`` when its parent key is at ``column``."""
        return column + (self._list_indent if isinstance(value, list) else INDENT)


class _Editor:
    """Collects text replacements for a YAML document. Replacements at the same position are applied in order."""

    def __init__(self, text: str, writer: _Writer) -> None:
        self._text = text
        self._writer = writer
        self._edits: list[tuple[int, int, str]] = []
        self._changed: set[YamlNode] = set()

    def result(self) -> str:
        pieces = []
        position = 0
        for start, end, new in sorted(self._edits, key=lambda one: one[:2]):
            pieces += [self._text[position:start], new]
            position = end
        return "".join([*pieces, self._text[position:]])

    def update(self, node: YamlNode, before: Any, after: Any) -> None:
        """Record the edits that change a mapping or list from ``before`` to ``after``, preserving unchanged text."""
        self._changed.add(node)
        if isinstance(after, list):
            self._update_list(node, before, after)
            return
        added = {}
        for key, value in after.items():
            if key in before and _is_equal(before[key], value):
                continue
            if (entry := node.entry(key)) is None:
                added[key] = value
            else:
                self._put(parent=node, entry=entry, before=before.get(key), after=value)
        # Append new keys at the end, so that they override those from a merge key.
        self._insert(node, len(node.parts), added)

    def _update_list(self, node: YamlNode, before: list[Any], after: list[Any]) -> None:
        old = 0
        added = list[Any]()
        for value in after:
            if len(before) != len(after) and (old == len(before) or not _is_same(before[old], value)):
                added.append(value)
                continue
            self._insert(node, old, added)
            if not _is_equal(before[old], value):
                self._put(parent=node, entry=(None, node.parts[old]), before=before[old], after=value)
            old = old + 1
            added = []
        self._insert(node, old, added)

    def _put(self, parent: YamlNode, entry: tuple[YamlNode | None, YamlNode], before: Any, after: Any) -> None:
        """Record the edits that change one value in a collection. For a list item, the key in ``entry`` is None."""
        key, node = entry
        is_bare_pair = node.is_flow and self._text[node.first - 1] not in "[{"
        if node.parts and not is_bare_pair and _only_grows(before, after):
            self.update(node, before, after)
            return
        self._forget(node)
        start = node.start
        while self._text[start - 1] in " \t":
            start -= 1
        if parent.is_flow:
            new = self._writer.join(self._writer.flow(after))
            self._edits.append((key.end, node.end, f": {new}") if key else (node.start, node.end, new))
            return
        # A block scalar ends with a line break, which the next line still needs.
        end = node.end - (self._text[node.end - 1] == "\n")
        column = self._column(parent)
        if _is_filled(after):
            self._edits.append((start, end, ""))
            below = self._writer.column_below(column, after) if key else column + INDENT
            self._insert_lines(self._next_line(node.end), after, below)
        else:
            gap = " " * (column + INDENT if self._text[start - 1] == "\n" else 1)
            self._edits.append((start, end, gap + self._writer.join(self._writer.flow(after))))

    def _insert(self, node: YamlNode, place: int, added: dict[str, Any] | list[Any]) -> None:
        """Insert mapping entries or list items before the child at index ``place``."""
        if not added:
            return
        if node.is_flow:
            new = self._writer.join(self._writer.flow(added))[1:-1]
            position = node.parts[place - 1].end if place else node.first
            self._edits.append((position, position, f", {new}" if place else f"{new}, " if node.parts else new))
        else:
            position = self._next_line(node.parts[place - 1].end) if place else self._above_comments(node.first)
            self._insert_lines(position, added, self._column(node))

    def _insert_lines(self, position: int, value: Any, column: int) -> None:
        # A literal block would swallow a comment that follows it with more indentation.
        following = _NEXT_TEXT.match(self._text, position)
        has_literals = following is not None and len(following[1]) <= column
        new = self._writer.join(self._writer.block(value, column, has_literals=has_literals))
        self._edits.append((position, position, new))

    def _forget(self, node: YamlNode) -> None:
        """Mark a YAML node and its descendants as changed, so that aliases of their anchors are replaced by copies."""
        self._changed.add(node)
        for part in node.parts:
            self._forget(part)

    def copy_aliases(self, aliases: list[YamlNode]) -> None:
        """Replace each alias of a changed value with a copy of the old value. Must be the last edit."""
        for alias in aliases:
            if alias.target in self._changed and alias not in self._changed:
                self._edits.append((alias.start, alias.end, self._writer.join(self._writer.flow(alias.value))))

    def _column(self, node: YamlNode) -> int:
        return _column(self._text, node)

    def _next_line(self, position: int) -> int:
        return self._text.index("\n", position - 1) + 1

    def _above_comments(self, position: int) -> int:
        """Return the start offset of the line containing ``position``, or of the comment block directly above it."""
        start = self._text.rfind("\n", 0, position) + 1
        while start:
            above = self._text.rfind("\n", 0, start - 1) + 1
            if not self._text[above:start].lstrip().startswith("#"):
                break
            start = above
        return start


def _column(text: str, node: YamlNode) -> int:
    return node.first - text.rfind("\n", 0, node.first) - 1


def _list_indent(text: str, root: YamlNode) -> int:
    """Return how far list dashes are indented from their key, based on the document's first block list."""
    waiting = [(root, root)]
    while waiting:
        parent, node = waiting.pop()
        if node.parts and not node.is_flow:
            if isinstance(node.value, list) and isinstance(parent.value, dict):
                return _column(text, node) - _column(text, parent)
            waiting += [(node, part) for part in reversed(node.parts)]
    return INDENT


def _is_filled(value: Any) -> bool:
    return isinstance(value, dict | list) and bool(value)


def _is_equal(one: Any, other: Any) -> bool:
    return one is other or bool(one == other)


def _only_grows(before: Any, after: Any) -> bool:
    """Return whether ``after`` still has every key or item in ``before``, possibly with a modified value."""
    if isinstance(before, list) and isinstance(after, list):
        rest = iter(after)
        return len(before) == len(after) or all(any(_is_same(one, other) for other in rest) for one in before)
    return isinstance(before, dict) and isinstance(after, dict) and before.keys() <= after.keys()


def _is_same(one: Any, other: Any) -> bool:
    """Return whether two list items represent the same entry. Mappings with a ``name`` key are matched by name."""
    if isinstance(one, dict) and isinstance(other, dict) and "name" in one:
        return _is_equal(one["name"], other.get("name"))
    return _is_equal(one, other)
