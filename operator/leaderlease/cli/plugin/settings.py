"""The options that every command of the plugin accepts, before or after its name, as kubectl's own do."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import click
from click.core import ParameterSource

from leaderlease.base.parsing.names import LABEL_FORM, OWN_NAMESPACE, in_namespace, is_label, parse_lease
from leaderlease.base.parsing.values import refuse, shown
from leaderlease.cli import types
from leaderlease.cli.connection import TIMEOUT_DEFAULT, TIMEOUT_MAX_S, TIMEOUT_MIN_S
from leaderlease.cli.output import FORMATS
from leaderlease.cli.plugin.access import TIMEOUT_S
from leaderlease.cli.plugin.kubectl import Kubectl
from leaderlease.errors import ConfigError


@dataclass(slots=True)
class Settings:
    """The values of the shared options. An empty value means that the option was not given."""

    namespace: str = ""
    all_namespaces: bool = False
    context: str = ""
    kubeconfig: str = ""
    as_user: str = ""
    as_groups: tuple[str, ...] = ()
    quorum: str = ""
    output: str = "table"
    timeout_s: float = TIMEOUT_S

    @property
    def kubectl(self) -> Kubectl:
        """kubectl with the chosen cluster and identity."""
        return Kubectl(context=self.context, kubeconfig=self.kubeconfig, as_user=self.as_user, as_groups=self.as_groups)

    async def chosen_namespace(self) -> str:
        """Return the namespace of ``-n`` or of the context, or an empty string for ``-A``."""
        return "" if self.all_namespaces else self.namespace or await self.kubectl.namespace()

    async def full_name(self, text: str) -> str:
        """Return ``text`` with the chosen namespace in place of its ``./``, if it has one."""
        if not (name := text.strip()).startswith(OWN_NAMESPACE):
            return text
        return in_namespace(name, await self._namespace_of(name))

    def has_namespace(self, text: str) -> bool:
        """Return whether a name can be read as ``NAMESPACE/NAME`` or ``NAMESPACE/NAME/PART``, given ``-n``."""
        first, _, rest = text.strip().partition("/")
        return is_label(rest.partition("/")[0]) and self.namespace in ("", first)

    async def lease(self, text: str, parse: Callable[[str], str] = parse_lease) -> str:
        """Return the stored name of a lease. If ``text`` has no namespace, it is ``NAME`` or ``NAME/PART``.

        Raises:
            ConfigError: The name is invalid, or contradicts ``-A``.
        """
        name = text.strip()
        if not is_label(name.partition("/")[0]):
            refuse("lease name", text, f"NAME or NAMESPACE/NAME, where each part has {LABEL_FORM}")
        if self.has_namespace(name):
            return parse(name)
        return parse(f"{await self._namespace_of(name)}/{name}")

    async def _namespace_of(self, name: str) -> str:
        if self.all_namespaces:
            raise ConfigError(f"-A cannot be used with the name {shown(name)}; use -n, or begin it with NAMESPACE/")
        return await self.chosen_namespace()


def shared_options[Command: Callable[..., Any]](command: Command) -> Command:
    """Add the shared options to a command or group. Their values are collected in the ``Settings`` of the context."""
    label = types.Parsed("name", _label)
    for option in (
        _option("-n", "--namespace", type=label, help="Namespace of the leases.  [default: that of the context]"),
        _option("-A", "--all-namespaces", is_flag=True, help="Show the leases of all namespaces."),
        _option(
            "-o",
            "--output",
            type=click.Choice([*FORMATS, "wide"], case_sensitive=False),
            help="Output format; wide is the same as table.  [default: table]",
        ),
        _option("--context", metavar="NAME", help="Context in the kubeconfig."),
        _option("--kubeconfig", metavar="PATH", help="Path of the kubeconfig."),
        _option("--as", "as_user", metavar="USER", help="User to impersonate."),
        _option("--as-group", "as_groups", metavar="GROUP", multiple=True, help="Group to impersonate; repeatable."),
        _option(
            "--quorum",
            type=label,
            help="LeaderQuorum to ask.  [default: that of the LeaderLease, otherwise default or the only one]",
        ),
        _option(
            "--timeout",
            "timeout_s",
            type=types.seconds(TIMEOUT_MIN_S, TIMEOUT_MAX_S),
            metavar="TIME",
            help=f"Time to wait for a node or the operator to answer.  [default: {TIMEOUT_DEFAULT}]",
        ),
    )[::-1]:
        command = option(command)
    return command


def _option[Command: Callable[..., Any]](*names: str, **attributes: Any) -> Callable[[Command], Command]:
    return click.option(*names, expose_value=False, callback=_remember, **attributes)


def _remember(ctx: click.Context, parameter: click.Parameter, value: Any) -> None:
    """Store an option that was given. A later one replaces an earlier one, except that groups add up."""
    settings = ctx.ensure_object(Settings)
    name = parameter.name or ""
    if ctx.get_parameter_source(name) is not ParameterSource.COMMANDLINE:
        return
    if name == "as_groups":
        value = settings.as_groups + value
    setattr(settings, name, "table" if (name, value) == ("output", "wide") else value)


def _label(value: str, field: str) -> str:
    if value and not is_label(value):
        refuse(field, value, f"a name of {LABEL_FORM}")
    return value
