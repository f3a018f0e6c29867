"""Tests for the ``--known-clusters`` file, which lists existing clusters to prevent a second bootstrap."""

from pathlib import Path

import pytest

from leaderlease.conventions.eras import cluster_of
from leaderlease.errors import ConfigError
from leaderlease.node.lifecycle.known_clusters import listed_era, record_eras
from leaderlease.paxos.membership import first_configuration
from support.refusals import raises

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


def test_known_clusters_file_in_missing_directory_is_an_error(tmp_path: Path) -> None:
    """If the directory is missing, no cluster can be recorded, so the file could never prevent a second bootstrap."""
    with raises(ConfigError, "does not exist"):
        is_known(tmp_path / "missing" / "known", CLUSTER)
