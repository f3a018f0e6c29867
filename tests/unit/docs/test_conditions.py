"""The manual explains every condition, reason and Event that the operator can write, and every cause of a node."""

import ast
import importlib
import re
from collections.abc import Iterator
from pathlib import Path

from leaderlease import controller
from leaderlease.controller import attempts
from leaderlease.controller.kube.conditions import OWN_TYPES
from leaderlease.controller.kube.endpoint_names import SealReason
from leaderlease.errors import CauseCode
from support.manual import DOCS

CODE = re.compile(r"(?:[A-Z]+[a-z]+)+[A-Z]*")
PAGES = ("conditions.md", "inject.md", "lease-endpoint.md", "shared-clusters.md")
"""The reference, and the pages to which it leaves the Events of pods and the reasons of Sealed and WriteFailed."""
OTHER_REASONS = {"Invalid", "Unknown"}
"""These belong to a refusal of the webhook, and to ``status.history``."""


def reason_expressions(tree: ast.AST) -> Iterator[ast.expr]:
    """Yield what the code uses as the type of a condition, or as a reason."""
    for node in ast.walk(tree):
        match node:
            case ast.Call(func=ast.Name("Condition"), args=[kind, _, reason, *_]):
                yield from (kind, reason)
            case ast.keyword(arg="reason", value=value) | ast.Assign(targets=[ast.Name("reason")], value=value):
                yield value
            case ast.Assign(targets=[ast.Tuple([ast.Name("reason"), *_])], value=ast.Tuple([value, *_])):
                yield value
            case ast.FunctionDef(name="_reason"):
                yield from (one.value for one in ast.walk(node) if isinstance(one, ast.Return) and one.value)


def codes_in(expression: ast.expr, constants: dict[str, object]) -> Iterator[object]:
    match expression:
        case ast.Constant(value):
            yield value
        case ast.Name(name):
            yield constants.get(name)
        case ast.IfExp(body=first, orelse=second):
            yield from (*codes_in(first, constants), *codes_in(second, constants))


def written_by_the_operator() -> set[str]:
    found: list[object] = [*OWN_TYPES, *(reason.value for reason in SealReason)]
    found += [attempts.REFUSED, attempts.CHANGED, attempts.UNDONE, attempts.NO_ANSWER]
    package = Path(controller.__file__).parent
    for file in package.rglob("*.py"):
        if expressions := list(reason_expressions(ast.parse(file.read_text()))):
            module = importlib.import_module(".".join(file.relative_to(package.parents[1]).with_suffix("").parts))
            found += (code for expression in expressions for code in codes_in(expression, vars(module)))
    return {code for code in found if isinstance(code, str) and CODE.fullmatch(code)} - OTHER_REASONS


def quoted(*pages: str) -> set[str]:
    return {word for page in pages for word in re.findall(r"`(\w+)`", (DOCS / page).read_text())}


def test_manual_explains_every_condition_reason_and_event_of_the_operator() -> None:
    written = written_by_the_operator()
    assert {"Impaired", "LinkBroken", "LeaderStepDown", "QuorumGivenUp", "NoLeader", "Starting"} <= written
    assert written - quoted(*PAGES) == set()


def test_manual_explains_every_cause_that_a_node_or_client_reports() -> None:
    assert {cause.value for cause in CauseCode} - quoted("why.md") == set()
