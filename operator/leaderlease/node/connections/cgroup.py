"""Reads how much memory the control groups of this process, of version 1 or 2, still allow it. Blocks on files."""

import contextlib
from collections.abc import Iterator
from pathlib import Path, PurePosixPath
from typing import Final, NamedTuple

UNLIMITED_BYTES: Final = 1 << 62
"""Version 1 shows a number above this if there is no limit."""


class Memory(NamedTuple):
    """The limit of a control group, and its use without the caches that the kernel can drop."""

    limit_bytes: int
    used_bytes: int

    @property
    def free_bytes(self) -> int:
        """What is left until the limit."""
        return max(0, self.limit_bytes - self.used_bytes)


class Files(NamedTuple):
    """The names of a control group's files, and of the lines in ``memory.stat`` that count caches."""

    limit: str
    usage: str
    caches: tuple[str, ...]


V1: Final = Files("memory.limit_in_bytes", "memory.usage_in_bytes", ("total_active_file", "total_inactive_file"))
V2: Final = Files("memory.max", "memory.current", ("active_file", "inactive_file", "slab_reclaimable"))


class Cgroup(NamedTuple):
    """One control group."""

    folder: Path
    files: Files

    def read(self) -> Memory | None:
        """Return the group's memory, or None if it has no limit or cannot be read."""
        with contextlib.suppress(OSError, ValueError):  # Version 2 shows "max" if there is no limit.
            if (limit := int((self.folder / self.files.limit).read_text())) < UNLIMITED_BYTES:
                usage = int((self.folder / self.files.usage).read_text())
                lines = (line.split() for line in (self.folder / "memory.stat").read_text().splitlines())
                return Memory(limit, usage - sum(int(size) for name, size in lines if name in self.files.caches))
        return None


def find_cgroups(process: Path = Path("/proc/self")) -> list[Cgroup]:
    """Return the memory control group of a process, and those above it that are mounted. Empty if there is none."""
    try:
        return list(_cgroups((process / "cgroup").read_text(), (process / "mountinfo").read_text(errors="replace")))
    except OSError, ValueError:
        return []


def _cgroups(memberships: str, mounts: str) -> Iterator[Cgroup]:
    rows = (line.split(":", 2) for line in memberships.splitlines())
    paths = {name: PurePosixPath(path) for _, names, path in rows for name in names.split(",")}
    # A host can mount both versions, and the memory controller then belongs to version 1.
    is_v1 = "memory" in paths
    if (path := paths.get("memory" if is_v1 else "")) is None:
        return
    for line in mounts.splitlines():
        mount, _, system = line.partition(" - ")
        _, _, _, root, mounted_at, *_ = mount.split(" ")
        kind, *_, options = system.split(" ")
        has_memory = kind == "cgroup" and "memory" in options.split(",") if is_v1 else kind == "cgroup2"
        if has_memory and path.is_relative_to(root) and ".." not in path.parts:
            own = path.relative_to(root)
            yield from (Cgroup(Path(mounted_at, one), V1 if is_v1 else V2) for one in (own, *own.parents))
            return


def read_tightest(cgroups: list[Cgroup]) -> Memory | None:
    """Return the memory of the group that has the least left, or None if no group has a limit."""
    return min(filter(None, (one.read() for one in cgroups)), key=lambda memory: memory.free_bytes, default=None)
