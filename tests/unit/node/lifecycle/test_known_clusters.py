"""Tests for the ``--known-clusters`` file, which lists existing clusters to prevent a second bootstrap."""

import errno
import os
from pathlib import Path
from typing import Any

import pytest

from leaderlease.conventions.eras import cluster_of
from leaderlease.errors import ConfigError
from leaderlease.node.config import NodeConfig
from leaderlease.node.lifecycle.facts import Disk, Facts
from leaderlease.node.lifecycle.known_clusters import consult, default_path, listed_era, record_eras
from leaderlease.paxos.membership import first_configuration
from support.refusals import names, raises

CLUSTER = "5f0c1c2e-0c1a-4b0e-9d5e-3f6b1d7a9c11"


def is_known(path: Path, cluster: str) -> bool:
    return listed_era(path, cluster, ()) >= 0


def _founded(era: int):
    return first_configuration(cluster_of(CLUSTER, era), {"a": ("a", "a:1")}, era)


def test_unreadable_known_clusters_file_is_an_error(tmp_path: Path) -> None:
    """Only a missing file is treated as an empty list."""
    known = tmp_path / "known"
    assert not is_known(known, CLUSTER)
    known.write_text(f"{CLUSTER.upper()}\n")
    assert is_known(known, CLUSTER)
    with raises(ConfigError, f"--known-clusters {known / 'below'}"):
        is_known(known / "below", CLUSTER)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"])
@pytest.mark.parametrize("mark", ["", "\ufeff"])
@pytest.mark.parametrize("end", ["", "\n", "\r\n"])
def test_adding_cluster_preserves_entries_of_manually_edited_file(
    tmp_path: Path, encoding: str, mark: str, end: str
) -> None:
    """The file may lack a final newline, or use the encoding and line endings of a Windows editor."""
    known, other = tmp_path / "known", CLUSTER.replace("5", "6")
    known.write_bytes(f"{mark}{other}{end}".encode(encoding))
    record_eras(known, CLUSTER, _founded(0))
    assert is_known(known, other)
    assert is_known(known, CLUSTER)


@pytest.mark.parametrize("era", [1, 3, 5_000])
def test_recording_a_recovered_cluster_also_marks_its_predecessors_as_known(tmp_path: Path, era: int) -> None:
    """A node that joined after a recovery must not bootstrap the pre-recovery cluster when its disk is wiped."""
    known = tmp_path / "known"
    record_eras(known, CLUSTER, _founded(era))
    for asked in (0, era - 1, era):
        assert listed_era(known, CLUSTER, [asked]) >= asked
    assert listed_era(known, CLUSTER, [era + 1]) <= era


def _facts(folder: Path, path: Path | None, **settings: Any) -> Facts:
    config = NodeConfig(
        name="a", data=folder / "data", peers=(("a", "a:1"),), cluster=CLUSTER, known_clusters=path, **settings
    )
    return Facts(settings=config, disk=Disk())


@pytest.mark.parametrize(
    ("variables", "folder"),
    [
        ({"STATE_DIRECTORY": "{}/lib/data:{}/lib/clusters"}, "lib/clusters"),
        ({"STATE_DIRECTORY": "{}/lib/clusters:{}/lib/data", "XDG_STATE_HOME": "{}/state"}, "lib/clusters"),
        ({"STATE_DIRECTORY": "{}/lib/data", "HOME": "{}/missing"}, None),
        ({"STATE_DIRECTORY": "{}/lib:{}/lib/data/below:{}/link", "HOME": "{}/missing"}, None),
        ({"STATE_DIRECTORY": "{}/lib/data", "XDG_STATE_HOME": "{}/state"}, "state/leaderlease"),
        ({"XDG_STATE_HOME": "relative", "HOME": "{}"}, ".local/state/leaderlease"),
    ],
)
def test_default_is_in_a_state_directory_that_is_not_lost_with_the_data(
    tmp_path: Path, variables: dict[str, str], folder: str | None
) -> None:
    (tmp_path / "link").symlink_to(data := tmp_path / "lib" / "data")
    found = default_path(data, {name: value.replace("{}", str(tmp_path)) for name, value in variables.items()})
    assert found == (folder and tmp_path / folder / "known-clusters")


def test_only_the_directory_of_the_default_is_created(tmp_path: Path) -> None:
    """A missing directory of the administrator's file can be a disk that is not mounted."""
    known = tmp_path / "missing" / "known"
    names(consult(_facts(tmp_path, known))[1], "--known-clusters", str(known))
    assert consult(_facts(tmp_path, known, is_known_clusters_default=True), _founded(0)) == (0, "")


@pytest.mark.parametrize("path", [None, "data/.local/known"])
def test_default_without_a_place_outside_the_data_is_a_fault(tmp_path: Path, path: str | None) -> None:
    facts = _facts(tmp_path, tmp_path / path if path else None, is_known_clusters_default=True)
    names(consult(facts, _founded(0))[1], "--known-clusters")
    assert list(tmp_path.iterdir()) == []


def test_file_that_cannot_be_read_is_a_fault(tmp_path: Path) -> None:
    (known := tmp_path / "known").write_bytes(b"text \xff\n\n")
    names(consult(_facts(tmp_path, known))[1], "--known-clusters", str(known))


def test_repeated_checks_do_not_grow_the_file(tmp_path: Path) -> None:
    facts = _facts(tmp_path, known := tmp_path / "known")
    sizes = set()
    for _ in range(3):
        assert consult(facts, _founded(0)) == consult(facts) == (0, "")
        sizes.add(known.stat().st_size)
    assert len(sizes) == 1


@pytest.mark.parametrize(
    ("code", "settings", "is_fault"),
    [
        (errno.ENOSPC, {}, True),
        (errno.EROFS, {}, True),
        (errno.EROFS, {"is_in_pod": True, "is_known_clusters_default": True}, True),
        (errno.EROFS, {"is_in_pod": True}, False),
        (errno.EACCES, {"await_permit": True}, False),
    ],
)
def test_failed_write_is_a_fault_unless_the_file_is_mounted_into_a_pod(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: int, settings: dict[str, bool], is_fault: bool
) -> None:
    def fail(fd: int) -> None:
        raise OSError(code, os.strerror(code))

    (known := tmp_path / "known").write_text(CLUSTER)
    monkeypatch.setattr(os, "fsync", fail)
    listed, fault = consult(_facts(tmp_path, known, **settings))
    assert (listed, os.strerror(code) in fault) == (0, is_fault)
