"""Fixtures of the conformance suite."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import cache

import pytest

from integration.clients.lab import Lab
from integration.clients.languages import LANGUAGES, build_driver
from support.holder_fixtures import nodes, sidecars
from support.sidecars import Sidecars

__all__ = ["nodes", "sidecars"]


@pytest.fixture(scope="session")
def drivers(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], list[str]]:
    """Return the command of a language's driver, which is built once."""
    return cache(lambda language: build_driver(language, tmp_path_factory.mktemp(language)))


@pytest.fixture(params=LANGUAGES)
def language(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture
def lab(language: str, drivers: Callable[[str], list[str]], sidecars: Sidecars) -> Iterator[Lab]:
    with ExitStack() as stack:
        yield Lab(drivers(language), sidecars, stack)
