"""The record of what ``up`` made outside its folder. ``down`` removes that and the folder, and nothing else.

An entry is written before its object is made, so an ``up`` that was killed at any point can be removed.
"""

import contextlib
import json
import os
import shutil
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from cluster import cgroups
from cluster.layout import FOLDER_VARIABLE, write_json
from cluster.shell import ClusterError, run, succeeds

RECORD: Final = "made.json"


@dataclass(frozen=True)
class _Kind:
    exists: Callable[[str], bool]
    remove: Callable[[str], object]


def _remove_if_empty(name: str) -> None:
    with contextlib.suppress(OSError):  # another program has begun to use it
        Path(name).rmdir()


KINDS: Final[Mapping[str, _Kind]] = {
    "cgroup": _Kind(lambda name: any(path.exists() for path in cgroups.everywhere(name)), cgroups.remove),
    "link": _Kind(lambda name: succeeds("ip", "link", "show", name), lambda name: run("ip", "link", "delete", name)),
    "namespace": _Kind(lambda name: Path("/run/netns", name).exists(), lambda name: run("ip", "netns", "delete", name)),
    "mount point": _Kind(lambda name: Path(name).exists(), _remove_if_empty),
}


def begin(folder: Path) -> None:
    """Create the folder of a cluster, with an empty record."""
    try:
        folder.mkdir(parents=True, mode=0o700)
    except FileExistsError:
        if (folder / RECORD).exists():
            raise ClusterError(f"{folder} already holds a cluster: run `make cluster-down` first") from None
        raise ClusterError(f"{folder} is taken: name a folder that does not exist in {FOLDER_VARIABLE}") from None
    write_json(folder / RECORD, [])


def entries(folder: Path) -> list[tuple[str, str]]:
    """Return the kind and the name of each recorded object, the oldest first."""
    try:
        found = [(kind, name) for kind, name in json.loads((folder / RECORD).read_text())]
        if all(kind in KINDS and isinstance(name, str) and name for kind, name in found):
            return found
    except ValueError, TypeError:
        pass
    raise ClusterError(f"{folder / RECORD} is damaged, so nothing is removed")


def claim(folder: Path, kind: str, name: str) -> None:
    """Record an object that the caller is about to make.

    Raises:
        ClusterError: It exists, so it belongs to somebody else.
    """
    if KINDS[kind].exists(name):
        raise ClusterError(f"the name of the {kind} {name} is taken")
    write_json(folder / RECORD, [*entries(folder), (kind, name)])


def remove_all(folder: Path) -> None:
    """Remove the recorded objects, the newest first, and then the folder. After a failure it can be repeated."""
    if not folder.exists():
        return
    if folder.stat().st_uid != os.geteuid():
        raise ClusterError(f"{folder} belongs to another user, so nothing is removed")
    if not (folder / RECORD).exists():
        if not folder.is_dir() or any(folder.iterdir()):
            raise ClusterError(f"{folder} holds no cluster, so nothing is removed")
        folder.rmdir()  # `up` or `down` was killed between the folder and its record
        return
    for kind, name in reversed(entries(folder)):
        if KINDS[kind].exists(name):
            KINDS[kind].remove(name)
    # The nodes' mounts, which reach into other folders, have ended with their mount namespaces.
    for path in folder.iterdir():
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        elif path.name != RECORD:
            path.unlink()
    (folder / RECORD).unlink()
    folder.rmdir()
