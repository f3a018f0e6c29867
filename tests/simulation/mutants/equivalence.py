"""Rules that identify harmless mutations, which need no test. Each rule's docstring explains why they are harmless.

A rule that also matched harmful mutations could hide a missing test. To reveal such rules, ``general.py --rules``
counts the killed mutants that each rule matches.
"""

import ast
import inspect
from contextlib import suppress
from fnmatch import fnmatchcase
from itertools import pairwise
from operator import attrgetter

from simulation.mutants.edits import Edit, Kind

LOG_CALLS = ("log.debug", "log.info", "log.warning", "log.error", "self._print_status", "about", "_about")


def wording(edit: Edit) -> bool:
    """Match mutations of log calls and of strings that contain a space, because tests do not check message wording."""
    for node in (edit.old, *edit.parents):
        match node:
            case ast.Constant(str() | bytes()) | ast.JoinedStr() if " " in ast.unparse(node):
                return True
            case ast.Call(function) if ast.unparse(function) in LOG_CALLS:
                return True
            case ast.Call(keywords=[*_, ast.keyword("extra")]):
                return True
    return False


def stays_false(edit: Edit) -> bool:
    """Match mutations that replace False or an empty string with None, which is also falsy."""
    match edit:
        case Edit(ast.Constant(False | ""), ast.Constant(None)):
            return True
    return False


def infinity(edit: Edit) -> bool:
    """Match the mutation of ``float("inf")`` to ``float("INF")``, which has the same value."""
    match edit:
        case Edit(ast.Constant("inf"), ast.Constant("INF"), [ast.Call(ast.Name("float")), *_]):
            return True
    return False


def empty_callback(edit: Edit) -> bool:
    """Match the mutation of ``lambda: None`` to ``lambda: 0``, because the result of a no-op callback is ignored."""
    match edit:
        case Edit(ast.Constant(None), ast.Constant(0), [ast.Lambda(body=body), *_]):
            return body is edit.old
    return False


def placeholder(edit: Edit) -> bool:
    """Match mutations of a placeholder lambda that is assigned in ``__init__`` and later replaced by the real callback.

    A lambda counts as a placeholder if it only returns a constant or calls one of its arguments.
    """
    for statement, function in pairwise(edit.parents):
        match statement, function:
            case ast.AnnAssign(ast.Attribute(), value=ast.Lambda() as stub), ast.FunctionDef("__init__"):
                return _is_stub(stub)
    return False


def _is_stub(function: ast.Lambda) -> bool:
    match function.body:
        case ast.Call(ast.Name(called)):
            return called in {parameter.arg for parameter in function.args.args}
    return isinstance(function.body, ast.Constant)


def request_number(edit: Edit) -> bool:
    """Match mutations of the placeholder request ID 0, which the client session overwrites before sending."""
    match edit:
        case Edit(ast.Constant(0), _, [ast.keyword("request"), ast.Call(message), *_]):
            return _is_request(message)
        case Edit(ast.Constant(0), _, [ast.Call(message, [first, *_]), *_]):
            return first is edit.old and _is_request(message)
    return False


def _is_request(message: ast.expr) -> bool:
    return fnmatchcase(ast.unparse(message), "wire.*Request")


def ordered_set(edit: Edit) -> bool:
    """Match mutations of the value in ``keys[key] = None``. The dict serves as a set, so its values are unused."""
    match edit:
        case Edit(ast.Constant(None), ast.Constant(""), [ast.Assign([ast.Subscript(ast.Attribute())]), *_]):
            return True
    return False


def strict_zip(edit: Edit) -> bool:
    """Match mutations that disable ``strict=True`` in ``zip``, which matters only if there is another bug."""
    match edit:
        case Edit(ast.Constant(True), _, [ast.keyword("strict"), ast.Call(ast.Name("zip")), *_]):
            return True
        case Edit(ast.Call(ast.Name("zip"), keywords=[ast.keyword("strict")]), ast.Call(keywords=[])):
            return True
    return False


def tie(edit: Edit) -> bool:
    """Match mutations such as ``<`` to ``<=`` in code that selects a minimum or maximum, where ties do not matter."""
    if edit.kind is not Kind.BOUNDARY:
        return False
    comparison, user = edit.parents[:2]
    match user:
        case ast.IfExp(test, one, other) | ast.If(test, [ast.Assign([one], other)], []) if test is comparison:
            operands = [test.left, *test.comparators]
            return len(operands) == 2 and {_value(one), _value(other)} == set(map(_value, operands))
    return False


def _value(node: ast.expr) -> str:
    return ast.unparse(node.target if isinstance(node, ast.NamedExpr) else node)


def time_is_set(edit: Edit) -> bool:
    """Match the mutation of 0 to 1 in ``0 < due_ms <= now_ms``.

    Zero means "not set", and no real timestamp is 1 ms, so the result is the same.
    """
    match edit:
        case Edit(ast.Constant(0), ast.Constant(1), [ast.Compare(left, [ast.Lt(), ast.LtE()], [_, now]), *_]):
            return left is edit.old and ast.unparse(now).endswith("now_ms")
    return False


def default_argument(edit: Edit) -> bool:
    """Match mutations that remove an argument whose value equals the parameter's default."""
    match edit:
        case Edit(ast.Call(function) as old, ast.Call() as new) if edit.kind is Kind.ARGUMENT:
            # The signature is unknown for methods, local functions and most built-in functions.
            with suppress(AttributeError, TypeError, ValueError):
                signature = inspect.signature(attrgetter(ast.unparse(function))(edit.module))
                return _arguments(signature, old) == _arguments(signature, new)
    return False


def _arguments(signature: inspect.Signature, call: ast.Call) -> dict[str, object]:
    """Map each parameter name to the source text of its argument in ``call``, or of its default value."""
    keywords = {keyword.arg: ast.unparse(keyword.value) for keyword in call.keywords}
    defaults = {name: repr(parameter.default) for name, parameter in signature.parameters.items()}
    return defaults | signature.bind(*map(ast.unparse, call.args), **keywords).arguments


RULES = (
    wording,
    stays_false,
    infinity,
    empty_callback,
    placeholder,
    request_number,
    ordered_set,
    strict_zip,
    tie,
    time_is_set,
    default_argument,
)


def rule_for(edit: Edit) -> str | None:
    """Return the name of the first rule that classifies the mutation as harmless, or None."""
    return next((rule.__name__ for rule in RULES if rule(edit)), None)
