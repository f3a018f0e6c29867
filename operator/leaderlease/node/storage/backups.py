"""Moves a node's data into a backup subdirectory, so that the node can start without any data.

A subdirectory is used because the data directory itself may be a mount point. Only the most recent backup is retained.
"""

import shutil
from pathlib import Path
from typing import Final

from leaderlease.node.storage.directory import LOCK, DirectoryLock, explain
from leaderlease.node.storage.in_use_marker import sync_directory

SET_ASIDE: Final = "set-aside"
"""Name of the backup subdirectory for data that was corrupted, rolled back or cloned."""
BEFORE_ERA: Final = "before-era-"
"""Name prefix for the backup subdirectory that holds data from before a cluster recovery."""
MOVING: Final = "moving-to-"
"""Temporary name prefix for a backup subdirectory while files are being moved into it."""
_FILES: Final = "leaderlease.*"


def data_files(data: Path) -> list[Path]:
    """Return the files of a node, including those that were set aside."""
    return [path for folder in (data, *_backups(data)) for path in folder.glob(_FILES)]


def _backups(data: Path) -> list[Path]:
    return [*data.glob(SET_ASIDE), *data.glob(f"{BEFORE_ERA}*")]


def set_aside(data: Path, name: str) -> None:
    """Move a node's data files into the subdirectory ``name``, and delete earlier backup subdirectories.

    Raises:
        StorageError: Another process uses the directory, or the disk fails.
    """
    lock = DirectoryLock(data)
    try:
        moving = data / f"{MOVING}{name}"
        moving.mkdir(mode=0o700, exist_ok=True)
        sync_directory(data)
        for path in sorted(data.glob(_FILES)):
            if path.name != LOCK:
                path.rename(moving / path.name)
        sync_directory(moving)
        for older in _backups(data):
            shutil.rmtree(older)
        sync_directory(data)
        moving.rename(data / name)
        sync_directory(data)
    except OSError as error:
        raise explain(data, error) from error
    finally:
        lock.release()


def finish_setting_aside(data: Path) -> None:
    """Finish any ``set_aside`` call that a crash interrupted, so that the node never opens the leftover files."""
    for moving in sorted(data.glob(f"{MOVING}*")):
        set_aside(data, moving.name.removeprefix(MOVING))
