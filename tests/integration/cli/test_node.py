"""``leaderlease node`` with real ports, processes and data directories, and ``node inspect``."""

import ctypes
import json
import shutil
import signal
import socket
import sqlite3
import subprocess
import sys
import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest

from leaderlease.local.quorum import die_with_parent
from leaderlease.node.config import LISTEN_S
from leaderlease.node.storage.directory import DATABASE
from support import messages as said
from support.commands import Cli, Ran
from support.processes import Quorum
from support.refusals import names, refused
from support.tables import first_in_ci
from support.waiting import PATIENCE_S
from unit.cli.test_node import _node

NOBODY = "127.0.0.1:9"
"""An address that refuses connections, because nothing listens on the discard port."""
_PR_CAPBSET_DROP, _CAP_DAC_OVERRIDE = 24, 1
CLUSTER = "c0c0c0c0-0000-4000-8000-000000000001"


@pytest.fixture(scope="module")
def disk(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The data directory of a stopped single-node cluster. Tests must not modify it."""
    with Quorum(tmp_path_factory.mktemp("one"), 1) as quorum:
        return quorum.nodes[0].data


@pytest.fixture
def copy(disk: Path, tmp_path: Path) -> Path:
    """A copy of the ``disk`` directory that a test may modify."""
    return Path(shutil.copytree(disk, tmp_path / "copy"))


@pytest.fixture
def taken() -> Iterator[str]:
    """An address that is already in use by a listening socket."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield f"127.0.0.1:{server.getsockname()[1]}"


@pytest.mark.parametrize("guard", first_in_ci(["", "--no-bootstrap", "--await-permit", "--known-clusters={}"]))
def test_restarted_member_warns_if_nothing_keeps_its_bootstrap_from_founding_the_quorum_again(
    cli: Cli, guard: str, tmp_path: Path
) -> None:
    with Quorum(tmp_path / "data", 1, options=(f"--bootstrap-listen={LISTEN_S}",)) as quorum:
        (node,) = quorum.nodes
        assert "--bootstrap" not in node.log.read_text()
        ran = cli("status", "--endpoints", node.endpoint)
        assert (ran.code, "warning: node-0: --bootstrap is still set" in ran.out) == (0, True)
        node.kill()
        quorum.launch(node, *(word.format(tmp_path / "known") for word in guard.split()))
        quorum.wait_ready()
        assert node.log.read_text().count("--bootstrap is still set") == (0 if guard else 1)
        assert ("--bootstrap" in cli("status", "--endpoints", node.endpoint).out) == (not guard)


def test_status_does_not_warn_of_bootstrap_at_the_nodes_of_dev(cli: Cli, quorum: Quorum) -> None:
    ran = cli("status", "--endpoints", ",".join(quorum.endpoints))
    assert (ran.code, "--bootstrap" in ran.out) == (0, False)


# --- startup failures ---


@pytest.mark.parametrize("flag", first_in_ci(["--listen-peer", "--listen-client", "--listen-http"]))
def test_error_names_the_flag_and_address_when_a_port_is_in_use(cli: Cli, copy: Path, taken: str, flag: str) -> None:
    ran = cli(*_node(copy, flag, taken, "--log-level", "error"))
    refused(ran, 2, (flag, taken, "in use"))


def test_second_node_on_same_data_directory_exits_without_affecting_first(cli: Cli, quorum: Quorum) -> None:
    refused(cli(*_node(quorum.nodes[0].data)), 78, (str(quorum.nodes[0].data), said.LOCKED))
    assert quorum.nodes[0].is_ready()


@pytest.mark.slow
def test_error_for_a_read_only_data_directory_suggests_a_fix(copy: Path) -> None:
    def as_everybody() -> None:
        # Root ignores file permissions unless CAP_DAC_OVERRIDE is dropped from the bounding set.
        ctypes.CDLL(None).prctl(_PR_CAPBSET_DROP, _CAP_DAC_OVERRIDE)

    for path in (*copy.iterdir(), copy):
        path.chmod(0o500 if path.is_dir() else 0o400)
    ran = subprocess.run(
        [sys.executable, "-m", "leaderlease", *_node(copy)],
        capture_output=True,
        text=True,
        timeout=PATIENCE_S,
        preexec_fn=as_everybody,
    )
    copy.chmod(0o700)
    refused(Ran(ran.returncode, ran.stdout, ran.stderr), 74, (str(copy), "read-write"))


# --- bootstrap -----------------------------------------------------------------------------------------------


def test_bootstrap_timeout_error_explains_why_each_missing_member_is_unreachable(cli: Cli, tmp_path: Path) -> None:
    peers = f"node-0=127.0.0.1:0,node-1={NOBODY},node-2=no.such.host.invalid:7401"
    more = ["--bootstrap", "--cluster", CLUSTER, "--bootstrap-timeout", "0.3", "--log-level", "error"]
    ran = cli(*_node(tmp_path / "data", *more, peers=peers))
    missing = (f"node-1 ({NOBODY}): {said.REFUSED}", f"node-2 (no.such.host.invalid:7401): {said.UNKNOWN_HOST}")
    refused(ran, 75, missing)


def test_empty_data_directory_requires_bootstrap_flag(cli: Cli, tmp_path: Path) -> None:
    """A node whose disk was wiped must not create a new cluster."""
    refused(cli(*_node(tmp_path / "data", "--bootstrap-timeout", "0.3")), 75, "--bootstrap")


def test_node_with_empty_disk_refuses_to_start_in_running_cluster(cli: Cli, quorum: Quorum, tmp_path: Path) -> None:
    """A node with an empty disk must not vote in place of the member whose disk was lost."""
    others = ",".join(f"{node.name}=127.0.0.1:{node.peer_port}" for node in quorum.nodes[1:])
    peers = f"node-0=127.0.0.1:0,{others}"
    refused(cli(*_node(tmp_path / "data", "--bootstrap-timeout", "5", peers=peers)), 78, (said.BLANK, "epoch 1"))
    foreign = str(uuid.uuid4())
    ran = cli(*_node(tmp_path / "data", "--bootstrap", "--cluster", foreign, peers=peers))
    refused(ran, 2, foreign)


@pytest.mark.parametrize(
    ("peers", "what"),
    [
        ("node-0=127.0.0.1:0", ("1 node", said.SPARES_NONE)),
        (f"node-0=127.0.0.1:0,node-1={NOBODY}", ("2 nodes", said.SPARES_NONE)),
        (f"node-0=127.0.0.1:0,b={NOBODY},c=127.0.0.1:10,d=127.0.0.1:11", ("4 nodes", "1 failed node")),
    ],
)
def test_single_node_or_even_cluster_size_causes_warning(
    cli: Cli, tmp_path: Path, peers: str, what: tuple[str, ...]
) -> None:
    ran = cli(*_node(tmp_path / "data", "--bootstrap-timeout", "0.1", peers=peers))
    assert ran.code == 75
    (warning,) = (line for line in ran.err.splitlines() if line.startswith("leaderlease: warning: "))
    names(warning, *what)


def test_duplicate_peer_address_causes_warning(cli: Cli, tmp_path: Path) -> None:
    """A duplicate address is hard to diagnose, because a node would connect to itself instead of its peer."""
    peers = f"node-0={NOBODY},node-1={NOBODY},node-2=127.0.0.1:0"
    ran = cli(*_node(tmp_path / "data", "--bootstrap-timeout", "0.1", peers=peers))
    names(ran.err, "node-0 and node-1", NOBODY)


@pytest.mark.parametrize("number", first_in_ci([signal.SIGTERM, signal.SIGINT]))
def test_node_exits_0_on_sigterm_or_sigint(copy: Path, number: int) -> None:
    command = [sys.executable, "-m", "leaderlease", *_node(copy)]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True, preexec_fn=die_with_parent()) as process:
        assert process.stderr is not None
        lines = iter(process.stderr.readline, "")
        assert any(said.NODE_SERVES in line for line in lines)
        process.send_signal(number)
        assert process.wait(PATIENCE_S) == 0
        assert "Traceback" not in "".join(lines)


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


def test_normal_bootstrap_logs_no_warnings(quorum: Quorum) -> None:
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


def test_inspect_rejects_data_directory_of_running_node(cli: Cli, quorum: Quorum) -> None:
    """A database cannot be checked reliably while a node is writing to it."""
    refused(cli("node", "inspect", quorum.nodes[0].data), 78, (str(quorum.nodes[0].data), said.LOCKED))
