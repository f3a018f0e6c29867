"""Renewed certificates: checks the files regularly, and uses renewed ones for new connections.

Rule 1: connections that exist are not touched, so nobody loses a lease when certificates are renewed.
Rule 2: a renewed CA is trusted in addition to the previous one, because nodes switch one at a time.
Rule 3: files that cannot be used leave the old ones in use; it is logged once for each state of the files.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

from leaderlease.errors import ConfigError
from leaderlease.wire import tls

if TYPE_CHECKING:
    import ssl

PERIOD_S: Final = 5.0
"""How often the files are checked. The kubelet takes longer than this to update them."""

Files = tuple[Path | None, Path | None, Path | None]
"""Certificate, key and CA; None for files that a context does not need."""

logger = logging.getLogger("leaderlease.tls")


class Reloader:
    """Reloads the files of TLS contexts when they change.

    Args:
        files: Certificate, key and CA.
        contexts: All contexts that use them.
        explain: Rewrites an error message if flags other than ``--tls-*`` name the files.

    Attributes:
        reloads: How often renewed files were loaded.
        is_refused: The present files are invalid, so the older ones stay in use.
    """

    def __init__(
        self, files: Files, contexts: Sequence["ssl.SSLContext"], explain: Callable[[ConfigError], object] = str
    ) -> None:
        self._files = files
        self._contexts = tuple(contexts)
        self._explain = explain
        self._seen = tls.stamp(files)
        self._in_use = self._contents()
        self.reloads = 0
        self.is_refused = False

    async def run(self) -> None:
        """Poll the files until cancelled."""
        while True:
            await asyncio.sleep(PERIOD_S)
            self.poll()

    def poll(self) -> bool:
        """Check the files once, and return whether renewed ones were loaded (rule 3)."""
        stamp = tls.stamp(self._files)
        if stamp == self._seen:
            return False
        self._seen = stamp
        cert, key, ca = self._files
        try:
            for context in self._contexts:
                if cert is not None and key is not None:
                    tls.reload(context, cert, key, ca)
                elif ca is not None:
                    tls.trust(context, ca)
        except ConfigError as error:
            logger.error("the renewed certificates are invalid, so the old ones stay in use: %s", self._explain(error))
            self.is_refused = True
            return False
        self._in_use = self._contents()
        self.reloads += 1
        self.is_refused = False
        logger.info("new connections use the renewed certificates")
        return True

    def pem(self, kind: str) -> bytes:
        """Return the ``leaf`` or ``authority`` file as it was when it was loaded; empty if there is none."""
        return self._in_use[kind]

    def ends_s(self) -> dict[str, float]:
        """Return when the certificates in use expire, in Unix seconds.

        ``leaf`` is the first certificate in the certificate file. ``authority`` is the CA that expires last, because
        the CA file holds two during a rotation. A file that cannot be parsed has no entry.
        """
        # Import lazily, so that only processes that report expiry times pay for it.
        from cryptography import x509

        found = {}
        for kind, content in self._in_use.items():
            try:
                chain = x509.load_pem_x509_certificates(content)
            except ValueError:
                continue
            ends = [one.not_valid_after_utc.timestamp() for one in chain]
            found[kind] = ends[0] if kind == "leaf" else max(ends)
        return found

    def _contents(self) -> dict[str, bytes]:
        found = {}
        for kind, path in (("leaf", self._files[0]), ("authority", self._files[2])):
            try:
                found[kind] = path.read_bytes() if path is not None else b""
            except OSError:
                found[kind] = b""
        return found


class ClientTls(Reloader):
    """The TLS context for connections to nodes. It is reloaded when its files change.

    Args:
        cert: PEM; None presents no certificate.
        key: PEM; given exactly when ``cert`` is.
        ca: PEM; verifies the nodes.

    Raises:
        ConfigError: The files cannot be used.
    """

    def __init__(self, cert: Path | None, key: Path | None, ca: Path) -> None:
        self.context: ssl.SSLContext = tls.client_context(cert, key, ca)
        super().__init__((cert, key, ca), (self.context,))
