"""The certificates and the token that a client presents on each connection.

Rule 1: files and token functions are read in threads, because they can hang. The client keeps the last good values.
Rule 2: each connection asks for fresh values, and waits ``PATIENCE_S`` for them at most. It does not wait for a source
        that was slow the last time. Every source is also read every ``REFRESH_S``, so that the last value is recent.
Rule 3: when a token function begins to fail, that attempt fails: its file may be missing for a moment. Further attempts
        use the last good token. So does an attempt for which it returns an empty one.
"""

import asyncio
import concurrent.futures
import contextlib
import itertools
import os
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, ClassVar, Final

from leaderlease.client import arguments
from leaderlease.errors import ConfigError
from leaderlease.parsing.values import refuse_secret
from leaderlease.wire.errand import STUCK_S, Errand

if TYPE_CHECKING:
    import ssl

    from leaderlease.wire.reload import ClientTls

TLS_FILES: Final = 3
PATIENCE_S: Final = 0.05
"""How long a connection blocks the event loop for a fresh value."""
IMPATIENT_S: Final = 1.0
"""After one wait in vain, no client of this process waits for this long. Their files may be on the same mount."""
REFRESH_S: Final = 30.0
"""The kubelet renews a token at least two minutes before it expires."""


class _Source:
    """Something that is read in a thread, for each connection and regularly (rules 1 and 2)."""

    _impatient_until_s: ClassVar[float] = 0.0

    def __init__(self, name: str, read: Callable[[], object]) -> None:
        self._read = read
        self._is_slow = False
        self._timer: asyncio.TimerHandle | None = None
        self.errand = Errand(name, self._timed)

    def open(self) -> None:
        self.close()
        self._timer = asyncio.get_running_loop().call_later(REFRESH_S, self._refresh)

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def hurry(self) -> None:
        """Read now. A closed source starts no thread, so that its process can fork."""
        if self._timer is None:
            return
        waits = not self._is_slow and not self.errand.is_busy and time.monotonic() >= _Source._impatient_until_s
        call = self.errand.start()
        if waits and concurrent.futures.wait([call], PATIENCE_S).not_done:
            _Source._impatient_until_s = time.monotonic() + IMPATIENT_S

    def _refresh(self) -> None:
        self.errand.start()
        self.open()

    def _timed(self) -> None:
        began_s = time.monotonic()
        self._read()
        self._is_slow = time.monotonic() - began_s > PATIENCE_S


class TokenFunction:
    """A token function of the application. Calling this object returns the token for one connection."""

    def __init__(self, function: Callable[[], str | None]) -> None:
        self._function = function
        self._numbers = itertools.count(1)
        self._number = 0
        """Of the latest call that has returned."""
        self._latest: str | Exception | None = OSError(0, "its function has not returned")
        self._good = ""
        self._failures = 0
        self._is_unused = False
        self._thread = threading.local()
        self.source = _Source("read token", self._read)

    @property
    def is_caller(self) -> bool:
        """Whether the current thread runs the function."""
        return hasattr(self._thread, "is_reading")

    async def read_first(self) -> None:
        """Wait for the token of the first connection, ``STUCK_S`` at most. A good one from before is enough."""
        if not self._good:
            with contextlib.suppress(OSError):
                await self.source.errand.result(STUCK_S)
                self._is_unused = True

    def __call__(self) -> str | None:
        """Return the token, or raise what the function has raised (rule 3)."""
        is_unused, self._is_unused = self._is_unused, False
        if isinstance(self._latest, RuntimeError) and not self._good:
            # It may need the thread of the event loop, as ``asyncio.get_running_loop`` does.
            return self._function()
        if not is_unused:
            self.source.hurry()
        latest = self._latest
        if not isinstance(latest, Exception):
            return self._good or latest
        if self._good and self._failures > 1:
            return self._good
        self._failures += 1
        raise latest.with_traceback(None)

    def _read(self) -> None:
        number, self._thread.is_reading = next(self._numbers), True
        latest: str | Exception | None
        try:
            latest = self._function()
        except Exception as error:  # noqa: BLE001  (the connection reports whatever the function raises)
            latest = error
        if number < self._number:
            return
        self._failures = self._failures + 1 if isinstance(latest, Exception) else 0
        with contextlib.suppress(ConfigError):
            self._good = arguments.token(latest) or self._good
        self._number, self._latest = number, latest


class Credentials:
    """The ``tls`` and ``token`` arguments of one client. ``ssl`` is imported on first use.

    Attributes:
        token: The token, or a function that returns it for each connection.

    Raises:
        ConfigError: ``tls`` is not a context, True or three paths, a file cannot be used, or the token is invalid.
    """

    def __init__(self, tls: object, token: str | Callable[[], str | None] | None = None) -> None:
        self._context, files = _interpret(tls)
        self._files = _Source("check certificates", files.poll) if files is not None else None
        self._is_shared = isinstance(token, TokenFunction)
        self.token: str | TokenFunction
        if isinstance(token, TokenFunction):
            self.token = token
        else:
            self.token = TokenFunction(token) if callable(token) else arguments.token(token)

    def tls(self) -> "ssl.SSLContext | None":
        """Return the context for one connection."""
        if self._files is not None:
            self._files.hurry()
        return self._context

    async def open(self) -> None:
        """Get the first token, and keep all values fresh until ``close``."""
        if isinstance(self.token, TokenFunction):
            await self.token.read_first()
        for source in self._sources():
            source.open()

    def close(self) -> None:
        """Stop reading."""
        for source in self._sources():
            source.close()

    def _sources(self) -> list[_Source]:
        """Return those of this client. A token function of another client is kept fresh by that one."""
        token = self.token.source if isinstance(self.token, TokenFunction) and not self._is_shared else None
        return [source for source in (self._files, token) if source is not None]


def _interpret(tls: object) -> "tuple[ssl.SSLContext | None, ClientTls | None]":
    """Return the context, and the files from which it is renewed."""
    ssl_module = sys.modules.get("ssl")
    if tls is None or (ssl_module is not None and isinstance(tls, ssl_module.SSLContext)):
        return tls, None
    if tls is True:
        from ssl import create_default_context

        return create_default_context(), None
    if not isinstance(tls, tuple | list) or len(tls) != TLS_FILES:
        refuse_secret("tls", tls, "an SSLContext, True, or the paths (certificate, key, CA)")
    from leaderlease.wire.reload import ClientTls

    cert, key, ca = map(_path, tls)
    if ca is None:
        raise ConfigError("tls: the path of the CA is missing")
    if cert is None and key is not None:
        raise ConfigError("tls: the path of the certificate is missing, but a key is given")
    files = ClientTls(cert, key, ca)
    return files.context, files


def _path(value: object) -> Path | None:
    if not value:
        return None
    text = os.fspath(value) if isinstance(value, os.PathLike) else value
    if not isinstance(text, str) or "\0" in text:
        refuse_secret("tls", value, "the paths of files")
    return Path(text)
