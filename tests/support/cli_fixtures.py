"""Fixtures that run commands in the test's own process."""

import os
from pathlib import Path

import pytest

from leaderlease.cli import main
from support.commands import Cli, Ran


@pytest.fixture(autouse=True)
def no_settings(monkeypatch: pytest.MonkeyPatch) -> None:
    """Remove all inherited ``LEADERLEASE_`` environment variables, and the one that marks a pod."""
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    for variable in list(os.environ):
        if variable.startswith("LEADERLEASE_"):
            monkeypatch.delenv(variable)


@pytest.fixture
def cli(capsys: pytest.CaptureFixture[str]) -> Cli:
    """Run a command in this process, discarding any earlier output."""

    def run(*arguments: str | Path) -> Ran:
        capsys.readouterr()
        code = main([str(argument) for argument in arguments])
        return Ran(code, *capsys.readouterr())

    return run


@pytest.fixture
def run_inject(cli: Cli, tmp_path: Path) -> Cli:
    """A function that runs ``leaderlease inject`` on a manifest given as a string or as bytes."""

    def inject(text: str | bytes, *options: str) -> Ran:
        file = tmp_path / "in.yaml"
        file.write_bytes(text.encode() if isinstance(text, str) else text)
        return cli("inject", "-f", file, "--endpoints", "node:7400", *options)

    return inject
