"""Fixtures for programs that know nothing of elections, and run as singletons."""

from collections.abc import Iterator

import pytest

from e2e.harness import kube
from e2e.harness.singletons import Singletons, watched
from e2e.harness.turns import once


@pytest.fixture(scope="session")
def samples(cluster: None) -> None:
    """Load the images of the sample programs."""
    with once("samples") as is_first:
        if is_first:
            kube.fault("samples")


@pytest.fixture
def singletons(samples: None, space: str) -> Iterator[Singletons]:
    """Yield a restricted namespace, and check at teardown that no program ran twice at once."""
    with watched(space) as made:
        yield made
        print(made.runs.summary())
