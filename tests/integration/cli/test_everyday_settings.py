"""Common input variations, such as stray whitespace, in options, environment variables and the settings file."""

import json
import math
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from leaderlease.cli import node as node_module
from leaderlease.cli import root
from leaderlease.cli.sidecar import configure, sidecar
from leaderlease.node.config import NodeConfig, check_config
from leaderlease.sidecar.config import SidecarConfig
from support.commands import Cli
from support.refusals import refused

NODE = ("node", "--name", "a", "--data", "d", "--peers", "a=127.0.0.1:1")


@pytest.fixture
def configs(monkeypatch: pytest.MonkeyPatch) -> list[NodeConfig]:
    """Collect the validated node configurations instead of starting nodes."""
    found: list[NodeConfig] = []
    monkeypatch.setattr(node_module, "run_node", lambda config: (check_config(config), found.append(config)))
    return found


def _sidecar(*words: str) -> SidecarConfig:
    with sidecar.make_context("sidecar", ["--lease", "a", *words]) as context:
        return configure(**{name: value for name, value in context.params.items() if name != "log_level"})


def _choices(command: click.Command, context: click.Context) -> Iterator[tuple[click.Parameter, click.Context]]:
    yield from ((one, context) for one in command.params if isinstance(one.type, click.Choice))
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            below = command.get_command(context, name)
            assert below is not None
            yield from _choices(below, click.Context(below, context, name))


def test_options_with_fixed_choices_ignore_surrounding_whitespace() -> None:
    found = list(_choices(root, root.make_context("leaderlease", ["version"])))
    assert {"log_level", "auth", "output", "mode", "shell", "scenarios"} <= {one.name for one, _ in found}
    for parameter, context in found:
        assert isinstance(parameter.type, click.Choice)
        for choice in parameter.type.choices:
            assert parameter.type.convert(f" {choice} \r\n", parameter, context) == choice


@pytest.mark.parametrize("place", ["option", "variable", "file"])
def test_log_level_with_trailing_space_is_accepted(
    cli: Cli, configs: list[NodeConfig], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, place: str
) -> None:
    levels: list[str] = []
    monkeypatch.setattr(node_module, "log_to_stderr", lambda level, name: levels.append(level))
    monkeypatch.setenv("LEADERLEASE_LOG_LEVEL", "Debug " if place == "variable" else "")
    (tmp_path / "node.toml").write_text("log-level = 'Debug '" if place == "file" else "")
    option = ("--log-level", "Debug ") if place == "option" else ()
    assert cli(*NODE, "--config", tmp_path / "node.toml", *option).code == 0
    assert levels == ["debug"]


def test_sidecar_ignores_whitespace_around_drain_and_health_options() -> None:
    assert _sidecar("--drain", "None ").drain == "none"
    config = _sidecar("--drain", " health\n", "--health", " tcp://127.0.0.1:1 ")
    assert config.drain == "health"
    assert config.health is not None
    assert _sidecar("--drain", " tcp://127.0.0.1:1").drain_at == ("127.0.0.1", 1)
    assert _sidecar("--health", "http://127.0.0.1:1/ready \n").health.path == "/ready"  # type: ignore[union-attr]


def test_sidecar_ignores_health_check_timing_options_if_no_check_is_configured() -> None:
    assert _sidecar("--health-period", "0", "--health-timeout", "-1").health is None


def test_trailing_newline_is_stripped_from_sidecar_identity() -> None:
    assert _sidecar("--identity", "alice\n").identity == "alice"


@pytest.mark.parametrize(("text", "seconds"), [("inf", math.inf), ("1e9", 1e9), ("0.0001", 0.0001), ("\uff13", 3)])
def test_node_accepts_any_positive_bootstrap_timeout(
    cli: Cli, configs: list[NodeConfig], text: str, seconds: float
) -> None:
    assert cli(*NODE, "--bootstrap-timeout", text).code == 0
    assert configs[0].bootstrap_timeout_s == seconds


@pytest.mark.parametrize("name", ["rack 1", "rack;1"])
def test_member_name_can_contain_space_or_semicolon(cli: Cli, configs: list[NodeConfig], name: str) -> None:
    """If a member name contains a space or semicolon, the entries in ``--peers`` must be separated by commas."""
    assert cli(*NODE[:-1], f"a=127.0.0.1:1, {name}=127.0.0.1:2").code == 0
    assert configs[0].peers == (("a", "127.0.0.1:1"), (name, "127.0.0.1:2"))


def test_settings_file_accepts_unquoted_integer(cli: Cli, configs: list[NodeConfig], tmp_path: Path) -> None:
    (tmp_path / "node.toml").write_text("era = 1\ncluster = 'c0c0c0c0-0000-4000-8000-000000000001'\n")
    assert cli(*NODE, "--config", tmp_path / "node.toml").code == 0
    assert configs[0].era == 1


def test_empty_lock_delay_means_zero(ask: Cli) -> None:
    assert json.loads(ask("declare", "everyday/a", "--lock-delay", "", "-o", "json").out)["lock_delay"] == "0s"


def test_control_character_in_declared_identity_is_escaped(ask: Cli) -> None:
    assert json.loads(ask("declare", "everyday/a", "--identity", "a\tb", "-o", "json").out)["identities"] == ["a\\tb"]


@pytest.mark.parametrize("term", [str(2**53), str(2**63), "1_000"])
def test_verify_rejects_term_that_was_never_granted(ask: Cli, term: str) -> None:
    refused(ask("verify", "everyday/b", term), 76, str(int(term)))


def test_token_file_can_contain_spaces(ask: Cli, tmp_path: Path) -> None:
    """Only the node validates the token, and a node without authentication ignores it."""
    (tmp_path / "token").write_text("not needed\n")
    assert ask("get", "--token-file", tmp_path / "token").code == 0


@pytest.mark.parametrize("content", ["", "\n", "Zürich"])
def test_blank_or_non_ascii_token_file_is_rejected(ask: Cli, tmp_path: Path, content: str) -> None:
    (tmp_path / "token").write_text(content)
    refused(ask("get", "--token-file", tmp_path / "token"), 2, ("--token-file", str(tmp_path / "token")))
