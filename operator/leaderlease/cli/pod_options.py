"""The options that ``sidecar`` and ``lease-endpoint`` share, and the configuration that follows from them."""

import math
import os
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from leaderlease.base.parsing.names import parse_identity
from leaderlease.base.parsing.values import plain_line
from leaderlease.cli import types
from leaderlease.cli.options import tls_paths
from leaderlease.conventions.settings import HEALTH_SETTINGS, Choices, Integers, Seconds, Setting
from leaderlease.conventions.sidecar import VARIABLE_POD_LABEL
from leaderlease.errors import ConfigError
from leaderlease.pod.config import PodConfig, parse_listen

Decorator = Callable[[Any], Any]

PATH = click.Path(path_type=Path)


def _together(*options: Decorator) -> Decorator:
    def add(command: Any) -> Any:
        for option in reversed(options):
            command = option(command)
        return command

    return add


candidate = _together(
    types.option(
        "--identity",
        type=types.IDENTITY,
        default="",
        downward="POD_NAME",
        help="Name of this candidate, as others see it.  [default: the host name]",
    ),
    types.option("--pod-uid", default="", downward="POD_UID", help="UID of the pod, shown with the holder."),
    types.option(
        "--endpoints", default="", help="Client addresses of the nodes, nearest first: host:port,host:port,..."
    ),
)
listen_pod: Decorator = types.option(
    "--listen-pod",
    default="",
    help="host:port of the read-only API for probes, Prometheus and load balancers. Empty: not served.",
)
credentials = _together(
    types.option("--token-file", type=PATH, help="File with a bearer token; read for each connection."),
    types.option("--tls-ca", type=PATH, help="PEM file: CA of the nodes' certificates."),
    types.option("--tls-cert", type=PATH, help="PEM file: client certificate for the nodes."),
    types.option("--tls-key", type=PATH, help="PEM file: private key of the certificate."),
)


def declared(settings: tuple[Setting[Any], ...]) -> Decorator:
    """Add an option for each setting. The command receives its value under the name ``setting.attribute``."""
    return _together(*map(_option, settings))


def _option(setting: Setting[Any]) -> Decorator:
    # The bounds of a health setting apply only with --health, so ``parse_health_check`` checks them.
    is_bounded = setting not in HEALTH_SETTINGS
    parsing: dict[str, Any] = {}
    match setting.allowed:
        case Seconds(least, most):
            parsing = {"type": types.seconds(least, most) if is_bounded else types.seconds(-math.inf)}
        case Integers() if is_bounded:
            parsing = {"type": int, "callback": lambda _context, _option, value: setting.check(value)}
        case Integers():
            parsing = {"type": int}
        case Choices(words):
            parsing = {"type": click.Choice(words, case_sensitive=False)}
    return types.option(setting.flag, setting.attribute, default=setting.default, help=setting.summary, **parsing)


def configure[Config: PodConfig](
    config_class: Callable[..., Config],
    *,
    identity: str,
    pod_uid: str,
    endpoints: str,
    listen_pod: str,
    tls_ca: Path | None,
    tls_cert: Path | None,
    tls_key: Path | None,
    **attributes: Any,
) -> Config:
    """Convert the shared options, and build a configuration from them and the other ``attributes``.

    Raises:
        ConfigError: An option is invalid, or the options do not fit together.
    """
    if tls_ca is None and (tls_cert is not None or tls_key is not None):
        raise ConfigError("--tls-cert and --tls-key require --tls-ca")
    # A copy of a pod lacks the injection label, and so must not compete.
    is_idle = os.environ.get(VARIABLE_POD_LABEL) in ("", "false")
    return config_class(
        identity=parse_identity(identity or socket.gethostname(), "--identity"),
        pod_uid=plain_line(pod_uid),
        endpoints=endpoints or None,
        listen_pod=parse_listen("--listen-pod", listen_pod) if listen_pod else None,
        tls=None if is_idle else tls_paths(tls_cert, tls_key, tls_ca),
        is_idle=is_idle,
        **attributes,
    )
