"""The manual explains every condition, reason and Event that the operator can write, and every cause of a node."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

from leaderlease import controller
from leaderlease.controller.kube.conditions import ConditionType, Reason
from leaderlease.controller.kube.endpoint_names import SealReason
from leaderlease.controller.leases.transfer import Outcome
from leaderlease.errors import CauseCode
from support.manual import DOCS

CODE = re.compile(r"(?:[A-Z]+[a-z]+)+[A-Z]*")
PAGES = ("conditions.md", "sidecar-reference.md", "lease-endpoint.md", "security.md")
"""The reference, and the pages to which it leaves the Events of pods and the reasons of Sealed and WriteFailed."""
OTHER_REASONS = {"Invalid", "Unknown"}
"""These belong to a refusal of the webhook, and to ``status.history``."""


def event_reasons(tree: ast.AST) -> Iterator[object]:
    """Yield the constants that the code names ``reason``. The reasons of Events have no enum."""
    for node in ast.walk(tree):
        match node:
            case ast.keyword(arg="reason", value=ast.Constant(value)):
                yield value
            case ast.Assign(targets=[ast.Tuple([ast.Name("reason"), *_])], value=ast.Tuple([ast.Constant(value), *_])):
                yield value


def quoted(*pages: str) -> set[str]:
    return {word for page in pages for word in re.findall(r"`(\w+)`", (DOCS / page).read_text())}


def test_manual_explains_every_condition_and_reason_of_the_operator() -> None:
    assert {*ConditionType, *Reason, *SealReason, *Outcome} - quoted(*PAGES) == set()


def test_manual_explains_every_event_of_the_operator() -> None:
    trees = (ast.parse(file.read_text()) for file in Path(controller.__file__).parent.rglob("*.py"))
    written = {code for tree in trees for code in event_reasons(tree) if CODE.fullmatch(str(code))}
    assert {"LeaderStepDown", "QuorumGivenUp", "SealRestored"} <= written
    assert written - OTHER_REASONS - quoted(*PAGES) == set()


def test_manual_explains_every_cause_that_a_node_or_client_reports() -> None:
    assert {cause.value for cause in CauseCode} - quoted("why.md") == set()
