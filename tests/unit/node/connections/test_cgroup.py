"""Tests for reading the memory limit from control groups (``cgroup.py``), on copies of the kernel's files."""

from pathlib import Path

import pytest

from leaderlease.node.connections.cgroup import Memory, find_cgroups, read_tightest

V1_MOUNT = "40 36 0:36 {root} {at} rw,relatime shared:9 - cgroup cgroup rw,memory\n"
V2_MOUNT = "46 36 0:42 {root} {at} rw,relatime - cgroup2 cgroup2 rw\n"
CPU_MOUNT = "37 36 0:33 / /sys/fs/cgroup/cpu rw,relatime - cgroup cgroup rw,cpu\n"


def _write(folder: Path, files: dict[str, object]) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    for name, content in files.items():
        (folder / name).write_text(f"{content}\n")


def _v1(folder: Path, limit: int, usage: int) -> None:
    stat = "cache 99\nactive_file 1\ntotal_shmem 40\ntotal_active_file 20\ntotal_inactive_file 30"
    _write(folder, {"memory.limit_in_bytes": limit, "memory.usage_in_bytes": usage, "memory.stat": stat})


def _v2(folder: Path, limit: int | str, usage: int) -> None:
    stat = "file 90\nshmem 40\nactive_file 20\ninactive_file 30\nslab_reclaimable 5\nslab_unreclaimable 7"
    _write(folder, {"memory.max": limit, "memory.current": usage, "memory.stat": stat})


def _read(tmp_path: Path, groups: str, mounts: str, root: str = "/") -> Memory | None:
    _write(tmp_path / "self", {"cgroup": groups, "mountinfo": mounts.format(root=root, at=tmp_path / "fs").strip()})
    return read_tightest(find_cgroups(tmp_path / "self"))


def test_version_2_counts_neither_page_cache_nor_reclaimable_kernel_memory(tmp_path: Path) -> None:
    _v2(tmp_path / "fs", 1_000, 900)
    assert _read(tmp_path, "0::/", V2_MOUNT) == Memory(1_000, 845)


def test_version_1_is_used_where_both_are_mounted_and_does_not_count_page_cache(tmp_path: Path) -> None:
    _v1(tmp_path / "fs/node", 1_000, 900)
    mounts = CPU_MOUNT + V2_MOUNT.format(root="/", at="/unified") + V1_MOUNT
    assert _read(tmp_path, "4:memory:/node\n1:cpu,cpuacct:/other\n0::/", mounts) == Memory(1_000, 850)


def test_container_finds_its_group_at_the_root_of_its_mount(tmp_path: Path) -> None:
    _v1(tmp_path / "fs", 1_000, 900)
    assert _read(tmp_path, "4:memory:/pods/a:b", V1_MOUNT, root="/pods/a:b") == Memory(1_000, 850)


@pytest.mark.parametrize(("own", "expected"), [("max", (5_000, 4_845)), (1_000, (5_000, 4_845)), (300, (300, 245))])
def test_group_with_the_least_memory_left_decides(tmp_path: Path, own: int | str, expected: tuple[int, int]) -> None:
    _v2(tmp_path / "fs/slice", 5_000, 4_900)
    _v2(tmp_path / "fs/slice/node", own, 300)
    assert _read(tmp_path, "0::/slice/node", V2_MOUNT) == expected


def test_groups_without_a_limit_give_no_reading(tmp_path: Path) -> None:
    _v1(tmp_path / "fs", 9_223_372_036_854_771_712, 900)
    _v2(tmp_path / "fs", "max", 900)
    assert _read(tmp_path, "4:memory:/", V1_MOUNT) is None
    assert _read(tmp_path, "0::/", V2_MOUNT) is None


@pytest.mark.parametrize(
    ("groups", "mounts"), [("0::/", CPU_MOUNT), ("1:cpu:/", V2_MOUNT), ("0::/../out", V2_MOUNT), ("?", "?")]
)
def test_group_that_is_not_visible_gives_no_reading(tmp_path: Path, groups: str, mounts: str) -> None:
    _v2(tmp_path / "fs", 1_000, 900)
    assert _read(tmp_path, groups, mounts) is None


def test_system_without_control_groups_has_none(tmp_path: Path) -> None:
    assert find_cgroups(tmp_path) == []
