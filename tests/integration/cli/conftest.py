"""Fixtures for the CLI tests: a shared quorum of real nodes, and an in-process command runner."""

from collections.abc import Iterator

import pytest

from support.cli_fixtures import cli, no_settings, run_inject
from support.commands import Cli
from support.processes import Quorum
from support.waiting import PATIENCE_S

__all__ = ["cli", "no_settings", "run_inject"]


@pytest.fixture(scope="session")
def quorum(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Quorum]:
    """Three nodes that admit undeclared leases."""
    with Quorum(tmp_path_factory.mktemp("quorum"), 3) as made:
        yield made


@pytest.fixture(scope="session")
def endpoints(quorum: Quorum) -> str:
    """The quorum's client endpoints, formatted for ``--endpoints``."""
    return ",".join(quorum.endpoints)


@pytest.fixture
def ask(cli: Cli, endpoints: str, monkeypatch: pytest.MonkeyPatch) -> Cli:
    """Run a command against the shared quorum."""
    monkeypatch.setenv("LEADERLEASE_ENDPOINTS", endpoints)
    monkeypatch.setenv("LEADERLEASE_TIMEOUT", str(PATIENCE_S))
    return cli
