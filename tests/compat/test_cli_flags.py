"""Every released command, also of the kubectl plugin, keeps its flags, defaults, variables, choices and arguments."""

import subprocess
import sysconfig
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from compat import flags
from compat.promises import PROMISES
from leaderlease.cli import main, root
from leaderlease.cli.plugin import commands as plugin
from leaderlease.cli.plugin.settings import Settings

PROGRAMS = {"cli": ("leaderlease", root), "plugin": ("kubectl leaderlease", plugin.root)}
"""The name and the root command of the program that each area records."""


def sample(option: dict[str, Any], file: Path) -> list[str]:
    """Return sample command-line arguments for an option's value, or an empty list if it takes no value."""
    if option["is_flag"]:
        return []
    if option["type"] in ("path", "file"):
        return [str(file)]
    return [next(choice for choice in option.get("choices", ["1"]) if choice)]


def title(area: str, command: str) -> str:
    return f"{PROGRAMS[area][0]} {command}".strip()


def commands(*, with_new: bool) -> list[Any]:
    """Return the area and the name of the commands of the latest release, and optionally of the current commands."""
    return [
        pytest.param(area, command, id=title(area, command))
        for area, (_, group) in PROGRAMS.items()
        for command in sorted({*PROMISES.known(area), *(dict(flags.walk(group)) if with_new else ())})
        if command in dict(flags.walk(group)) or title(area, command) not in PROMISES.may_go
    ]


@pytest.mark.parametrize(("area", "command"), commands(with_new=PROMISES.is_recording))
def test_flags_and_arguments_of_each_command_are_backward_compatible(area: str, command: str) -> None:
    current, where = dict(flags.walk(PROGRAMS[area][1])), title(area, command)
    assert command in current, f"{where}: is gone"
    PROMISES.check(area, command, flags.describe(current[command]), partial(flags.lost, where=where))


@pytest.mark.parametrize(("area", "command"), commands(with_new=False))
def test_command_accepts_all_flags_of_the_latest_release(
    area: str, command: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "empty.toml"
    file.touch()
    words = command.split()
    for flag, option in PROMISES.known(area)[command]["options"].items():
        if (command, flag) != ("", "--version") and f"{title(area, command)} {flag}" not in PROMISES.may_go:
            words += [flag, *sample(option, file)]
    code = main([*words, "--help"], group=PROGRAMS[area][1])
    printed = capsys.readouterr()
    assert code == 0, printed.err
    assert "usage:" in printed.out.lower()


def test_plugin_keeps_the_defaults_that_its_flags_do_not_state() -> None:
    assert (Settings().output, Settings().timeout_s) == ("table", 5)


@pytest.mark.parametrize("name", ["leaderlease", "kubectl-leaderlease"])
def test_installed_program_prints_its_version(name: str) -> None:
    program = Path(sysconfig.get_path("scripts")) / name
    assert subprocess.check_output([program, "--version"], text=True).startswith(f"{name}, version ")
