"""Fixtures that prepare data directories for the storage tests."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from leaderlease.node.storage.base import Boot
from leaderlease.node.storage.sqlite import SqliteStorage
from leaderlease.paxos.acceptor import Ceiling
from support.disks import MEMBERS, Owner, configuration, record


@pytest.fixture
def owner() -> Owner:
    return Owner()


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    return tmp_path / "data"


@pytest.fixture
def storage(owner: Owner, directory: Path) -> Iterator[SqliteStorage]:
    opened = owner.open(directory)
    yield opened
    opened.close()


@pytest.fixture
def filled(owner: Owner, directory: Path) -> Path:
    """A closed data directory with a configuration, 40 registers, a reserved ballot range and one known peer."""
    storage = owner.open(directory)
    done: list[int] = []
    storage.configure(configuration(), lambda: done.append(1))
    storage.append(Ceiling(65_536), lambda: done.append(2))
    storage.remember_peer(MEMBERS[1], Boot(3, "nonce"), lambda: done.append(3))
    owner.until(lambda: len(done) == 3)
    owner.store(storage, *(record(f"l/{number}", number + 1) for number in range(40)))
    storage.close()
    return directory
