"""``leaderlease node``: configuration sources and invalid settings."""

import errno
import json
import os
from pathlib import Path

import pytest

from leaderlease.cli import node as node_module
from leaderlease.node.config import NodeConfig, check_config
from support import messages as said
from support.commands import Cli
from support.refusals import names, refused


@pytest.fixture
def configs(monkeypatch: pytest.MonkeyPatch) -> list[NodeConfig]:
    """Collect the node configurations, in order, instead of starting nodes."""
    found: list[NodeConfig] = []
    monkeypatch.setattr(node_module, "run_node", found.append)
    return found


def _node(data: Path, *more: str, name: str = "node-0", peers: str = "node-0=127.0.0.1:0") -> list[str]:
    free = ["--listen-client", "127.0.0.1:0", "--listen-peer", "127.0.0.1:0", "--listen-http", ""]
    return ["node", "--name", name, "--data", str(data), "--peers", peers, *free, *more]


@pytest.mark.parametrize("line", ["bootstrap = true", "era = 1", 'longest_grant = "3s"'])
def test_error_for_a_setting_below_the_peers_says_to_move_it(
    cli: Cli, configs: list[NodeConfig], tmp_path: Path, line: str
) -> None:
    file = tmp_path / "node.toml"
    file.write_text(f'name = "data"\ndata = "/d"\n[peers]\ndata = "127.0.0.1:1"\n{line}\n')
    refused(cli("node", "--config", file), 2, f"move {line.split()[0]} above [peers]")
    assert cli("node", "--config", file, "--peers", "data=127.0.0.1:1").code == 0


def test_flags_override_environment_and_environment_overrides_file(
    cli: Cli, configs: list[NodeConfig], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Precedence applies per setting, so values from all three sources are merged."""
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


def test_node_warns_of_each_variable_that_overrides_another_value_in_its_file(
    cli: Cli, configs: list[NodeConfig], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A shell that is set up for a client has the client's certificate in these variables."""
    (file := tmp_path / "node.toml").write_text('tls-cert = "server.crt"\ntls-ca = "ca.crt"\njoin = true\n')
    for name, value in {"TLS_CERT": "client.crt", "TLS_CA": "ca.crt", "JOIN": "true", "ERA": "0"}.items():
        monkeypatch.setenv(f"LEADERLEASE_{name}", value)
    (warning,) = cli(*_node(tmp_path, "--config", str(file))).err.splitlines()
    names(warning, "warning", "LEADERLEASE_TLS_CERT", "tls-cert")
    assert cli(*_node(tmp_path, "--config", str(file), "--tls-cert", "other.crt")).err == ""


def test_disk_timeout_can_be_set_by_flag_environment_variable_or_config_file(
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


def test_negated_flag_disables_option_enabled_in_config_file(
    cli: Cli, configs: list[NodeConfig], tmp_path: Path
) -> None:
    file = tmp_path / "node.toml"
    file.write_text('name = "a"\ndata = "/d"\npeers = ["a=127.0.0.1:1"]\nauto_declare = true\n')
    assert cli("node", "--config", file, "--no-auto-declare").code == 0
    assert configs[0].auto_declare is False


@pytest.mark.parametrize("between", [",", " ", ";", "\n", ", ", "\r\n"])
@pytest.mark.parametrize("place", ["flag", "variable", "file", "list in a file"])
def test_peers_are_parsed_identically_for_every_separator_and_source(
    cli: Cli, configs: list[NodeConfig], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, between: str, place: str
) -> None:
    """If the peer list were parsed as one entry, each node would form its own quorum and grant the same terms."""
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


def test_settings_with_fixed_choices_are_case_insensitive(cli: Cli, configs: list[NodeConfig], tmp_path: Path) -> None:
    (tmp_path / "node.toml").write_text("log-level = 'INFO'\nauth = 'Open'\n")
    ran = cli(*_node(tmp_path, "--config", str(tmp_path / "node.toml")))
    assert ran.code == 0, ran.err
    assert configs[0].auth == "open"


TLS = ("--tls-cert", "node.crt", "--tls-key", "node.key", "--tls-ca", "ca.crt")


@pytest.fixture
def only_checks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check the settings of a node instead of starting it."""
    monkeypatch.setattr(node_module, "run_node", check_config)


@pytest.mark.usefixtures("only_checks")
@pytest.mark.parametrize("flag", ["--listen-client", "--listen-peer"])
@pytest.mark.parametrize("address", ["0.0.0.0:1", ":1", "*:1", "[::]:1", "192.0.2.1:1", "[2001:db8::1]:1", "node-0:1"])
def test_node_beyond_loopback_refuses_to_start_until_its_access_is_chosen(
    cli: Cli, tmp_path: Path, flag: str, address: str
) -> None:
    refused(cli(*_node(tmp_path, flag, address)), 2, (flag, address, "--tls-cert", "--auth open"))


@pytest.mark.usefixtures("only_checks")
@pytest.mark.parametrize("more", [(), ("--no-tls-client-auth",)])
def test_tls_alone_does_not_protect_the_client_port(cli: Cli, tmp_path: Path, more: tuple[str, ...]) -> None:
    ran = cli(*_node(tmp_path, "--listen-client", ":1", *TLS, *more))
    refused(ran, 2, ("--listen-client", "--tls-client-auth", "--auth open"))


@pytest.mark.usefixtures("only_checks")
@pytest.mark.parametrize(
    "options",
    [
        ("--listen-client", ":1", "--listen-peer", ":2", *TLS, "--tls-client-auth"),
        ("--listen-client", ":1", "--listen-peer", ":2", *TLS, "--auth", "tokens"),
        ("--listen-client", ":1", "--listen-peer", ":2", "--auth", "open"),
        ("--listen-peer", ":2", *TLS),
        ("--listen-http", ":3"),
        ("--listen-client", "localhost:1", "--listen-peer", "[::1]:2"),
        ("--listen-client", " 127.0.0.2:1", "--listen-peer", "LOCALHOST:2"),
    ],
)
def test_node_starts_if_no_stranger_becomes_an_administrator_by_default(
    cli: Cli, tmp_path: Path, options: tuple[str, ...]
) -> None:
    ran = cli(*_node(tmp_path, *options))
    assert ran.code == 0, ran.err


@pytest.mark.usefixtures("only_checks")
def test_open_access_can_be_chosen_in_the_file_or_by_a_variable_that_is_not_empty(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = _node(tmp_path, "--listen-client", ":1")
    (file := tmp_path / "node.toml").write_text('auth = "open"\n')
    assert cli(*node, "--config", file).code == 0
    monkeypatch.setenv("LEADERLEASE_AUTH", "open")
    assert cli(*node).code == 0
    monkeypatch.setenv("LEADERLEASE_AUTH", "")
    refused(cli(*node), 2, "--auth open")


def test_help_shows_environment_variables_and_defaults(cli: Cli) -> None:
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
def test_config_file_with_unknown_key_or_invalid_value_is_rejected(
    cli: Cli, tmp_path: Path, content: str, what: str | tuple[str, ...]
) -> None:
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
def test_invalid_node_options_exit_2_with_descriptive_error(
    cli: Cli, arguments: list[str], what: str | tuple[str, ...]
) -> None:
    refused(cli("node", *arguments), 2, what)


def test_startup_fails_if_parent_of_data_directory_is_a_file(cli: Cli, tmp_path: Path) -> None:
    file = tmp_path / "file"
    file.touch()
    refused(cli(*_node(file / "data")), 74, os.strerror(errno.ENOTDIR))


def test_inspect_rejects_empty_or_missing_directory(cli: Cli, tmp_path: Path) -> None:
    for path in (tmp_path, tmp_path / "none"):
        refused(cli("node", "inspect", path), 78, (str(path), said.NO_DATA))
