"""Detects outdated mutants, which use identifiers or function signatures that no longer exist.

Such a mutant crashes, so its tests fail even if they do not check the rule that the mutant disables.
"""

import builtins
import re
import symtable
from collections.abc import Iterator

STALE_ERROR = re.compile(
    r"""\b(?:NameError|UnboundLocalError|ImportError|ModuleNotFoundError|SyntaxError|IndentationError)[:(].*
    # A missing attribute of None is the usual result of a removed check.
    | \bAttributeError[:(](?!.*'NoneType').*has\ no\ attribute.*
    | \bTypeError[:(].*(?:positional|keyword|keyword-only|required|values\ for)\ argument.*""",
    re.VERBOSE,
)
ATTRIBUTE_ERROR_IN_TEST = re.compile(r"^tests/\S+:\d+: in .*\n(?: .*\n)*E +AttributeError.*", re.MULTILINE)
"""A test that receives a result of the wrong type fails in this way, so it has detected the mutant."""


def stale_error(output: str) -> str:
    """Return the first error that indicates an outdated mutant, such as a NameError, or an empty string.

    ``output`` is pytest's output, including the captured logs.
    """
    found = STALE_ERROR.search(ATTRIBUTE_ERROR_IN_TEST.sub("", output))
    return found[0] if found else ""


def undefined_names(text: str) -> set[str]:
    """Return the names that a module uses but does not define.

    The check is static because an exception handler could swallow the NameError at run time.

    Raises:
        SyntaxError: The text is not valid Python.
    """
    module = symtable.symtable(text, "mutant", "exec")
    defined = {symbol.get_name() for symbol in module.get_symbols() if symbol.is_assigned() or symbol.is_imported()}
    return {name for name in _global_names(module) if not name.startswith("__")} - defined - vars(builtins).keys()


def _global_names(scope: symtable.SymbolTable) -> Iterator[str]:
    yield from (symbol.get_name() for symbol in scope.get_symbols() if symbol.is_global())
    for child in scope.get_children():
        yield from _global_names(child)
