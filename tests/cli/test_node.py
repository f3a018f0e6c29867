"""``leaderlease node``: where settings come from, and one clear sentence for every start that cannot be."""

import ctypes
import errno
import json
import os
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

from leaderlease.cli import node as node_module
from leaderlease.local.quorum import LocalQuorum, die_with_parent
from leaderlease.node.config import NodeConfig
from leaderlease.storage.directory import DATABASE
from support import messages as said
from support.commands import Cli, Ran
from support.refusals import names, refused
from support.waiting import PATIENCE_S

CLUSTER = "c0c0c0c0-0000-4000-8000-000000000001"
NOBODY = "127.0.0.1:9"
"""Nothing listens at the discard port."""
_PR_CAPBSET_DROP, _CAP_DAC_OVERRIDE = 24, 1


@pytest.fixture
def configs(monkeypatch: pytest.MonkeyPatch) -> list[NodeConfig]:
    """What nodes would have run with, in order."""
    found: list[NodeConfig] = []
    monkeypatch.setattr(node_module, "run_node", found.append)
    return found


@pytest.fixture(scope="module")
def disk(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The data directory of node-0, the only member of a cluster, whose node has stopped. Not to be changed."""
    with LocalQuorum(tmp_path_factory.mktemp("one"), 1) as quorum:
        return quorum.nodes[0].data


@pytest.fixture
def copy(disk: Path, tmp_path: Path) -> Path:
    """A copy of that directory, to be damaged."""
    return Path(shutil.copytree(disk, tmp_path / "copy"))


@pytest.fixture
def taken() -> Iterator[str]:
    """An address where another program listens."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield f"127.0.0.1:{server.getsockname()[1]}"


def _node(data: Path, *more: str, name: str = "node-0", peers: str = "node-0=127.0.0.1:0") -> list[str]:
    free = ["--listen-client", "127.0.0.1:0", "--listen-peer", "127.0.0.1:0", "--listen-http", ""]
    return ["node", "--name", name, "--data", str(data), "--peers", peers, *free, *more]


# --- settings ------------------------------------------------------------------------------------------------


def test_flags_win_over_variables_and_variables_over_the_file(
    cli: Cli, configs: list[NodeConfig], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each setting is taken from the strongest place that has it; the others do not disappear."""
    file = tmp_path / "node.toml"
    file.write_text(
        'name = "a"\ndata = "/file"\nlisten-client = "127.0.0.1:1"\nlisten-peer = "127.0.0.1:1"\n'
        'bootstrap-timeout = 7.5\nauto-declare = true\n\n[peers]\na = "127.0.0.1:1"\nb = "127.0.0.1:2"\n'
    )
    monkeypatch.setenv("LEADERLEASE_CONFIG", str(file))
    monkeypatch.setenv("LEADERLEASE_DATA", "/variable")
    monkeypatch.setenv("LEADERLEASE_LISTEN_CLIENT", "127.0.0.1:2")
    ran = cli("node", "--listen-client", "127.0.0.1:3")
    assert ran.code == 0, ran.err
    (config,) = configs
    assert (config.listen_client, config.data, config.listen_peer) == ("127.0.0.1:3", Path("/variable"), "127.0.0.1:1")
    assert config.peers == (("a", "127.0.0.1:1"), ("b", "127.0.0.1:2"))
    assert (config.name, config.bootstrap_timeout_s, config.auto_declare) == ("a", 7.5, True)
    assert config.listen_http == "127.0.0.1:7402"


def test_disk_timeout_comes_from_flag_variable_or_file_within_its_bounds(
    cli: Cli, configs: list[NodeConfig], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (file := tmp_path / "node.toml").write_text('disk-timeout = "1m"\n')
    cli(*_node(tmp_path))
    cli(*_node(tmp_path, "--config", str(file)))
    monkeypatch.setenv("LEADERLEASE_DISK_TIMEOUT", "8")
    cli(*_node(tmp_path))
    cli(*_node(tmp_path, "--disk-timeout", "2.5s"))
    assert [config.disk_timeout_s for config in configs] == [25, 60, 8, 2.5]
    for value in ("1s", "241s", "nan", "never"):
        refused(cli(*_node(tmp_path, "--disk-timeout", value)), 2, "--disk-timeout")


def test_flag_turns_off_what_the_file_turns_on(cli: Cli, configs: list[NodeConfig], tmp_path: Path) -> None:
    """A switch has a word for no."""
    file = tmp_path / "node.toml"
    file.write_text('name = "a"\ndata = "/d"\npeers = ["a=127.0.0.1:1"]\nauto_declare = true\n')
    assert cli("node", "--config", file, "--no-auto-declare").code == 0
    assert configs[0].auto_declare is False


@pytest.mark.parametrize("between", [",", " ", ";", "\n", ", ", "\r\n"])
@pytest.mark.parametrize("place", ["flag", "variable", "file", "list in a file"])
def test_peers_are_the_same_list_however_it_is_typed(
    cli: Cli, configs: list[NodeConfig], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, between: str, place: str
) -> None:
    """What was taken for one peer made each node a quorum of its own, and two led under one term."""
    peers = between.join(("a=127.0.0.1:1", "b=127.0.0.1:2", "c=127.0.0.1:3"))
    arguments = ["node", "--name", "a", "--data", str(tmp_path)]
    if place == "flag":
        arguments += ["--peers", peers]
    elif place == "variable":
        monkeypatch.setenv("LEADERLEASE_PEERS", peers)
    else:
        value = json.dumps(peers)
        (tmp_path / "node.toml").write_text(f"peers = {value if place == 'file' else f'[{value}]'}\n", "utf-8-sig")
        arguments += ["--config", str(tmp_path / "node.toml")]
    ran = cli(*arguments)
    assert ran.code == 0, ran.err
    assert configs[0].peers == (("a", "127.0.0.1:1"), ("b", "127.0.0.1:2"), ("c", "127.0.0.1:3"))


def test_letter_case_of_a_choice_does_not_matter(cli: Cli, configs: list[NodeConfig], tmp_path: Path) -> None:
    """As people write it in a file."""
    (tmp_path / "node.toml").write_text("log-level = 'INFO'\nauth = 'Open'\n")
    ran = cli(*_node(tmp_path, "--config", str(tmp_path / "node.toml")))
    assert ran.code == 0, ran.err
    assert configs[0].auth == "open"


def test_help_names_variable_unit_and_default(cli: Cli) -> None:
    """Every setting says where it can be set; limits say their unit."""
    text = " ".join(cli("node", "--help").out.split())
    names(text, "LEADERLEASE_BOOTSTRAP_TIMEOUT; default: 1m")
    names(text, *(f"LEADERLEASE_{name}" for name in ("CONFIG", "NAME", "DATA", "PEERS", "CLUSTER", "LISTEN_HTTP")))


@pytest.mark.parametrize(
    ("content", "what"),
    [
        ("nmae = 'a'", "'nmae'"),
        ("name = ", "TOML"),
        ("name = " + "[" * 5_000, "TOML"),
        ("name = " + "9" * 5_000, "TOML"),
        ("name = 2020-01-01", ("name", "'2020-01-01'")),
        ("auto-declare = 07:32:00", ("auto-declare", "'07:32:00'")),
        ("bootstrap-timeout = true", ("bootstrap-timeout", "'True'")),
        ("bootstrap-timeout = [1]", ("bootstrap-timeout", "'[1]'")),
        ("bootstrap-timeout = 'soon'", "'soon'"),
        ("bootstrap-timeout = -1", "-1"),
        ("auto-declare = 'perhaps'", "'perhaps'"),
        ("log-level = 'loud'", "'loud'"),
        ("[peers]\na = 7401", ("--peers", "'7401'")),
    ],
)
def test_file_with_a_wrong_setting_is_refused(
    cli: Cli, tmp_path: Path, content: str, what: str | tuple[str, ...]
) -> None:
    """A misspelt key is not ignored, and a wrong value is named."""
    file = tmp_path / "node.toml"
    file.write_text(f"{content}\n")
    more = [] if "name" in content else ["--name", "a", "--data", str(tmp_path)]
    more += [] if "peers" in content else ["--peers", "a=127.0.0.1:1"]
    refused(cli("node", "--config", file, *more), 2, what)


@pytest.mark.parametrize(
    ("arguments", "what"),
    [
        ([], ("--name", "--help")),
        (["--name", "a"], "--data"),
        (["--name", "a", "--data", "/d"], "--peers"),
        (["--name", "a", "--data", "/d", "--peers", "a"], ("--peers", "'a'")),
        (["--name", "a", "--data", "/d", "--peers", "a=host"], ("--peers", "'host'")),
        (["--name", "a", "--data", "/d", "--peers", "a=h:²"], ("--peers", "'h:²'")),
        (["--name", "a", "--data", "/d", "--peers", f"a=h:{'9' * 5_000}"], ("--peers a", "999")),
        (["--name", "a", "--data", "/d", "--peers", "b=h:1"], ("--name", "'a'")),
        (["--name", "a", "--data", "/d", "--peers", "a=h:1", "--bootstrap"], ("--bootstrap", "--cluster")),
        (["--name", "a", "--data", "/d", "--peers", "a=h:1", "--cluster", "x"], ("--cluster", "'x'")),
        (["--name", "a", "--data", "/d", "--peers", "a=h:1", "--listen-peer", "7401"], ("--listen-peer", "'7401'")),
        (["--name", "a", "--data", "/d", "--peers", "a=h:1", "--tls-ca", "x"], "--tls-"),
        (["--config", "/nonexistent.toml"], ("--config", "/nonexistent.toml")),
        (["--config", "/"], "--config /"),
        (["--bootstrap-timeout", "0"], "--bootstrap-timeout"),
        (["--bootstrap-timeout", "nan"], "--bootstrap-timeout"),
        (["--name", "a", "--data", "/d", "--peers", "a=h:1", "--tls-client-auth"], ("--tls-client-auth", "--tls-cert")),
        (["--name", "a", "--data", "/d", "--peers", "a=h:1", "--auto-replace"], ("--auto-replace", "--tls-cert")),
        (["--name", "a", "--data", "", "--peers", "a=h:1"], "--data"),
        (["sing"], ("'sing'", "--help")),
    ],
)
def test_wrong_settings_are_one_sentence(cli: Cli, arguments: list[str], what: str | tuple[str, ...]) -> None:
    """What cannot work is said before anything is touched."""
    refused(cli("node", *arguments), 2, what)


# --- starts that cannot be -----------------------------------------------------------------------------------


@pytest.mark.parametrize("flag", ["--listen-peer", "--listen-client", "--listen-http"])
def test_port_in_use(cli: Cli, copy: Path, taken: str, flag: str) -> None:
    """The flag and the address are named."""
    ran = cli(*_node(copy, flag, taken, "--log-level", "error"))
    refused(ran, 2, (flag, taken, "in use"))


def test_directory_of_another_member(cli: Cli, copy: Path) -> None:
    """node-1 never votes with the disk of node-0."""
    peers = "node-0=127.0.0.1:9,node-1=127.0.0.1:0,node-2=127.0.0.1:9"
    refused(cli(*_node(copy, name="node-1", peers=peers)), 78, ("node-0", "node-1"))


def test_a_renamed_node_is_told_to_keep_its_name(cli: Cli, copy: Path) -> None:
    """Whoever followed the advice to take another directory lost the member for good."""
    refused(cli(*_node(copy, name="host-b", peers="host-b=127.0.0.1:0")), 78, "--name node-0")


def test_directory_of_another_cluster(cli: Cli, copy: Path) -> None:
    """The cluster that was told is compared with the disk's."""
    refused(cli(*_node(copy, "--cluster", CLUSTER)), 78, (str(copy), CLUSTER))


def test_directory_of_a_newer_format(cli: Cli, copy: Path) -> None:
    """What a newer version wrote is not believed, and not touched."""
    connection = sqlite3.connect(copy / DATABASE)
    connection.execute("PRAGMA user_version=9")
    connection.close()
    before = (copy / DATABASE).read_bytes()
    refused(cli(*_node(copy)), 78, ("format 9", "1"))
    assert (copy / DATABASE).read_bytes() == before


def test_directory_that_is_in_use(cli: Cli, quorum: LocalQuorum) -> None:
    """A second node on the same directory leaves at once, and the first goes on."""
    refused(cli(*_node(quorum.nodes[0].data)), 78, (str(quorum.nodes[0].data), said.LOCKED))
    assert quorum.nodes[0].is_ready()


def test_directory_with_a_damaged_page(cli: Cli, copy: Path) -> None:
    """A node never votes with data that is not what was written, and says how to go on."""
    _damage(copy)
    before = (copy / DATABASE).read_bytes()
    refused(cli(*_node(copy)), 74, (said.DAMAGED, said.NO_OLD_COPY))
    assert (copy / DATABASE).read_bytes() == before


def test_directory_that_is_read_only(copy: Path) -> None:
    """The sentence names the directory and what to do."""

    def as_everybody() -> None:
        # Root ignores permissions unless this is taken from what it may ever get.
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


def test_directory_that_is_a_file(cli: Cli, tmp_path: Path) -> None:
    """A path below a file cannot be made."""
    file = tmp_path / "file"
    file.touch()
    refused(cli(*_node(file / "data")), 74, os.strerror(errno.ENOTDIR))


# --- bootstrap -----------------------------------------------------------------------------------------------


def test_bootstrap_with_members_missing(cli: Cli, tmp_path: Path) -> None:
    """Nothing is started, and each missing member is named with its reason."""
    peers = f"node-0=127.0.0.1:0,node-1={NOBODY},node-2=no.such.host.invalid:7401"
    more = ["--bootstrap", "--cluster", CLUSTER, "--bootstrap-timeout", "0.3", "--log-level", "error"]
    ran = cli(*_node(tmp_path / "data", *more, peers=peers))
    missing = (f"node-1 ({NOBODY}): {said.REFUSED}", f"node-2 (no.such.host.invalid:7401): {said.UNKNOWN_HOST}")
    refused(ran, 75, missing)


def test_empty_directory_without_the_flag_starts_nothing(cli: Cli, tmp_path: Path) -> None:
    """An emptied disk must not found a cluster of its own."""
    refused(cli(*_node(tmp_path / "data", "--bootstrap-timeout", "0.3")), 75, "--bootstrap")


def test_bootstrap_beside_a_running_cluster(cli: Cli, quorum: LocalQuorum, tmp_path: Path) -> None:
    """A blank disk does not vote in the place of a lost one."""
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
def test_sizes_that_survive_little_are_warned_of(cli: Cli, tmp_path: Path, peers: str, what: tuple[str, ...]) -> None:
    """Allowed, with a plain warning before the start."""
    ran = cli(*_node(tmp_path / "data", "--bootstrap-timeout", "0.1", peers=peers))
    assert ran.code == 75
    (warning,) = (line for line in ran.err.splitlines() if line.startswith("leaderlease: warning: "))
    names(warning, *what)


def test_one_address_for_two_is_warned_of(cli: Cli, tmp_path: Path) -> None:
    """A slip of the hand that nobody would find: each node asks itself for the other."""
    peers = f"node-0={NOBODY},node-1={NOBODY},node-2=127.0.0.1:0"
    ran = cli(*_node(tmp_path / "data", "--bootstrap-timeout", "0.1", peers=peers))
    names(ran.err, "node-0 and node-1", NOBODY)


# --- a node that runs ----------------------------------------------------------------------------------------


def test_log_of_a_bootstrap_has_no_warnings(quorum: LocalQuorum) -> None:
    """Members that come up a moment apart are no cause for alarm."""
    for node in quorum.nodes:
        start, _, _ = node.log.read_text().partition(said.NODE_SERVES)
        assert {line.split()[2] for line in start.splitlines()} == {"I"}, start


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_signal_ends_a_node_with_0(copy: Path, number: int) -> None:
    """An orderly stop is no failure."""
    command = [sys.executable, "-m", "leaderlease", *_node(copy)]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True, preexec_fn=die_with_parent()) as process:
        assert process.stderr is not None
        lines = iter(process.stderr.readline, "")
        assert any(said.NODE_SERVES in line for line in lines)
        process.send_signal(number)
        assert process.wait(PATIENCE_S) == 0
        assert "Traceback" not in "".join(lines)


# --- inspect -------------------------------------------------------------------------------------------------


def _damage(data: Path) -> None:
    path = data / DATABASE
    content = bytearray(path.read_bytes())
    at = content.rindex(b"node-0")
    content[at] ^= 1
    path.write_bytes(content)


def test_inspect_shows_identity_and_registers(cli: Cli, disk: Path) -> None:
    """Whose disk it is, what it holds, and that every checksum holds; nothing is written."""
    before = {path: path.read_bytes() for path in disk.iterdir()}
    ran = cli("node", "inspect", disk)
    assert ran.code == 0
    names(ran.out, "node-0", "m/members")
    assert {path: path.read_bytes() for path in disk.iterdir()} == before


def test_inspect_in_json(cli: Cli, disk: Path) -> None:
    """Programs get the same."""
    found = json.loads(cli("node", "inspect", disk, "-o", "json").out)
    assert found["problems"] == []
    assert (found["epoch"], found["format"], found["incarnation"]) == (1, 1, 1)
    assert [member["uuid"] for member in found["members"]] == [found["member"]]


def test_inspect_of_damage_shows_what_is_left_and_fails(cli: Cli, copy: Path) -> None:
    """The damage is listed, the rest is shown, and the exit code is that of storage."""
    _damage(copy)
    ran = cli("node", "inspect", copy)
    refused(ran, 74)
    names(ran.out, "checksum")


def test_inspect_of_no_data_directory(cli: Cli, tmp_path: Path) -> None:
    """An empty directory, and one that is not there."""
    for path in (tmp_path, tmp_path / "none"):
        refused(cli("node", "inspect", path), 78, (str(path), said.NO_DATA))


def test_inspect_of_a_running_node(cli: Cli, quorum: LocalQuorum) -> None:
    """What is being written cannot be judged."""
    refused(cli("node", "inspect", quorum.nodes[0].data), 78, (str(quorum.nodes[0].data), said.LOCKED))
