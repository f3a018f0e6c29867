"""A slow or hung disk, in real time (R9)."""

import contextlib
from pathlib import Path

import pytest

from leaderlease.node.storage import writer
from support.disks import Owner
from support.waiting import until
from unit.node.storage.test_timeout import Volume, volume

__all__ = ["volume"]


def test_slow_heartbeat_write_counts_as_disk_stall(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(writer, "HEARTBEAT_S", 0.01)
    monkeypatch.setattr("leaderlease.node.storage.stalls.STALL_S", 0.05)
    with contextlib.closing(Owner().open(directory)) as storage, storage._writer.mutex:
        until("the stall is seen", storage.stalls.present_s, 5)
        assert storage.oldest_pending_ms() == 0


def test_closing_storage_does_not_block_indefinitely_on_a_hung_disk(
    volume: Volume, monkeypatch: pytest.MonkeyPatch
) -> None:
    storage = volume.open("a", 1)
    monkeypatch.setattr(writer, "HEARTBEAT_S", 0.01)
    with storage._writer.mutex:
        storage.close()
        volume.detach()
    assert volume.stored() == (3, 1)
    until("the directory is released", lambda: storage._lock._fd < 0)
