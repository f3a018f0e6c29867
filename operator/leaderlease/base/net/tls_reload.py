"""Polls the TLS files, and uses renewed certificates for new connections.

- Existing connections are unaffected, so a certificate renewal never causes a lease to be lost.
- A new CA is trusted in addition to the previous CAs, because nodes switch one at a time. This applies even if the
  accompanying certificate is rejected.
- If the new files are unusable (see ``tls_trial``), the old certificates remain in use, and the error is logged once
  per version of the files. The files are retried on every poll, because a certificate can become valid later.
- The files are never read on an event loop. If a read hangs, the files are treated as unusable.
"""

import dataclasses
import logging
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

from leaderlease.base.background import sighup
from leaderlease.base.background.blocking_call import STUCK_S, BlockingCall
from leaderlease.base.net import tls
from leaderlease.base.net.pems import Files, Pems
from leaderlease.base.net.tls_expiry import ends_of, expiry_warnings
from leaderlease.errors import ConfigError

if TYPE_CHECKING:
    from leaderlease.base.net.tls_context import RenewableContext

PERIOD_S: Final = 5.0
"""Polling interval for the TLS files. The kubelet takes longer than this to update them."""
BUNDLES_MAX: Final = 32
"""Maximum number of versions of the CA file that remain trusted."""
REFUSED: Final = "the renewed certificates are invalid, so the previous certificates remain in use"

logger = logging.getLogger("leaderlease.tls")


class Reloader:
    """Updates TLS contexts when their certificate, key or CA files change.

    Args:
        files: The paths to the certificate, key and CA files.
        contexts: All TLS contexts that use these files.
        explain: Rewrites error messages when the files were configured by flags other than ``--tls-*``.
        names: DNS names that clients use for this server, in addition to the names received through SNI.

    Attributes:
        reader: Runs ``poll`` in a thread.
        reloads: The number of successful reloads.
        is_refused: Whether the files on disk are invalid, so that the previous certificates remain in use.
    """

    def __init__(
        self,
        files: Files,
        contexts: Sequence[RenewableContext],
        explain: Callable[[ConfigError], object] = str,
        names: Iterable[str] = (),
    ) -> None:
        self._files = files
        self._contexts = tuple(contexts)
        self._explain = explain
        self._names = tuple(names)
        self._seen = tls.stamp(files)
        self._in_use = self._contexts[0].pems
        self._bundles = [self._in_use.ca]
        self._told: tuple[tls.Stamp, str] | None = None
        self._loading = threading.Lock()
        self.reader = BlockingCall("check certificates", self.poll)
        self.reloads = 0
        self.is_refused = False

    async def run(self) -> None:
        """Check the TLS files for changes periodically and on each SIGHUP, until cancelled."""
        await sighup.repeat(self.check, PERIOD_S)

    async def check(self) -> bool:
        """Check the TLS files for changes in a background thread, so that the event loop is not blocked."""
        try:
            return await self.reader.result(STUCK_S)
        except OSError as error:
            paths = ", ".join(str(path) for path in self._files if path is not None)
            self._refuse(self._seen, f"could not read {paths}: {error.strerror or f'timed out after {STUCK_S:g} s'}")
            return False

    def poll(self) -> bool:
        """Reload the TLS files if they have changed, and return whether new certificates were loaded.

        This method can block indefinitely on file I/O.
        """
        stamp = tls.stamp(self._files)
        if stamp == self._seen and not self.is_refused:
            return False
        try:
            self._add_new_cas()
            pems = tls.read(self._files, waits=False)
            with self._loading:
                is_new = self._apply_pems(pems)
        except ConfigError as error:
            self._refuse(stamp, str(self._explain(error)))
            return False
        self._seen = stamp
        self._told = None
        self.is_refused = False
        if is_new:
            self.reloads += 1
            logger.info("new connections use the renewed certificates")
        return is_new

    def _add_new_cas(self) -> None:
        """Trust the CAs that are now in the CA file, while keeping the current certificate."""
        ca = self._files[2]
        if ca is not None and (bundle := tls.read_ca_bundle(ca, waits=False)) not in self._bundles:
            with self._loading:
                self._renew_contexts(self._in_use, bundle)

    def _apply_pems(self, pems: Pems) -> bool:
        """Switch to the certificates in ``pems``, and return whether they differ from those previously in use.

        Raises:
            ConfigError: The new certificates fail a check that the current certificates pass.
        """
        from leaderlease.base.net.tls_trial import plan_trials, why_worse

        if pems == self._in_use:
            return False
        tls.check_ca_bundle(self._files[2], pems.ca)
        trials = plan_trials(
            serves=any(context.is_server for context in self._contexts),
            dials=any(not context.is_server for context in self._contexts),
            names=dict.fromkeys([*self._names, *(name for context in self._contexts for name in context.asked)]),
            present=pems.ca,
            ever="".join(self._bundles),
        )
        if pems.cert and (why := why_worse(pems, self._in_use, trials)):
            raise ConfigError(why)
        self._renew_contexts(pems, pems.ca)
        self._in_use = pems
        return True

    def _renew_contexts(self, pair: Pems, bundle: str) -> None:
        bundles = [*(one for one in self._bundles if one != bundle), bundle][-BUNDLES_MAX:]
        tls.renew(self._contexts, dataclasses.replace(pair, ca="".join(bundles)))
        self._bundles = bundles

    def _refuse(self, stamp: tls.Stamp, why: str) -> None:
        if self._told != (stamp, why):
            logger.error("%s: %s", REFUSED, why)
        self._told = (stamp, why)
        self.is_refused = True

    def pem(self, kind: str) -> bytes:
        """Return the loaded PEM data for the certificate (``leaf``) or CA (``authority``), or empty bytes if unset."""
        return self._in_use.cert if kind == "leaf" else self._in_use.ca.encode()

    def ends_s(self) -> dict[str, float]:
        """Return the expiry times of the loaded certificates. See ``ends_of``."""
        return ends_of(self._in_use)

    def expiry_warnings(self) -> list[str]:
        """Return a warning for each loaded certificate that has expired or expires soon."""
        return expiry_warnings(self._in_use, time.time())

    def warnings(self) -> list[str]:
        """Return the warnings about expiry, and one if the files on disk were refused."""
        told = self._told
        return [*self.expiry_warnings(), *([f"{REFUSED}: {told[1]}"] if told is not None else [])]


class ClientTls(Reloader):
    """Provides the TLS context for connections to nodes, and reloads it when its files change.

    Args:
        cert: The client certificate file, in PEM format. If None, no certificate is presented.
        key: The private key file, in PEM format. Must be given together with ``cert``.
        ca: The CA certificate file used to verify the nodes, in PEM format.

    Raises:
        ConfigError: A file is missing or invalid.
    """

    def __init__(self, cert: Path | None, key: Path | None, ca: Path) -> None:
        self.context = tls.client_context(cert, key, ca)
        super().__init__((cert, key, ca), (self.context,))
