"""A slow write of the heartbeat counts as a disk stall (R9)."""

import contextlib
from pathlib import Path

import pytest

from leaderlease.storage import writer
from support.disks import Owner
from support.waiting import until


def test_slow_heartbeat_write_counts_as_disk_stall(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(writer, "HEARTBEAT_S", 0.01)
    monkeypatch.setattr("leaderlease.storage.stalls.STALL_S", 0.05)
    with contextlib.closing(Owner().open(directory)) as storage, storage._writer.mutex:
        until("the stall is seen", storage.stalls.present_s, 5)
        assert storage.oldest_pending_ms() == 0
