"""Loads the webhook's certificate, issued by the chart or cert-manager, and reloads it when its files change.

- If the new certificate and key do not match, the previous pair stays in use. The error is logged once each time the
  files change.
- An expired or expiring certificate is reported, because the API server would report only that the webhook failed.
"""

import logging
import time
from pathlib import Path
from typing import Final

from leaderlease.base.background import sighup
from leaderlease.base.net import tls
from leaderlease.base.net.reasons import format_date
from leaderlease.base.net.tls_reload import PERIOD_S, Reloader
from leaderlease.errors import ConfigError

SOON_S: Final = 7 * 86_400
"""The operator warns about a certificate that expires within this time."""
WARN_EVERY_S: Final = 3_600.0
CERT_FLAG: Final = "--webhook-cert"
KEY_FLAG: Final = "--webhook-key"

logger = logging.getLogger("leaderlease.operator.webhook")


class Certificate:
    """The webhook's certificate and key, reloaded when their files change.

    Args:
        cert: A PEM file that contains the certificate, followed by any intermediate certificates.
        key: A PEM file that contains the unencrypted private key.

    Raises:
        ConfigError: The files are unreadable or invalid.
    """

    def __init__(self, cert: Path, key: Path) -> None:
        self._cert = cert
        self._warned_at_s = 0.0
        try:
            self.context = tls.server_context(cert, key, None, require_client=False)
        except ConfigError as error:
            raise _with_webhook_flags(error) from error
        self.files = Reloader((cert, key, None), (self.context,), explain=_with_webhook_flags)
        self.ends_at_s = self.files.ends_s().get("leaf", 0.0)
        """The Unix time at which the certificate in use expires."""
        if not self.ends_at_s:
            raise ConfigError(f"{CERT_FLAG} {cert} contains a malformed certificate")

    async def run(self) -> None:
        """Check the certificate files for changes periodically and on each SIGHUP, until cancelled."""
        await self.check_files()
        await sighup.repeat(self.check_files, PERIOD_S)

    async def check_files(self) -> bool:
        """Reload the certificate and key if their files have changed. Return whether they were reloaded."""
        if is_new := await self.files.check():
            self.ends_at_s = self.files.ends_s().get("leaf", self.ends_at_s)
            self._warned_at_s = 0.0
        self._warn()
        return is_new

    def check(self, now_s: float | None = None) -> str:
        """Return ``ok``, or an error message with the expiry time if the certificate has expired."""
        left_s = self.ends_at_s - (time.time() if now_s is None else now_s)
        if left_s > 0:
            return "ok"
        when = format_date(self.ends_at_s)
        return f"the certificate {self._cert} expired at {when}, so no pod is injected: renew its Secret"

    def _warn(self) -> None:
        now_s = time.time()
        if self.ends_at_s - now_s > SOON_S or now_s - self._warned_at_s < WARN_EVERY_S:
            return
        self._warned_at_s = now_s
        if (text := self.check(now_s)) != "ok":
            logger.error("%s", text)
        else:
            logger.warning("the certificate %s expires in %.1f days", self._cert, (self.ends_at_s - now_s) / 86_400)


def _with_webhook_flags(error: ConfigError) -> ConfigError:
    """Rewrite an error so that it names the webhook's flags instead of the node TLS flags."""
    return ConfigError(str(error).replace(tls.CERT_FLAG, CERT_FLAG).replace(tls.KEY_FLAG, KEY_FLAG))
