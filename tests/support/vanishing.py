"""Reads threads, descriptors and files of a running process. Any of them can vanish between listing and reading."""

import contextlib
import shutil
from collections.abc import Iterable
from pathlib import Path

GONE = (FileNotFoundError, ProcessLookupError)
"""The second is raised for a file in ``/proc`` whose thread has ended since it was found."""


def entries(folder: Path) -> list[Path]:
    """Return what a folder contains, or nothing if it is gone."""
    with contextlib.suppress(*GONE):
        return list(folder.iterdir())
    return []


def contents(paths: Iterable[Path]) -> dict[Path, bytes]:
    """Return the content of each file that still exists."""
    found = {}
    for path in paths:
        with contextlib.suppress(*GONE):
            found[path] = path.read_bytes()
    return found


def of_threads(pid: int, name: str) -> dict[Path, bytes]:
    """Return the file ``name`` of each thread that still runs, by the thread's folder in ``/proc``."""
    files = contents(thread / name for thread in entries(Path(f"/proc/{pid}/task")))
    return {path.parent: content for path, content in files.items()}


def open_files(pid: int) -> set[str]:
    """Return what the descriptors of a process refer to: paths, and texts such as ``socket:[123]``."""
    found = set()
    for descriptor in entries(Path(f"/proc/{pid}/fd")):
        with contextlib.suppress(*GONE):
            found.add(str(descriptor.readlink()))
    return found


def copy_in_use(folder: Path, target: Path) -> Path:
    """Copy a folder in which a process may rename and remove files meanwhile, and return ``target``."""

    def copy(source: str, destination: str) -> None:
        with contextlib.suppress(*GONE):
            shutil.copy2(source, destination)

    return Path(shutil.copytree(folder, target, copy_function=copy))
