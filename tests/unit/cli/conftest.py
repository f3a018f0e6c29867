"""Fixtures for the CLI tests."""

from support.cli_fixtures import cli, no_settings, run_inject

__all__ = ["cli", "no_settings", "run_inject"]
