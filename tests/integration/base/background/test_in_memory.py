"""A file in memory is written without a thread, unless the write could hang (``in_memory.py``)."""

import contextlib
import os
import threading
from functools import partial
from pathlib import Path

import pytest

from leaderlease.base.atomic_write import temporary_of, write_atomically
from leaderlease.base.background import in_memory
from leaderlease.base.background.in_memory import FileWriter, is_in_memory
from support.hanging import HangingFile
from support.memory_folder import memory_folder
from support.waiting import PATIENCE_S

__all__ = ["memory_folder"]


def _mount(monkeypatch: pytest.MonkeyPatch, folder: Path, kind: str) -> None:
    """List ``folder`` as a file system of this kind, beside a tmpfs on another device."""
    device = folder.stat().st_dev
    lines = (
        "30 1 0:999999 / /run rw - tmpfs tmpfs rw",
        f"31 1 {os.major(device)}:{os.minor(device)} / /tmpfs\\040-\\040tmpfs rw shared:5 - {kind} tmpfs rw",
    )
    (folder / "mounts").write_text("\n".join(lines))
    monkeypatch.setattr(in_memory, "MOUNTS", folder / "mounts")


def _needs_thread(writer: FileWriter, path: Path) -> bool:
    threads: list[threading.Thread] = []
    writer.submit(lambda: threads.append(threading.current_thread()), path)
    assert writer.join(PATIENCE_S)
    return threads != [threading.current_thread()]


@pytest.mark.parametrize("kind", ["tmpfs", "ext4", "nfs4", "fuse.tmpfs", "overlay"])
def test_only_a_tmpfs_is_written_without_a_thread(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str) -> None:
    _mount(monkeypatch, tmp_path, kind)
    assert _needs_thread(FileWriter("test", tmp_path), tmp_path / "file") == (kind != "tmpfs")


def test_missing_folder_or_list_of_mounts_counts_as_a_disk(
    memory_folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert not is_in_memory(memory_folder / "missing")
    monkeypatch.setattr(in_memory, "MOUNTS", memory_folder / "missing")
    assert not is_in_memory(memory_folder)


def test_write_that_hangs_in_memory_blocks_no_caller_and_is_not_overtaken(memory_folder: Path) -> None:
    writer, path, other = FileWriter("test", memory_folder), memory_folder / "file", memory_folder / "other"
    with contextlib.closing(HangingFile(temporary_of(path))) as file:
        writer.submit(partial(write_atomically, path, b"first", None), path)
        file.until_hanging()
        writer.submit(partial(write_atomically, other, b"second", None), other)
        assert (path.exists(), other.exists()) == (False, False)
    assert writer.join(PATIENCE_S)
    assert (path.read_bytes(), other.read_bytes()) == (b"first", b"second")
    assert not _needs_thread(writer, path)
