"""A temporary folder in memory, like the volumes of an injected sidecar."""

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from leaderlease.base.background.in_memory import is_in_memory
from support.prerequisites import require

SHARED_MEMORY = Path("/dev/shm")


@pytest.fixture
def memory_folder() -> Iterator[Path]:
    """An empty folder on a tmpfs."""
    require(is_in_memory(SHARED_MEMORY), f"no tmpfs at {SHARED_MEMORY}")
    with tempfile.TemporaryDirectory(dir=SHARED_MEMORY) as name:
        yield Path(name)
