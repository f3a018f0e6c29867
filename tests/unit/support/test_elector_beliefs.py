"""The check of the electors' logs refuses the histories that it must refuse."""

import pytest

from electors.beliefs import Entry, check_no_overlap, read_entries
from support.checkers.history import Violation


def log(*times: float) -> list[Entry]:
    """Return a log in which the elector starts and stops in turn."""
    return [Entry("stopped" if index % 2 else "started", at_s) for index, at_s in enumerate(times)]


@pytest.mark.parametrize(
    ("first", "second"),
    [
        pytest.param(log(1, 3), log(2.999, 4), id="the successor is early"),
        pytest.param(log(1, 4), log(2, 3), id="within the other's belief"),
        pytest.param(log(1), log(900, 901), id="the first never stops"),
        pytest.param(log(1, 2, 4, 5), log(3, 6), id="the first starts again"),
        pytest.param([Entry("stopped", 0), *log(1)], log(2), id="a stop before the start"),
    ],
)
def test_overlapping_beliefs_are_refused(first: list[Entry], second: list[Entry]) -> None:
    for logs in ({"a": first, "b": second}, {"a": second, "b": first}):
        with pytest.raises(Violation, match=r"a#.*b#|b#.*a#"):
            check_no_overlap(logs)


def test_belief_ends_at_the_first_of_several_stops() -> None:
    check_no_overlap({"a": [*log(1, 2), Entry("stopped", 9)], "b": log(3, 4, 5), "never led": [Entry("stopped", 6)]})


def test_entries_are_found_among_other_output_and_sorted() -> None:
    output = (
        'E1229 error: {"kind":"Status","code":409}\n'
        'half a line{"detail":"","event":"stopped","identity":"a","ns":2500000000}\n'
        '{"event": "started", "identity": "a", "ns": 1000000000, "detail": ""}\n{"event": "sto'
    )
    assert read_entries(output) == log(1, 2.5)
