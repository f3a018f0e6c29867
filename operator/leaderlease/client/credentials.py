"""Interprets a client's ``tls`` argument. Each new connection uses the current contents of the files."""

import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Final

from leaderlease.errors import ConfigError
from leaderlease.parsing.values import refuse_secret

if TYPE_CHECKING:
    import ssl

TLS_FILES: Final = 3


def credentials(tls: object) -> "Callable[[], ssl.SSLContext | None]":
    """Return a function that returns the TLS context for each connection. ``ssl`` is imported on first use.

    Raises:
        ConfigError: ``tls`` is not a context, True or three paths, or a file cannot be used.
    """
    ssl_module = sys.modules.get("ssl")
    if tls is None or (ssl_module is not None and isinstance(tls, ssl_module.SSLContext)):
        return lambda: tls
    if tls is True:
        from ssl import create_default_context

        return credentials(create_default_context())
    if not isinstance(tls, tuple | list) or len(tls) != TLS_FILES:
        refuse_secret("tls", tls, "an SSLContext, True, or the paths (certificate, key, CA)")
    from leaderlease.wire.reload import ClientTls

    cert, key, ca = map(_path, tls)
    if ca is None:
        raise ConfigError("tls: the path of the CA is missing")
    if cert is None and key is not None:
        raise ConfigError("tls: the path of the certificate is missing, but a key is given")
    files = ClientTls(cert, key, ca)

    def context() -> "ssl.SSLContext":
        files.poll()
        return files.context

    return context


def _path(value: object) -> Path | None:
    if not value:
        return None
    text = os.fspath(value) if isinstance(value, os.PathLike) else value
    if not isinstance(text, str) or "\0" in text:
        refuse_secret("tls", value, "the paths of files")
    return Path(text)
