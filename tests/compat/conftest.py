"""Fixtures for a shared quorum of the current version, and a shell configured to use it."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from compat.shell import Shell
from support.cli_fixtures import no_settings
from support.processes import Quorum

__all__ = ["no_settings"]


@pytest.fixture(scope="session")
def quorum(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Quorum]:
    """Three nodes that admit undeclared leases. Each test uses its own lease names."""
    with Quorum(tmp_path_factory.mktemp("quorum"), 3) as started:
        yield started


@pytest.fixture(scope="session")
def endpoints(quorum: Quorum) -> str:
    """The client endpoints of the shared quorum."""
    return ",".join(quorum.endpoints)


@pytest.fixture
def shell(quorum: Quorum, tmp_path: Path) -> Iterator[Shell]:
    """A shell that runs commands against the shared quorum."""
    with Shell(tmp_path, quorum.endpoints) as made:
        yield made
