"""Top-level CLI behavior: help, version and usage errors."""

import json
import logging

import pytest

import leaderlease
from leaderlease.cli import COMMANDS, SECTIONS
from support.commands import Cli


def test_help_shows_every_command_once(cli: Cli) -> None:
    """Commands are grouped into sections, and each has a short description."""
    lines = cli("--help").out.splitlines()
    for name in COMMANDS:
        assert sum(line.startswith(f"  {name} ") and len(line.split()) > 3 for line in lines) == 1, name
    assert [line.rstrip(":") for line in lines if line.rstrip(":") in SECTIONS] == list(SECTIONS)


@pytest.mark.parametrize("name", COMMANDS)
def test_every_command_prints_usage_without_a_quorum(cli: Cli, name: str) -> None:
    ran = cli(name, "--help")
    assert ran.code == 0
    assert ran.out.startswith(f"Usage: leaderlease {name}")


def test_missing_command_prints_usage_and_exits_2(cli: Cli) -> None:
    ran = cli()
    assert ran.code == 2
    assert "Usage: leaderlease" in ran.err


def test_version_command_supports_several_output_formats(cli: Cli) -> None:
    assert leaderlease.__version__ in cli("version").out
    assert leaderlease.__version__ in cli("--version").out
    found = json.loads(cli("version", "-o", "json").out)
    assert (found["version"], found["protocol_max"], found["disk_format"]) == (leaderlease.__version__, 1, 3)
    assert cli("version", "-o", "name").out == f"{leaderlease.__version__}\n"


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_completion_script_is_generated_for_each_shell(cli: Cli, shell: str) -> None:
    """Generating the script must not require the shell to be installed."""
    ran = cli("completion", shell)
    assert ran.code == 0
    assert "_LEADERLEASE_COMPLETE" in ran.out


def test_command_descriptions_in_help_are_not_truncated(cli: Cli) -> None:
    commands = cli("--help").out.partition("Try it:\n")[2]
    assert "sidecar" in commands
    assert "..." not in commands


def test_warning_of_the_sdk_reaches_standard_error_of_a_command_without_a_log(
    cli: Cli, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    cli("version")
    logger = logging.getLogger("leaderlease.example")
    monkeypatch.setattr(logger, "propagate", False)  # pytest has handlers at the root
    logger.info("connected")
    logger.warning("no majority; token=abc")
    assert capsys.readouterr() == ("", "leaderlease: warning: no majority; token=***\n")
