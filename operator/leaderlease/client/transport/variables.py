"""The environment variables that name a client's credentials. The commands and the SDK read the same ones."""

import os
from collections.abc import Callable
from pathlib import Path
from typing import Final

from leaderlease.errors import ConfigError
from leaderlease.parsing.files import read_token, shown_path

TLS_CERT: Final = "LEADERLEASE_TLS_CERT"
TLS_KEY: Final = "LEADERLEASE_TLS_KEY"
TLS_CA: Final = "LEADERLEASE_TLS_CA"
TOKEN_FILE: Final = "LEADERLEASE_TOKEN_FILE"
TLS: Final = (TLS_CERT, TLS_KEY, TLS_CA)
"""In the order of the argument ``tls``."""


def path_in(variable: str) -> Path | None:
    """Return the path in a variable, or None if the variable is empty or not set."""
    text = os.environ.get(variable)
    return Path(text) if text else None


def token_of(path: Path | None, field: str = "--token-file") -> str | Callable[[], str]:
    """Return a function that rereads the token file for each connection, or an empty string if ``path`` is None.

    Raises:
        ConfigError: The file does not contain a token.
    """
    if path is None:
        return ""
    try:
        token = read_token(path)
    except OSError as error:
        raise ConfigError(f"{field} {shown_path(path, field.lower())} {error.strerror}") from error
    if not token or not token.isascii():
        raise ConfigError(f"{field} {path} must contain a token")

    def read_again() -> str:
        nonlocal token
        token = read_token(path, waits=False) or token
        return token

    return read_again
