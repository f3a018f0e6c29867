"""Which clusters have run before (``--known-clusters``): a wrong "none" would start one anew."""

from pathlib import Path

import pytest

from leaderlease.errors import ConfigError
from leaderlease.node.lifecycle.known_clusters import listed_era, record_eras
from leaderlease.parsing.eras import cluster_of
from leaderlease.paxos.membership import first_configuration
from support.refusals import raises

CLUSTER = "5f0c1c2e-0c1a-4b0e-9d5e-3f6b1d7a9c11"


def is_known(path: Path, cluster: str) -> bool:
    return listed_era(path, cluster, ()) >= 0


def _founded(era: int):
    return first_configuration(cluster_of(CLUSTER, era), {"a": ("a", "a:1")}, era)


def test_a_file_that_cannot_be_read_does_not_say_that_a_cluster_is_new(tmp_path: Path) -> None:
    """Only a file that is not there says nothing."""
    known = tmp_path / "known"
    assert not is_known(known, CLUSTER)
    known.write_text(f"{CLUSTER.upper()}\n")
    assert is_known(known, CLUSTER)
    with raises(ConfigError, f"--known-clusters {known / 'below'}"):
        is_known(known / "below", CLUSTER)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("end", ["", "\n", "\r\n"])
def test_a_cluster_is_added_to_a_list_that_people_saved(tmp_path: Path, encoding: str, end: str) -> None:
    """Without an end of its last line, or as an editor on Windows writes it: both clusters are known afterwards."""
    known, other = tmp_path / "known", CLUSTER.replace("5", "6")
    known.write_bytes(f"{other}{end}".encode(encoding))
    record_eras(known, CLUSTER, _founded(0))
    assert is_known(known, other)
    assert is_known(known, CLUSTER)


@pytest.mark.parametrize("era", [1, 3, 5_000])
def test_an_era_bars_all_earlier_ones(tmp_path: Path, era: int) -> None:
    """A node that joined in a later era must not found an earlier one after a wipe."""
    known = tmp_path / "known"
    record_eras(known, CLUSTER, _founded(era))
    for asked in (0, era - 1, era):
        assert listed_era(known, CLUSTER, [asked]) >= asked
    assert listed_era(known, CLUSTER, [era + 1]) <= era


def test_a_file_in_a_missing_folder_is_an_error(tmp_path: Path) -> None:
    """The check would never work."""
    with raises(ConfigError, "does not exist"):
        is_known(tmp_path / "missing" / "known", CLUSTER)
