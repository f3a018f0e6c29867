"""Locates the code that a mutant replaces, by looking up the function by name and then matching tokens.

A mutant therefore still applies after its function is moved to another file or reformatted.
"""

import ast
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import NamedTuple

TOKEN = re.compile(
    r"""(?P<comment>\#[^\n]*)
    | [rbfuRBFU]{0,2}(?:\"{3}[\s\S]*?\"{3}|"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*')
    | \w+ | \*\* | // | -> | := | [<>=!+\-*/%&|^]= | [^\w\s]""",
    re.VERBOSE,
)
Definition = ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef


class Token(NamedTuple):
    """A token of the code, with its offsets in the text."""

    text: str
    start: int
    end: int


class Place(NamedTuple):
    """A range of characters in a source file.

    Attributes:
        path: The source file.
        start: The offset of the first character in the range.
        end: The offset just past the last character in the range.
    """

    path: Path
    start: int
    end: int


def tokens(text: str) -> list[Token]:
    """Return the tokens of the code, without comments and trailing commas."""
    found = [Token(one[0], *one.span()) for one in TOKEN.finditer(text) if not one["comment"]]
    after = [*(one.text for one in found[1:]), ""]
    return [one for one, then in zip(found, after, strict=False) if one.text != "," or then not in (")", "]", "}")]


def _definitions(node: ast.AST, prefix: str) -> Iterator[tuple[str, int, int]]:
    for child in getattr(node, "body", ()):
        names = []
        if isinstance(child, Definition):
            names = [child.name]
            yield from _definitions(child, f"{prefix}{child.name}.")
        elif isinstance(child, ast.Assign | ast.AnnAssign):
            targets = child.targets if isinstance(child, ast.Assign) else [child.target]
            names = [target.id for target in targets if isinstance(target, ast.Name)]
        for name in names:
            yield f"{prefix}{name}", child.lineno, child.end_lineno or child.lineno


@cache
def defined(source: Path) -> dict[str, list[Place]]:
    """Return the locations of all functions, classes and constants in a package, keyed by qualified name."""
    found: dict[str, list[Place]] = {}
    for path in sorted(source.rglob("*.py")):
        text = path.read_text()
        starts = [0]
        for line in text.splitlines(keepends=True):
            starts.append(starts[-1] + len(line))
        for name, first, last in _definitions(ast.parse(text), ""):
            found.setdefault(name, []).append(Place(path, starts[first - 1], starts[last]))
    return found


@cache
def _tokens_at(place: Place) -> list[Token]:
    return tokens(place.path.read_text()[place.start : place.end])


def occurrences(source: Path, name: str, quoted: str) -> list[Place]:
    """Return every location of the snippet ``quoted`` within the functions, classes or constants called ``name``."""
    wanted = [token.text for token in tokens(quoted)]
    found = []
    for place in defined(source).get(name, ()):
        there = _tokens_at(place)
        texts = [token.text for token in there]
        found += [
            Place(place.path, place.start + there[at].start, place.start + there[at + len(wanted) - 1].end)
            for at in range(len(texts) - len(wanted) + 1)
            if texts[at] == wanted[0] and texts[at : at + len(wanted)] == wanted
        ]
    return found


def replaced(place: Place, quoted: str, new: str) -> str:
    """Return the file's text with the code at ``place`` replaced by ``new``, reindented to match."""
    text = place.path.read_text()
    deeper = _indentation(text[text.rfind("\n", 0, place.start) + 1 :]) - _indentation(quoted)
    first, *others = new.strip().split("\n")
    lines = [first, *(" " * (deeper + _indentation(one)) + one.lstrip() for one in others)]
    return text[: place.start] + "\n".join(lines) + text[place.end :]


def _indentation(text: str) -> int:
    return len(text) - len(text.lstrip(" "))
