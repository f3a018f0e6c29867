"""``make mutation`` names code and tests that exist, and leaves alone the code that sends signals."""

import ast
from itertools import chain
from pathlib import Path

import pytest

from mutants.changes import functions_of
from mutants.groups import GROUPS, LEFT_OUT, TESTS_OF, selected

TESTS = Path(__file__).parent.parent
SIGNAL_CALLS = ("os.kill", "raise_signal", "pthread_kill", "send_signal", "subprocess")


@pytest.mark.parametrize("group", GROUPS)
def test_a_group_names_existing_functions_that_send_no_signals(group: str) -> None:
    for module, places in selected([group]).items():
        for place in places:
            code = ast.unparse(functions_of(module)[place])
            assert not any(call in code for call in SIGNAL_CALLS), place


def test_the_selected_and_the_omitted_tests_exist() -> None:
    assert [path for path in chain(LEFT_OUT, *TESTS_OF.values()) if not (TESTS / path).exists()] == []


@pytest.mark.parametrize("name", ["unknown", "node/unknown/", "quorum.unknown", "storage/sqlite"])
def test_a_name_without_code_or_without_tests_is_rejected(name: str) -> None:
    with pytest.raises(LookupError, match=r"unknown|storage"):
        selected([name])
