"""The tables of ``README.md`` are complete and name tests that exist; each clause of a rule is left out by a mutant."""

import ast
import re
from functools import cache
from pathlib import Path

from mutants.around import BESIDES
from mutants.clauses import rendered
from mutants.patches import MUTANTS

TESTS = Path(__file__).parent.parent
README = (Path(__file__).parent / "README.md").read_text()
ROWS = dict(re.findall(r"^\| ([RH]\d+) \| (.*)$", README, re.MULTILINE))
CLAUSES = re.findall(r"^\| (R\d[a-z]|S\d+|K\d) \|", README, re.MULTILINE)
LATER = "later ("
WITHOUT_A_LINE = {
    "H7": "a budget for disruptions, which is the chart's",
    "H14": "a design that was not chosen",
}
"""Holes whose rule is no line of the code."""


@cache
def _tests_of(path: str) -> set[str]:
    tree = ast.parse((TESTS / path).read_text())
    functions = ast.FunctionDef | ast.AsyncFunctionDef
    return {node.name for node in tree.body if isinstance(node, functions) and node.name.startswith("test_")}


def _missing(names: list[str]) -> list[str]:
    missing = []
    for name in names:
        path, _, test = name.partition("[")[0].partition("::")
        if not (TESTS / path).is_file() or (test and test not in _tests_of(path)):
            missing.append(name)
    return missing


def test_every_rule_and_every_hole_has_a_row() -> None:
    """R1 to R9 and H1 to H37; a hole without a test says what it waits for."""
    assert list(ROWS) == [f"R{n}" for n in range(1, 10)] + [f"H{n}" for n in range(1, 38)]
    for name, row in ROWS.items():
        assert "`" in row or LATER in row, f"{name} names no test and no reason"


def test_every_rule_and_every_hole_has_a_sentence_in_the_manual() -> None:
    """Code and tests name rules; ``docs/protocol.md`` says what each of them holds."""
    page = (TESTS.parent / "docs" / "protocol.md").read_text()
    named = re.findall(r"^\| \**([RSH]\d+)\** \| \S", page, re.MULTILINE)
    assert named == [f"{letter}{n}" for letter, last in (("R", 9), ("S", 14), ("H", 37)) for n in range(1, last + 1)]


def test_the_tests_of_the_table_exist() -> None:
    """A renamed test must not leave a hole behind that looks covered."""
    names = [name for row in ROWS.values() for name in re.findall(r"`([a-z]+/test_\w+\.py(?:::\w+)?)`", row)]
    assert len(names) > 60
    assert _missing(names) == []


def test_the_tests_of_the_mutants_exist_and_their_texts_are_in_the_code() -> None:
    """Only the run of them tells whether they are killed; this keeps them from rotting in between."""
    assert _missing([test for mutant in MUTANTS for test in mutant.tests]) == []
    source = TESTS.parent / "operator" / "leaderlease"
    stale = {}
    for mutant in MUTANTS:
        try:
            mutant.applied(source)
        except ValueError as error:
            stale[mutant.name] = str(error)
    assert stale == {}
    assert len({mutant.name for mutant in MUTANTS}) == len(MUTANTS) >= 100


def test_every_clause_and_every_hole_is_left_out_by_a_mutant() -> None:
    """R1a to R9d, F1 to F9, and each hole whose rule is a line of the code; a mutant names nothing else."""
    left_out = {word for mutant in MUTANTS for word in mutant.rule.split()} - {BESIDES}
    holes = {name for name in ROWS if name.startswith("H")} - set(WITHOUT_A_LINE)
    rules = {f"{letter}{n}" for letter in "RSK" for n in range(1, 10)}
    assert {clause.rstrip("abcdefgh") for clause in CLAUSES} == rules | {"S11", "S12", "S14"}
    assert left_out == set(CLAUSES) | holes | {f"F{n}" for n in range(1, 10)}


def test_the_table_of_clauses_has_the_mutants_of_now() -> None:
    """`python tests/mutants/clauses.py` writes them."""
    assert rendered(README) == README
