"""Option types for click, based on ``leaderlease.base.parsing``.

Keep this module's imports minimal, because ``leaderlease run`` loads it before forking the watchdog process.
"""

import contextlib
import math
import os
from collections.abc import Callable
from typing import Any, Final

import click
from click.core import ParameterSource

from leaderlease.base.bounds import WIRE_INTEGER_MAX
from leaderlease.base.parsing.names import parse_declarable_name, parse_lease, plain_identity
from leaderlease.base.parsing.times import format_duration, parse_duration, parse_seconds
from leaderlease.base.parsing.values import LOG_FORMATS, LOG_LEVELS, parse_restriction, parse_switch, refuse
from leaderlease.conventions.namespace import full_name
from leaderlease.version import __version__

VARIABLE_PREFIX: Final = "LEADERLEASE_"
SIMILARITY_MIN: Final = 0.85
"""Minimum difflib similarity at which a variable, a label or an annotation counts as a misspelling of ours."""
AGENT_IMAGE: Final = f"leaderlease/agent:{__version__}"
"""The image that injection writes by default. Without a tag, Kubernetes would pull ``latest``, which no release has."""


class Parsed(click.ParamType):  # type: ignore[type-arg]  # generic since click 8.4 only
    """An option type that delegates to a parser function.

    Error messages include the flag, and the environment variable if the value came from the environment.

    Args:
        name: The type name shown in the help text.
        read: The parser. It receives the value and a field name for error messages, and raises ``ConfigError`` if the
            value is invalid.
    """

    def __init__(self, name: str, read: Callable[[Any, str], Any]) -> None:
        self.name = name
        self._read = read

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Parse and validate the option's value."""
        return self._read(value, _field(param, ctx))


class _Restriction(Parsed):
    """The type of a repeatable option whose value is a list."""

    def split_envvar_value(self, rv: str) -> list[str]:
        """Return the environment variable's value unsplit. Otherwise click would treat a blank value as unset."""
        return [rv]


class _SecuritySwitch(click.types.BoolParamType):
    """A boolean option type for security settings. It rejects a blank value, which click would treat as false."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Parse a boolean, rejecting blank values."""
        return parse_switch(value, _field(param, ctx))


class _Seconds(float):
    """A duration in seconds that ``--help`` displays in human-readable form."""

    def __str__(self) -> str:
        return format_duration(round(self * 1_000))


def variable_of(flag: str) -> str:
    """Return the environment variable for a flag, for example LEADERLEASE_DATA for --data."""
    return VARIABLE_PREFIX + flag.partition("/")[0].removeprefix("--").replace("-", "_").upper()


def option(*names: str, downward: str = "", **attributes: Any) -> Callable[[click.decorators.FC], click.decorators.FC]:
    """Create an option whose help text shows its default and its environment variables.

    ``downward`` is an optional fallback variable, such as POD_NAME from the Kubernetes downward API.
    """
    variable = variable_of(names[0])
    default = attributes.get("default")
    if isinstance(default, float):
        attributes["default"] = _Seconds(default)
    return click.option(
        *names,
        envvar=[variable, downward] if downward else variable,
        show_envvar=True,
        show_default=default not in (None, ""),
        **attributes,
    )


def log_format_option(*, expose_value: bool = False) -> Callable[[click.decorators.FC], click.decorators.FC]:
    """Create the option ``--log-format``. It takes effect before the command runs: see ``cli/log_format.py``."""
    return option(
        "--log-format",
        type=click.Choice(LOG_FORMATS, case_sensitive=False),
        default="text",
        expose_value=expose_value,
        help="Format of the log; json writes one object per line.",
    )


def kubeconfig_options(command: Any) -> Any:
    """Add the ``kubeconfig`` and ``context`` options, which select the API server, to a command."""
    where = "Path of the kubeconfig.  [default: the pod's own credentials, otherwise ~/.kube/config]"
    command = option("--context", default="", help="Context in the kubeconfig.")(command)
    return option("--kubeconfig", default="", help=where)(command)


def seconds(least_s: float, most_s: float = math.inf) -> Parsed:
    """Return an option type that parses a time limit into seconds."""
    return Parsed("time", lambda value, field: parse_seconds(value, field, least_s, most_s))


def positive(name: str, most: int) -> Parsed:
    """Return an option type that parses an integer from 1 to ``most``."""

    def read(value: Any, field: str) -> int:
        with contextlib.suppress(ValueError):
            if 1 <= (number := int(value)) <= most:
                return number
        refuse(field, value, f"an integer from 1 to {most}")

    return Parsed(name, read)


def _lease_or_parts(value: str, field: str) -> str:
    name = full_name(value.strip())
    if name.endswith("/") and name.count("/") == 2:
        parse_declarable_name(name[:-1])
        return name
    return parse_lease(name)


def restriction(item: str) -> Parsed:
    """Return an option type that parses each occurrence of an allowlist option into a list.

    Omitting the option allows everything.
    """
    return _Restriction("text", lambda value, field: parse_restriction(value, field, item))


SECURITY_SWITCH = _SecuritySwitch()
DURATION = Parsed("duration", lambda value, field: format_duration(parse_duration(value, field)))
"""The option type for a lease duration. The command receives it as a string."""
LEASE = Parsed("lease", lambda value, field: parse_lease(full_name(value.strip())))
"""The option type for a lease name. The command receives it with its namespace in place of ``./``."""
LEASE_OR_PARTS = Parsed("lease", _lease_or_parts)
"""The same, or ``namespace/name/`` for all parts of a set."""
PREFIX = Parsed("text", lambda value, field: full_name(value))
"""The option type for the beginning of lease names."""
TERM = positive("term", WIRE_INTEGER_MAX)
"""The option type for a lease term (fencing token). Only the nodes can check whether it is current."""
IDENTITY = Parsed("text", lambda value, field: value and plain_identity(value, field))
"""The option type for a holder's name. If it is empty, the command chooses a default."""
LOG_LEVEL = click.Choice(LOG_LEVELS, case_sensitive=False)
PULL_POLICY = click.Choice(["", "Always", "IfNotPresent", "Never"], case_sensitive=False)
"""The option type for an image pull policy. If it is empty, Kubernetes chooses the policy."""


def _field(param: click.Parameter | None, ctx: click.Context | None) -> str:
    if param is None:
        return "value"
    flag = max(param.opts, key=len) if isinstance(param, click.Option) else (param.name or "").upper()
    if ctx is None or ctx.get_parameter_source(param.name or "") is not ParameterSource.ENVIRONMENT:
        return flag
    names = [param.envvar] if isinstance(param.envvar, str) else list(param.envvar or ())
    return f"{flag} ({next((name for name in names if os.environ.get(name)), flag)})"
