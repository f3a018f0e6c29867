"""Checks that the tables of protocol rules in ``README.md`` are complete and refer to existing tests.

Each clause of a rule must also have a mutant.
"""

import ast
import re
from functools import cache
from pathlib import Path

from simulation.mutants.around import NO_RULE
from simulation.mutants.clauses import rendered
from simulation.mutants.patches import MUTANTS
from simulation.sim.mutation import NOT_REACHED

TESTS = Path(__file__).parents[2]
README = (Path(__file__).parent / "README.md").read_text()
ROWS = dict(re.findall(r"^\| ([RH]\d+) \| (.*)$", README, re.MULTILINE))
CLAUSES = re.findall(r"^\| (R\d[a-z]|S\d+|[KV]\d|L\d+) \|", README, re.MULTILINE)
LATER = "later ("
WITHOUT_A_LINE = {
    "H7": "a budget for disruptions, which is the chart's",
    "H14": "a design that was not chosen",
}
"""Protocol holes ("holes" in docs/protocol.md) that are not addressed in code and therefore have no mutant."""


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


def test_readme_table_lists_every_rule_and_pitfall_of_the_protocol() -> None:
    """Each of R1 to R9 and H1 to H37 must list a test or explain why it has none yet."""
    assert list(ROWS) == [f"R{n}" for n in range(1, 10)] + [f"H{n}" for n in range(1, 38)]
    for name, row in ROWS.items():
        assert "`" in row or LATER in row, f"{name} names no test and no reason"


def test_protocol_documentation_describes_every_rule_and_pitfall() -> None:
    """Code and tests cite rules by number, so ``docs/protocol.md`` must define each one."""
    page = (TESTS.parent / "docs" / "protocol.md").read_text()
    named = re.findall(r"^\| \**([RSH]\d+)\** \| \S", page, re.MULTILINE)
    assert named == [f"{letter}{n}" for letter, last in (("R", 9), ("S", 16), ("H", 37)) for n in range(1, last + 1)]


def test_tests_listed_in_readme_table_exist() -> None:
    """Without this check, a rule could appear to be covered by a test that has been renamed."""
    names = [name for row in ROWS.values() for name in re.findall(r"`([a-z]+/test_\w+\.py(?:::\w+)?)`", row)]
    assert len(names) > 60
    assert _missing(names) == []


def test_mutants_refer_to_existing_tests_and_source_text() -> None:
    """Outdated mutants are detected without a full mutation run. This test does not check that mutants are killed."""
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


def test_mutation_tests_cover_the_rules_and_pitfalls_of_the_protocol() -> None:
    """Each clause of a rule needs a mutant, and mutants may cite only known clauses, rules and pitfalls."""
    left_out = {word for mutant in MUTANTS for word in mutant.rule.split()} - {NO_RULE}
    holes = {name for name in ROWS if name.startswith("H")} - set(WITHOUT_A_LINE)
    rules = {f"{letter}{n}" for letter in "RSK" for n in range(1, 10)}
    rules |= {"S11", "S12", "S14", "S15", "S16"} | {f"L{n}" for n in range(1, 25)}
    rules |= {f"V{n}" for n in range(1, 6)}
    assert {clause.rstrip("abcdefgh") for clause in CLAUSES} == rules
    assert left_out == set(CLAUSES) | holes | {f"F{n}" for n in range(1, 10)}


def test_table_of_mutation_tests_in_the_readme_is_up_to_date() -> None:
    """Run `python tests/simulation/mutants/clauses.py` to regenerate the table."""
    assert rendered(README) == README


def test_simulator_skip_list_contains_only_existing_mutants() -> None:
    assert NOT_REACHED.keys() - {mutant.name for mutant in MUTANTS} == set()
