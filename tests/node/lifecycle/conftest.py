"""Fixtures of the tests of first start and recovery."""

from pathlib import Path

import pytest

from support.three import Three


@pytest.fixture
def three(tmp_path: Path) -> Three:
    """The nodes, before their first start."""
    return Three(tmp_path)
