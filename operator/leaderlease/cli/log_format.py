"""Finds the log format before click parses the command line, so that usage errors have that format, too."""

import os
from collections.abc import Sequence
from pathlib import Path

import click

from leaderlease.errors import ConfigError
from leaderlease.parsing.bounds import CONFIG_BYTES_MAX
from leaderlease.parsing.files import read_text
from leaderlease.parsing.values import LOG_FORMATS


def wants_json(command: click.Command, words: Sequence[str]) -> bool:
    """Return whether the first valid setting among the flag, the variable and the ``--config`` file is ``json``."""
    options = {
        flag: one for one in command.params if isinstance(one, click.Option) for flag in one.opts + one.secondary_opts
    }
    if "--log-format" not in options or (given := _given(command, options, words)) is None:
        return False
    found = _valid(given.get("--log-format")) or _valid(os.environ.get("LEADERLEASE_LOG_FORMAT"))
    if not found and "--config" in options:
        found = _from_file(Path(given.get("--config") or os.environ.get("LEADERLEASE_CONFIG", "")))
    return found == "json"


def _given(command: click.Command, options: dict[str, click.Option], words: Sequence[str]) -> dict[str, str] | None:
    """Return the values of the options, or None if the words ask for help or a subcommand, which print no log.

    Unlike click's parser, this continues after a mistake.
    """
    given = {}
    has_unknown = False
    rest = iter(words)
    for word in rest:
        flag, equals, value = word.partition("=")
        flag = flag.strip()
        if flag in ("-h", "--help") or (isinstance(command, click.Group) and flag in command.commands):
            return None
        if word == "--":
            if not isinstance(command, click.Group):
                break
        elif flag in options:
            given[flag] = value if equals or options[flag].is_flag else next(rest, "")
        elif word.startswith("-"):
            # Short flags can be joined, as in -qq.
            has_unknown |= any(f"-{letter}" not in options for letter in word[1:])
        elif not has_unknown and any(isinstance(one, click.Argument) for one in command.params):
            break  # the remaining words belong to the command of `leaderlease run`
    return given


def _from_file(path: Path) -> str:
    import tomllib

    try:
        # A pipe can be read only once.
        found = tomllib.loads(read_text(path, "--config", CONFIG_BYTES_MAX)) if path.is_file() else {}
    except (ConfigError, OSError, ValueError, RecursionError):
        return ""  # the command reports the error when it reads the file
    return _valid(found.get("log-format", found.get("log_format")))


def _valid(value: object) -> str:
    text = str(value).strip().lower()
    return text if text in LOG_FORMATS else ""
