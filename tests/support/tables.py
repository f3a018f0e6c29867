"""Divides a table of test cases between CI and the nightly run."""

from collections.abc import Iterable

import pytest


def first_in_ci(cases: Iterable[object]) -> list[object]:
    """Mark every case but the first as slow. A tuple counts as the values of several parameters."""
    first, *others = cases
    rows = (case if isinstance(case, tuple) else (case,) for case in others)
    return [first, *(pytest.param(*row, marks=pytest.mark.slow) for row in rows)]
