"""Tests for project conventions that the linters do not enforce."""

from support.manual import ROOT


def test_source_root_is_not_a_package() -> None:
    """operator/__init__.py would shadow the stdlib module `operator` and break Python itself."""
    assert not (ROOT / "operator" / "__init__.py").exists()
