"""Tests for the features of the in-memory storage that only the simulator uses."""

from collections.abc import Callable

import pytest

from support.disks import MEMBERS, record
from support.memory import BATCH_MAX, MemoryDisk, MemoryStorage


@pytest.fixture
def disk() -> MemoryDisk:
    return MemoryDisk(MEMBERS[0])


def test_crash_loses_unflushed_records(disk: MemoryDisk) -> None:
    """The callback is not called, and the disk can be reopened immediately."""
    storage = MemoryStorage(disk)
    storage.append(record("l/a", 1), lambda: pytest.fail("announced"))
    storage.crash()
    storage.flush()
    assert MemoryStorage(disk).load().records == ()


def test_committed_record_survives_a_crash_before_it_is_acknowledged(disk: MemoryDisk) -> None:
    """The record is committed either by calling ``commit()`` before the crash or by ``crash(batches=1)``."""
    first = MemoryStorage(disk)
    first.append(record("l/a", 1), lambda: pytest.fail("announced"))
    first.commit()
    first.crash()
    first.deliver()
    second = MemoryStorage(disk)
    second.append(record("l/b", 2), lambda: pytest.fail("announced"))
    second.crash(batches=1)
    assert MemoryStorage(disk).load().records == (record("l/a", 1), record("l/b", 2))


def test_crash_keeps_only_whole_batches(disk: MemoryDisk) -> None:
    """A batch is written atomically."""
    storage = MemoryStorage(disk)
    for number in range(2 * BATCH_MAX):
        storage.append(record(f"l/{number:05}", 1), lambda: None)
    storage.crash(batches=1)
    assert len(MemoryStorage(disk).load().records) == BATCH_MAX


def test_closing_a_crashed_instance_does_not_unlock_a_reopened_disk(disk: MemoryDisk) -> None:
    """If the lock were released, a third instance could open the disk while the second was using it."""
    first = MemoryStorage(disk)
    first.crash()
    MemoryStorage(disk)
    first.close()
    assert disk.is_locked


def test_committed_batch_is_acknowledged_even_if_next_batch_fails(disk: MemoryDisk) -> None:
    failures: list[Exception] = []
    done: list[str] = []
    storage = MemoryStorage(disk, None, failures.append)
    storage.append(record("l/a", 1), lambda: done.append("a"))
    storage.commit()
    storage.fail()
    storage.append(record("l/b", 1), lambda: done.append("b"))
    storage.commit()
    storage.deliver()
    assert (done, len(failures)) == (["a"], 1)


def test_flush_is_scheduled_once_per_batch(disk: MemoryDisk) -> None:
    """The simulator decides when a flush runs. A record that a callback appends gets its own flush."""
    planned: list[Callable[[], None]] = []
    done: list[str] = []
    storage = MemoryStorage(disk, planned.append)
    storage.append(record("l/a", 1), lambda: storage.append(record("l/c", 1), lambda: done.append("c")))
    storage.append(record("l/b", 1), lambda: done.append("b"))
    assert len(planned) == 1
    planned.pop()()
    assert (done, len(planned)) == (["b"], 1)
    planned.pop()()
    assert (done, len(planned)) == (["b", "c"], 0)


def test_stalled_disk_reports_age_of_oldest_pending_write() -> None:
    """H26: the age is measured with the injected clock, from the time the entry was queued."""
    now_ms = [100.0]
    storage = MemoryStorage(MemoryDisk(MEMBERS[0]), now_ms=lambda: now_ms[0])
    storage.append(record("l/a", 1), lambda: None)
    now_ms[0] = 350.0
    storage.append(record("l/b", 1), lambda: None)
    assert storage.oldest_pending_ms() == 250.0
    storage.flush()
    assert storage.oldest_pending_ms() == 0.0


def test_cloned_disk_is_independent_of_original(disk: MemoryDisk) -> None:
    """H24: the clone has the same member identity, but does not receive later writes."""
    clone = disk.copy()
    storage = MemoryStorage(disk)
    storage.append(record("l/a", 1), lambda: None)
    storage.flush()
    twin = MemoryStorage(clone)
    assert twin.load().records == ()
    assert (twin.identity.member, twin.identity.boot) == (disk.member, disk.boot)
