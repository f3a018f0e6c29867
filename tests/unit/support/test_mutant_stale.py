"""A mutant that crashes because it uses an identifier that no longer exists counts as broken, not as killed."""

from pathlib import Path

import pytest

from simulation.mutants.mutant import Mutant
from simulation.mutants.run import verdict_of
from simulation.mutants.stale import undefined_names


@pytest.mark.parametrize(
    "output",
    [
        "E   NameError: name 'lease' is not defined",
        "E   AttributeError: 'Queue' object has no attribute 'go_on'",
        "tests/a.py:3: in test_a\n    f()\nb.py:1: in f\n    q.x\nE   AttributeError: 'Q' object has no attribute 'x'",
        "E   TypeError: start() takes 2 positional arguments but 4 were given",
        "E   TypeError: start() got an unexpected keyword argument 'how'",
        "E   TypeError: Missing required argument 'nonce'",
        "E   assert 1 == 2\n--- Captured log call ---\nNameError: name 'lease' is not defined",
    ],
)
def test_mutant_is_marked_broken_on_undefined_name_or_signature_mismatch(output: str) -> None:
    assert verdict_of(1, output, is_overdue=False).startswith("BROKEN: ")


@pytest.mark.parametrize(
    "output",
    [
        "E   assert 1 == 2",
        "tests/a.py:3: in test_a\n    done.code\nE   AttributeError: 'Done' object has no attribute 'code'",
        "E   KeyError: 'shop/billing'",
        "E   AttributeError: 'NoneType' object has no attribute 'nonce'",
        "E   TypeError: '<' not supported between instances of 'NoneType' and 'int'",
    ],
)
def test_mutant_is_marked_killed_on_ordinary_test_failure(output: str) -> None:
    assert verdict_of(1, output, is_overdue=False) == "killed"


def test_imports_builtins_and_enclosing_variables_count_as_defined() -> None:
    text = "import os\nLIMIT = 1\ndef f(a):\n    return lambda: [os, LIMIT, f, a, len, __file__, renamed]"
    assert undefined_names(text) == {"renamed"}


@pytest.mark.parametrize(("new", "problem"), [("return renamed", "undefined names: renamed"), ("return (", "syntax")])
def test_mutant_with_undefined_name_or_syntax_error_is_rejected(tmp_path: Path, new: str, problem: str) -> None:
    (tmp_path / "one.py").write_text("def f(a):\n    return a\n")
    with pytest.raises(ValueError, match=problem):
        Mutant("stale", "R1", "f", "return a", new, ()).applied(tmp_path)
