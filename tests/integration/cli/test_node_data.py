"""``leaderlease node`` and ``node inspect`` with the data directory of a real node."""

import json
import shutil
import sqlite3
from pathlib import Path

import pytest

from leaderlease.local.quorum import LocalQuorum
from leaderlease.storage.directory import DATABASE
from support import messages as said
from support.commands import Cli
from support.refusals import names, refused
from unit.cli.test_node import _node

CLUSTER = "c0c0c0c0-0000-4000-8000-000000000001"


@pytest.fixture(scope="module")
def disk(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The data directory of a stopped single-node cluster. Tests must not modify it."""
    with LocalQuorum(tmp_path_factory.mktemp("one"), 1) as quorum:
        return quorum.nodes[0].data


@pytest.fixture
def copy(disk: Path, tmp_path: Path) -> Path:
    """A copy of the ``disk`` directory that a test may modify."""
    return Path(shutil.copytree(disk, tmp_path / "copy"))


def test_data_directory_of_another_member_is_rejected(cli: Cli, copy: Path) -> None:
    peers = "node-0=127.0.0.1:9,node-1=127.0.0.1:0,node-2=127.0.0.1:9"
    refused(cli(*_node(copy, name="node-1", peers=peers)), 78, ("node-0", "node-1"))


def test_error_for_renamed_node_suggests_its_original_name(cli: Cli, copy: Path) -> None:
    """The error must not suggest a new data directory, because the quorum would then lose this member permanently."""
    refused(cli(*_node(copy, name="host-b", peers="host-b=127.0.0.1:0")), 78, "--name node-0")


def test_data_directory_of_another_cluster_is_rejected(cli: Cli, copy: Path) -> None:
    refused(cli(*_node(copy, "--cluster", CLUSTER)), 78, (str(copy), CLUSTER))


def test_data_directory_with_newer_format_is_rejected(cli: Cli, copy: Path) -> None:
    connection = sqlite3.connect(copy / DATABASE)
    connection.execute("PRAGMA user_version=9")
    connection.close()
    before = (copy / DATABASE).read_bytes()
    refused(cli(*_node(copy)), 78, ("format 9", "1"))
    assert (copy / DATABASE).read_bytes() == before


def test_corrupt_database_prevents_startup_and_is_not_modified(cli: Cli, copy: Path) -> None:
    """A node must never vote with corrupt data. The error also gives advice on recovery."""
    _damage(copy)
    before = (copy / DATABASE).read_bytes()
    refused(cli(*_node(copy)), 74, (said.DAMAGED, said.NO_OLD_COPY))
    assert (copy / DATABASE).read_bytes() == before


# --- running node ---


def test_normal_bootstrap_logs_no_warnings(quorum: LocalQuorum) -> None:
    """It is normal for members to start at slightly different times."""
    for node in quorum.nodes:
        start, _, _ = node.log.read_text().partition(said.NODE_SERVES)
        assert {line.split()[2] for line in start.splitlines()} == {"I"}, start


# --- inspect -------------------------------------------------------------------------------------------------


def _damage(data: Path) -> None:
    path = data / DATABASE
    content = bytearray(path.read_bytes())
    at = content.rindex(b"node-0")
    content[at] ^= 1
    path.write_bytes(content)


def test_inspect_shows_the_contents_of_a_data_directory_without_modifying_it(cli: Cli, disk: Path) -> None:
    before = {path: path.read_bytes() for path in disk.iterdir()}
    ran = cli("node", "inspect", disk)
    assert ran.code == 0
    names(ran.out, "node-0", "m/members")
    assert {path: path.read_bytes() for path in disk.iterdir()} == before


def test_inspect_supports_json_output(cli: Cli, disk: Path) -> None:
    found = json.loads(cli("node", "inspect", disk, "-o", "json").out)
    assert found["problems"] == []
    assert (found["epoch"], found["format"], found["incarnation"]) == (1, 1, 1)
    assert [member["uuid"] for member in found["members"]] == [found["member"]]


def test_inspect_reports_checksum_error_and_exits_74(cli: Cli, copy: Path) -> None:
    _damage(copy)
    ran = cli("node", "inspect", copy)
    refused(ran, 74)
    names(ran.out, "checksum")


def test_inspect_rejects_data_directory_of_running_node(cli: Cli, quorum: LocalQuorum) -> None:
    """A database cannot be checked reliably while a node is writing to it."""
    refused(cli("node", "inspect", quorum.nodes[0].data), 78, (str(quorum.nodes[0].data), said.LOCKED))
