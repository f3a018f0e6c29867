"""Generates mutants of a module's functions with mutmut, and applies them in the running process."""

import __future__

import ast
import importlib
import inspect
import os
import re
from collections.abc import Callable, Iterator
from functools import cache, partial
from operator import attrgetter
from pathlib import Path
from types import ModuleType
from typing import Any, NamedTuple

SOURCE = Path(__file__).resolve().parents[4] / "operator" / "leaderlease"
DECORATORS = re.compile(r"^ *@(property|cached_property|cache|lru_cache)\b.*$", re.MULTILINE)
"""mutmut skips decorated functions, so it gets the source without these lines."""


class Variant(NamedTuple):
    """A function with a single mutation.

    Attributes:
        module: The module's path relative to ``leaderlease``, without ``.py``.
        lines: The line numbers of the mutated statement. Only tests that execute it can detect the mutation.
        changed: Returns the source code of the mutated function.
    """

    module: str
    place: str
    lines: range
    original: str
    changed: Callable[[], str]

    @property
    def _module(self) -> ModuleType:
        return importlib.import_module(f"leaderlease.{self.module.replace('/', '.')}")

    def target(self) -> Any:
        """Look up the function in its module and return it with its decorators applied."""
        return attrgetter(self.place)(self._module)

    def change(self) -> tuple[str, str]:
        """Return the source lines that differ, from the original and from the mutated function."""
        old, new = ([line.strip() for line in text.splitlines()] for text in (self.original, self.changed()))
        start = len(os.path.commonprefix([old, new]))  # noqa: RUF071  (lists of lines)
        end = len(os.path.commonprefix([old[start:][::-1], new[start:][::-1]]))  # noqa: RUF071
        return " ".join(old[start : len(old) - end]), " ".join(new[start : len(new) - end])

    def apply(self) -> None:
        """Patch the function in place, so that all callers in this process run the mutated code."""
        defined: dict[str, Any] = {}
        # Inside a class, so that a method can call super().
        tree: Any = ast.parse("class Scope: pass")
        tree.body[0].body = ast.parse(self.changed()).body
        exec(compile(tree, self.place, "exec", __future__.annotations.compiler_flag), vars(self._module), defined)
        new = inspect.unwrap(vars(defined["Scope"])[self.place.rpartition(".")[2]])
        old = self.target()
        for inner in ("__func__", "fget", "func", "__wrapped__"):
            old = getattr(old, inner, old)
        old.__code__, old.__defaults__, old.__kwdefaults__ = new.__code__, new.__defaults__, new.__kwdefaults__


def variants(module: str) -> Iterator[Variant]:
    """Yield every mutant of the functions in ``module``. Module-level constants are not mutated."""
    # Only the survey needs mutmut.
    from mutmut.mutation.file_mutation import create_mutations

    path = SOURCE / f"{module}.py"
    text = DECORATORS.sub("", path.read_text())
    tree, mutations, _, _ = create_mutations(str(path), text)
    source_of = cache(tree.code_for_node)

    def changed(mutation: Any) -> str:
        function = mutation.contained_by_top_level_function
        return tree.code_for_node(function.deep_replace(mutation.original_node, mutation.mutated_node))

    for place, function in _functions(ast.parse(text)):
        statements = [_lines(node) for node in ast.walk(function) if isinstance(node, ast.stmt)]
        for mutation in mutations:
            if (line := mutation.source_span.start_line) in _lines(function):
                lines = min((lines for lines in statements if line in lines), key=len)
                original = source_of(mutation.contained_by_top_level_function)
                yield Variant(module, place, lines, original, cache(partial(changed, mutation)))


@cache
def functions_of(module: str) -> dict[str, Any]:
    """Return the AST nodes of a module's functions and methods, keyed by qualified name."""
    return dict(_functions(ast.parse((SOURCE / f"{module}.py").read_text())))


def _functions(node: ast.Module | ast.ClassDef, prefix: str = "") -> Iterator[tuple[str, Any]]:
    for child in node.body:
        if isinstance(child, ast.ClassDef):
            yield from _functions(child, f"{prefix}{child.name}.")
        elif isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef):
            yield prefix + child.name, child


def _lines(node: ast.stmt) -> range:
    return range(node.lineno, (node.end_lineno or node.lineno) + 1)
