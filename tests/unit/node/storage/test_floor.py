"""Tests for the format version of a database that stores a minimum term."""

import contextlib
import sqlite3
from pathlib import Path

import pytest

from leaderlease.node.storage.directory import DATABASE
from support.disks import Owner, configuration


@pytest.mark.parametrize(("floor", "version"), [(0, 1), (7, 2)])
def test_format_version_increases_only_if_minimum_term_is_stored(tmp_path: Path, floor: int, version: int) -> None:
    """An older version would ignore the minimum term and reuse terms, so it must reject such a database (K9)."""
    following = configuration().next(configuration().members, floor)
    with contextlib.closing(Owner().open(tmp_path)) as storage:
        storage.configure(following, lambda: None)
    with contextlib.closing(sqlite3.connect(tmp_path / DATABASE)) as connection:
        assert connection.execute("PRAGMA user_version").fetchone() == (version,)
    with contextlib.closing(Owner().open(tmp_path)) as storage:
        assert storage.load().configuration == following
