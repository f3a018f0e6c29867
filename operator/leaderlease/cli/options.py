"""Options shared by all commands that connect to nodes, including ``leaderlease run``.

Keep this module's imports minimal. ``run`` forks a watchdog process at startup, and every module imported before the
fork stays in the watchdog's memory.
"""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from leaderlease.base.parsing.files import read_token, require_token, shown_path
from leaderlease.client.transport import pod_directory, variables
from leaderlease.client.transport.endpoints import ENDPOINTS_DEFAULT, ENDPOINTS_VARIABLE
from leaderlease.errors import ConfigError

Tls = tuple[str | None, str | None, str]
"""The paths to the certificate, private key and CA certificate files."""


def client_options(command: Any) -> Any:
    """Add the options ``endpoints``, ``tls_ca``, ``tls_cert``, ``tls_key`` and ``token_file`` to a command."""
    for option in reversed(_options()):
        command = option(command)
    return command


def _options() -> list[Callable[[Any], Any]]:
    path = click.Path(path_type=Path)
    return [
        click.option(
            "--endpoints",
            envvar=ENDPOINTS_VARIABLE,
            show_envvar=True,
            metavar="HOST:PORT,...",
            help=f"Client ports of the nodes, nearest first.  [default: {ENDPOINTS_DEFAULT}]",
        ),
        click.option(
            "--tls-ca",
            type=path,
            envvar=variables.TLS_CA,
            show_envvar=True,
            help="PEM file: CA of the nodes' certificates. Enables TLS.",
        ),
        click.option(
            "--tls-cert",
            type=path,
            envvar=variables.TLS_CERT,
            show_envvar=True,
            help="PEM file: client certificate for the nodes.",
        ),
        click.option(
            "--tls-key",
            type=path,
            envvar=variables.TLS_KEY,
            show_envvar=True,
            help="PEM file: private key of the certificate.",
        ),
        click.option(
            "--token-file",
            type=path,
            envvar=variables.TOKEN_FILE,
            show_envvar=True,
            help="File with a bearer token for nodes that require one; read for each connection.",
        ),
    ]


def credentials_of(
    *, cert: Path | None, key: Path | None, ca: Path | None, token_file: Path | None
) -> tuple[Tls | None, str | Callable[[], str]]:
    """Return the client's arguments ``tls`` and ``token``. The pod's directory supplies what the options omit.

    Raises:
        ConfigError: The options do not fit together, or the directory or the token cannot be read.
    """
    if token_file is None and cert is None:  # a certificate is an identity of its own
        token_file = pod_directory.find(pod_directory.TOKEN)
    return tls_paths(cert, key, ca or pod_directory.find(pod_directory.CA)), token_of(token_file)


def tls_paths(cert: Path | None, key: Path | None, ca: Path | None) -> Tls | None:
    """Validate the TLS options and return the client's ``tls`` argument, or None for plain TCP.

    Raises:
        ConfigError: A certificate or key was given without a CA, or a key was given without a certificate.
    """
    if ca is None:
        if cert is not None or key is not None:
            raise ConfigError("--tls-ca is required; specify the CA certificate file used to verify the nodes")
        return None
    if key is not None and cert is None:
        raise ConfigError(f"--tls-key {shown_path(key, '--tls-key')} requires --tls-cert")
    return (str(cert) if cert is not None else None, str(key) if key is not None else None, str(ca))


def token_of(path: Path | None) -> str | Callable[[], str]:
    """Return a function that rereads the token file for each connection, or an empty string if ``path`` is None.

    Raises:
        ConfigError: The file does not contain a token.
    """
    if path is None:
        return ""
    try:
        token = require_token(path)
    except OSError as error:
        raise ConfigError(f"--token-file {shown_path(path, '--token-file')} {error.strerror}") from error

    def read_again() -> str:
        nonlocal token
        token = read_token(path, waits=False) or token
        return token

    return read_again
