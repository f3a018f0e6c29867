"""Fixtures for the tests that kill, pause and restore real nodes."""

from support.quorum_fixtures import own_quorum, pytest_runtest_makereport, quorum

__all__ = ["own_quorum", "pytest_runtest_makereport", "quorum"]
