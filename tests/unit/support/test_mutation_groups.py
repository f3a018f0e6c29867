"""``make mutation`` refers only to existing code and tests, and does not mutate code that sends signals."""

import ast
from itertools import chain
from pathlib import Path

import pytest

from simulation.mutants.changes import functions_of
from simulation.mutants.groups import GROUPS, LEFT_OUT, TESTS_OF, selected

TESTS = Path(__file__).parents[2]
SIGNAL_CALLS = ("os.kill", "raise_signal", "pthread_kill", "send_signal", "subprocess")


@pytest.mark.parametrize("group", GROUPS)
def test_functions_selected_for_mutation_do_not_send_signals(group: str) -> None:
    for module, places in selected([group]).items():
        for place in places:
            code = ast.unparse(functions_of(module)[place])
            assert not any(call in code for call in SIGNAL_CALLS), place


def test_all_included_and_excluded_test_paths_exist() -> None:
    assert [path for path in chain(LEFT_OUT, *TESTS_OF.values()) if not (TESTS / path).exists()] == []


@pytest.mark.parametrize("name", ["unknown", "node/unknown/", "quorum.unknown", "storage/sqlite"])
def test_mutation_target_without_code_or_tests_is_rejected(name: str) -> None:
    with pytest.raises(LookupError, match=r"unknown|storage"):
        selected([name])
