"""Renewed certificates: checks the files regularly, and uses renewed ones for new connections.

Rule 1: connections that exist are not touched, so nobody loses a lease when certificates are renewed.
Rule 2: a renewed CA is trusted in addition to the previous ones, because nodes switch one at a time. That holds even if
        the certificate beside it is refused.
Rule 3: files that cannot be used (``tls_trial``) leave the old ones in use; it is logged once for each state of the
        files. They are tried again at each check, because a certificate can become valid.
Rule 4: no event loop reads the files. A read that hangs counts as files that cannot be used.
"""

import dataclasses
import logging
import threading
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

from leaderlease.background import hangup
from leaderlease.errors import ConfigError
from leaderlease.wire import tls
from leaderlease.wire.errand import STUCK_S, Errand
from leaderlease.wire.pems import Files, Pems

if TYPE_CHECKING:
    from leaderlease.wire.tls_context import RenewableContext

PERIOD_S: Final = 5.0
"""How often the files are checked. The kubelet takes longer than this to update them."""
BUNDLES_MAX: Final = 32
"""Different contents of the CA file that stay trusted."""

logger = logging.getLogger("leaderlease.tls")


class Reloader:
    """Reloads the files of TLS contexts when they change.

    Args:
        files: Certificate, key and CA.
        contexts: All contexts that use them.
        explain: Rewrites an error message if flags other than ``--tls-*`` name the files.
        names: DNS names by which this server is dialled, besides those that its clients have sent.

    Attributes:
        errand: Calls ``poll`` in a thread.
        reloads: How often renewed files were loaded.
        is_refused: The present files are invalid, so the older ones stay in use.
    """

    def __init__(
        self,
        files: Files,
        contexts: "Sequence[RenewableContext]",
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
        self.errand = Errand("check certificates", self.poll)
        self.reloads = 0
        self.is_refused = False

    async def run(self) -> None:
        """Check the files regularly and at each SIGHUP, until cancelled."""
        await hangup.repeat(self.check, PERIOD_S)

    async def check(self) -> bool:
        """Call ``poll`` outside of the event loop (rule 4)."""
        try:
            return await self.errand.result(STUCK_S)
        except OSError as error:
            paths = ", ".join(str(path) for path in self._files if path is not None)
            self._refuse(self._seen, f"{paths} cannot be read: {error.strerror or f'no answer in {STUCK_S:g} s'}")
            return False

    def poll(self) -> bool:
        """Check the files once, and return whether renewed ones were loaded (rule 3). This can hang."""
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
        """Add the CAs in the file to the certificate in use (rule 2)."""
        ca = self._files[2]
        if ca is not None and (bundle := tls.read_ca_bundle(ca, waits=False)) not in self._bundles:
            with self._loading:
                self._renew_contexts(self._in_use, bundle)

    def _apply_pems(self, pems: Pems) -> bool:
        """Use these contents, and return whether they are new.

        Raises:
            ConfigError: They are worse than those in use.
        """
        from leaderlease.wire.tls_trial import plan_trials, why_worse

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
            logger.error("the renewed certificates are invalid, so the old ones stay in use: %s", why)
        self._told = (stamp, why)
        self.is_refused = True

    def pem(self, kind: str) -> bytes:
        """Return the ``leaf`` or ``authority`` file as it was when it was loaded; empty if there is none."""
        return self._in_use.cert if kind == "leaf" else self._in_use.ca.encode()

    def ends_s(self) -> dict[str, float]:
        """Return when the certificates in use expire, in Unix seconds.

        ``leaf`` is the first certificate in the certificate file. ``authority`` is the CA that expires last, because
        the CA file holds two during a rotation. A file that cannot be parsed has no entry.
        """
        # Import lazily, so that only processes that report expiry times pay for it.
        from cryptography import x509

        found = {}
        for kind in ("leaf", "authority"):
            try:
                chain = x509.load_pem_x509_certificates(self.pem(kind))
            except ValueError:
                continue
            ends = [one.not_valid_after_utc.timestamp() for one in chain]
            found[kind] = ends[0] if kind == "leaf" else max(ends)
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
        self.context = tls.client_context(cert, key, ca)
        super().__init__((cert, key, ca), (self.context,))
