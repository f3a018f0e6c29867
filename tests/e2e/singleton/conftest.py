"""Fixtures for programs that know nothing of elections, and run as singletons."""

from collections.abc import Iterator

import pytest

from e2e.harness.singletons import Singletons, watched


@pytest.fixture
def singletons(samples: None, space: str) -> Iterator[Singletons]:
    """Yield a restricted namespace, and check at teardown that no program ran twice at once."""
    with watched(space) as made:
        yield made
        print(made.runs.summary())
