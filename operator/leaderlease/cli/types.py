"""Option types for click, based on ``leaderlease.parsing``.

It imports little: ``run`` forks its watchdog before it imports the rest.
"""

import contextlib
import math
import os
from collections.abc import Callable
from typing import Any

import click
from click.core import ParameterSource

from leaderlease.parsing.bounds import WIRE_INTEGER_MAX
from leaderlease.parsing.names import parse_lease, plain_identity
from leaderlease.parsing.times import format_duration, parse_duration, parse_seconds
from leaderlease.parsing.values import parse_restriction, parse_switch, refuse


class Parsed(click.ParamType):  # type: ignore[type-arg]  # generic since click 8.4 only
    """An option type that a function parses. Errors name the flag, and the variable if the value came from one.

    Args:
        name: The name of the type, for display.
        read: Takes a value and its field; raises ``ConfigError``.
    """

    def __init__(self, name: str, read: Callable[[Any, str], Any]) -> None:
        self.name = name
        self._read = read

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Read a value."""
        return self._read(value, _field(param, ctx))


class _Restriction(Parsed):
    """A list in an option that can be repeated."""

    def split_envvar_value(self, rv: str) -> list[str]:
        """Keep the variable whole: click would split a blank one into no values, as if it were not set."""
        return [rv]


class _SecuritySwitch(click.types.BoolParamType):
    """A switch that turns a check on. A blank value is refused, where click would read it as false."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Read a value."""
        return parse_switch(value, _field(param, ctx))


class _Seconds(float):
    """A default that `--help` shows as people write it; programs that read the options get the number."""

    def __str__(self) -> str:
        return format_duration(round(self * 1_000))


def option(*names: str, downward: str = "", **attributes: Any) -> Callable[[click.decorators.FC], click.decorators.FC]:
    """Make an option that shows its default and its variables: LEADERLEASE_DATA for --data, then ``downward``."""
    variable = "LEADERLEASE_" + names[0].partition("/")[0].removeprefix("--").replace("-", "_").upper()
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


def kubeconfig_options(command: Any) -> Any:
    """Give a command ``kubeconfig`` and ``context``, which name the API server."""
    where = "Path of the kubeconfig.  [default: the pod's own credentials, otherwise ~/.kube/config]"
    command = option("--context", default="", help="Context in the kubeconfig.")(command)
    return option("--kubeconfig", default="", help=where)(command)


def seconds(least_s: float, most_s: float = math.inf) -> Parsed:
    """Return the type of a time limit, which a command gets in seconds."""
    return Parsed("time", lambda value, field: parse_seconds(value, field, least_s, most_s))


def _term(value: Any, field: str) -> int:
    """Accept every term that a request can carry: the nodes answer whether it is the current one."""
    with contextlib.suppress(ValueError):
        if 1 <= (term := int(value)) <= WIRE_INTEGER_MAX:
            return term
    refuse(field, value, f"a whole number from 1 to {WIRE_INTEGER_MAX}")


def restriction(item: str) -> Parsed:
    """Return the type of a list whose absence permits everything. A command gets a list for each use of the option."""
    return _Restriction("text", lambda value, field: parse_restriction(value, field, item))


SECURITY_SWITCH = _SecuritySwitch()
DURATION = Parsed("duration", lambda value, field: format_duration(parse_duration(value, field)))
"""How long a lease lasts; a command gets it as a text."""
LEASE = Parsed("lease", lambda value, field: parse_lease(value))
"""A lease by its full name."""
TERM = Parsed("term", _term)
"""A fencing token."""
IDENTITY = Parsed("text", lambda value, field: value and plain_identity(value, field))
"""The name of a holder; an empty one leaves the choice to the command."""
LOG_LEVEL = click.Choice(["debug", "info", "warning", "error"], case_sensitive=False)
PULL_POLICY = click.Choice(["", "Always", "IfNotPresent", "Never"], case_sensitive=False)
"""When Kubernetes pulls an image; empty leaves it to Kubernetes."""


def _field(param: click.Parameter | None, ctx: click.Context | None) -> str:
    if param is None:
        return "value"
    flag = max(param.opts, key=len) if isinstance(param, click.Option) else (param.name or "").upper()
    if ctx is None or ctx.get_parameter_source(param.name or "") is not ParameterSource.ENVIRONMENT:
        return flag
    names = [param.envvar] if isinstance(param.envvar, str) else list(param.envvar or ())
    return f"{flag} ({next((name for name in names if os.environ.get(name)), flag)})"
