"""Fixtures for the bootstrap and recovery tests."""

from pathlib import Path

import pytest

from support.three import Three


@pytest.fixture
def three(tmp_path: Path) -> Three:
    """Return three nodes that have never been started."""
    return Three(tmp_path)
