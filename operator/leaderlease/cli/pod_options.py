"""The options that ``sidecar`` and ``lease-endpoint`` share."""

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from leaderlease.cli import types
from leaderlease.cli.options import Tls, tls_paths
from leaderlease.conventions.sidecar import VARIABLE_POD_LABEL
from leaderlease.errors import ConfigError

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
log = _together(
    types.option("--log-level", type=types.LOG_LEVEL, default="info", help="Minimum log level."),
    types.log_format_option(),
)


def is_idle() -> bool:
    """Return whether this is a copy of a pod that lacks the injection label, and so must not compete."""
    return os.environ.get(VARIABLE_POD_LABEL) in ("", "false")


def tls_files(*, cert: Path | None, key: Path | None, ca: Path | None) -> Tls | None:
    """Return the files for TLS to the nodes, or None if none are used.

    Raises:
        ConfigError: The options do not fit together.
    """
    if ca is None and (cert is not None or key is not None):
        raise ConfigError("--tls-cert and --tls-key require --tls-ca")
    return None if is_idle() else tls_paths(cert, key, ca)
