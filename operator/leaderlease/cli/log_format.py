"""Reads the command line before click does: for the log format of usage errors, and for values that click drops."""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import click

from leaderlease.bounds import CONFIG_BYTES_MAX
from leaderlease.errors import ConfigError
from leaderlease.parsing.files import read_text
from leaderlease.parsing.values import LOG_FORMATS

SEEM_REPEATABLE: Final = frozenset(
    {"--endpoints", "--peers", "--lease", "--prefix", "--identity", "--to", "--health", "--drain", "--tls-ca"}
)
"""The options that a user may repeat in order to add a value. A repetition of any other option is meant to override."""


def wants_json(command: click.Command, words: Sequence[str]) -> bool:
    """Return whether the first valid setting among the flag, the variable and the ``--config`` file is ``json``."""
    options = _options(command)
    if "--log-format" not in options or (pairs := _given(command, options, words)) is None:
        return False
    given = dict(pairs)
    found = _valid(given.get("--log-format")) or _valid(os.environ.get("LEADERLEASE_LOG_FORMAT"))
    if not found and "--config" in options:
        found = _from_file(Path(given.get("--config") or os.environ.get("LEADERLEASE_CONFIG", "")))
    return found == "json"


def overridden(command: click.Command, words: Sequence[str]) -> list[str]:
    """Return the flags of ``SEEM_REPEATABLE`` that have several values, of which the command takes only the last."""
    options = _options(command)
    pairs = _given(command, options, words) or []
    last = dict(pairs)
    return sorted(
        {flag for flag, value in pairs if value != last[flag] and not options[flag].multiple} & SEEM_REPEATABLE
    )


def _options(command: click.Command) -> dict[str, click.Option]:
    return {
        flag: one for one in command.params if isinstance(one, click.Option) for flag in one.opts + one.secondary_opts
    }


def _given(
    command: click.Command, options: dict[str, click.Option], words: Sequence[str]
) -> list[tuple[str, str]] | None:
    """Return each flag with its value, or None if the words ask for help or a subcommand, which print no log.

    Unlike click's parser, this continues after a mistake.
    """
    given = []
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
            given.append((flag, value if equals or options[flag].is_flag else next(rest, "")))
        elif word.startswith("-"):
            # Short flags can be joined, as in -qq.
            has_unknown |= any(f"-{letter}" not in options for letter in word[1:])
        elif not has_unknown and not command.context_settings.get("allow_interspersed_args", True):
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
