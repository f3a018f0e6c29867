"""Every released command keeps its flags, defaults, environment variables, choices and arguments."""

import subprocess
import sysconfig
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from compat import flags
from compat.promises import PROMISES
from leaderlease.cli import main, root

pytestmark = pytest.mark.compat

FROZEN = PROMISES.known("cli")


def sample(option: dict[str, Any], file: Path) -> list[str]:
    """Return sample command-line arguments for an option's value, or an empty list if it takes no value."""
    if option["is_flag"]:
        return []
    if option["type"] in ("path", "file"):
        return [str(file)]
    return [next(choice for choice in option.get("choices", ["1"]) if choice)]


def title(command: str) -> str:
    return f"leaderlease {command}".strip()


def command_names() -> list[str]:
    """Return the commands of all releases, plus the current commands while recording."""
    new = dict(flags.walk(root)) if PROMISES.is_recording else {}
    return sorted({*FROZEN, *new})


@pytest.mark.parametrize("command", command_names(), ids=title)
def test_flags_and_arguments_of_each_command_are_backward_compatible(command: str) -> None:
    commands = dict(flags.walk(root))
    assert command in commands, f"{title(command)} is gone"
    PROMISES.check("cli", command, flags.describe(commands[command]), partial(flags.lost, where=title(command)))


@pytest.mark.parametrize("command", sorted(FROZEN), ids=title)
def test_command_accepts_all_flags_of_earlier_releases(
    command: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "empty.toml"
    file.touch()
    words = command.split()
    for flag, option in FROZEN[command]["options"].items():
        if (command, flag) != ("", "--version"):
            words += [flag, *sample(option, file)]
    code = main([*words, "--help"])
    printed = capsys.readouterr()
    assert code == 0, printed.err
    assert "usage:" in printed.out.lower()


def test_installed_program_prints_its_version() -> None:
    program = Path(sysconfig.get_path("scripts")) / "leaderlease"
    assert subprocess.check_output([program, "--version"], text=True).startswith("leaderlease, version ")
