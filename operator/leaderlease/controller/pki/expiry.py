"""Sets a warning condition on the LeaderQuorum when a certificate in use is overdue for renewal.

- A renewal becomes overdue halfway between the scheduled renewal time and expiry. If the schedule is unknown, it
  becomes overdue in the last quarter of the certificate's lifetime. No warning appears more than ``SOON_S`` before
  expiry.
- The check uses the certificates that are actually loaded, rather than their Secrets. A node's certificate is obtained
  from a TLS handshake.
- The message contains dates rather than the time remaining, so that it does not need repeated updates.
"""

import asyncio
import contextlib
import ssl
import time
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final

import msgspec
from cryptography import x509

from leaderlease.base.net.dns import Names
from leaderlease.base.net.tls_dial import dial_options
from leaderlease.base.net.tls_expiry import SOON_S, describe_expiry
from leaderlease.base.net.tls_reload import PERIOD_S, ClientTls, Reloader
from leaderlease.client.transport.endpoints import parse_endpoint
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.conditions import TRUE, Condition, ConditionType, Reason
from leaderlease.controller.kube.queue import Queue, QueueKey
from leaderlease.controller.kube.resource import GROUP, LEADER_QUORUM
from leaderlease.errors import ConfigError

ANNOTATION_MODE: Final = f"{GROUP}/tls-mode"
"""The LeaderQuorum annotation that holds the Helm chart's ``tls.mode`` value."""
ANNOTATION_RENEW_BEFORE: Final = f"{GROUP}/renew-before"
"""The LeaderQuorum annotation that specifies how many seconds before expiry certificates are renewed (0 if unknown)."""
HANDSHAKE_EVERY_S: Final = 60.0
HANDSHAKE_TIMEOUT_S: Final = 3.0
_HAS_EXPIRED: Final = 10
"""OpenSSL's X509_V_ERR_CERT_HAS_EXPIRED."""
_CRON_JOB: Final = "Find out why the CronJob with the label app.kubernetes.io/component=certificates fails."
_ADVICE: Final = {
    "selfSigned": f"{_CRON_JOB} `helm upgrade` also renews certificates.",
    "job": _CRON_JOB,
    "certManager": "`kubectl describe certificate` says why cert-manager does not renew.",
}


class Validity(msgspec.Struct, frozen=True):
    """A certificate's validity period, in Unix seconds.

    Both fields are 0 if the certificate has expired and its dates could not be read.
    """

    begins_s: float = 0.0
    ends_s: float = 0.0


def plan_expiry(
    found: Iterable[tuple[str, Validity]], annotations: Mapping[str, str], now_s: float
) -> Condition | None:
    """Return the ``CertificateExpiresSoon`` condition, or None if no renewal is overdue.

    Args:
        found: The display name and validity period of each certificate in use.
        annotations: The LeaderQuorum's annotations.
        now_s: The current time, in Unix seconds.
    """
    mode = annotations.get(ANNOTATION_MODE, "")
    text = annotations.get(ANNOTATION_RENEW_BEFORE, "")
    renew_before_s = int(text) if text.isascii() and text.isdigit() else 0
    overdue: dict[str, float] = {}
    for name, one in sorted(found, key=lambda pair: (pair[1].ends_s, pair[0])):
        lifetime_s = one.ends_s - one.begins_s
        # An issuer can shorten the lifetime. cert-manager then ignores renewBefore, and renews in the last third.
        is_planned = renew_before_s > 0 and (mode != "certManager" or renew_before_s < lifetime_s)
        if one.ends_s - now_s <= min(SOON_S, renew_before_s / 2 if is_planned else lifetime_s / 4):
            overdue.setdefault(name, one.ends_s)
    if not overdue:
        return None
    sentences = [f"{name} {describe_expiry(ends_s, now_s)}." for name, ends_s in overdue.items()]
    sentences.append(_ADVICE.get(mode, "Renew it where you created it."))
    reason = Reason.EXPIRED if min(overdue.values()) <= now_s else Reason.NOT_RENEWED
    return Condition(ConditionType.CERTIFICATE_EXPIRES_SOON, TRUE, reason, " ".join(sentences))


async def read_validity(endpoint: str, context: ssl.SSLContext) -> Validity | None:
    """Connect to a node and return its certificate's validity period, or None if it cannot be obtained."""
    try:
        host, port = parse_endpoint(endpoint)
        async with asyncio.timeout(HANDSHAKE_TIMEOUT_S):
            connected = await Names().connect(host, port, HANDSHAKE_TIMEOUT_S)
            _, writer = await asyncio.open_connection(sock=connected, **dial_options(context, host))
    except ssl.SSLCertVerificationError as error:
        return Validity() if error.verify_code == _HAS_EXPIRED else None
    except OSError, UnicodeError, ConfigError:
        return None
    found = writer.get_extra_info("peercert")
    writer.close()
    with contextlib.suppress(OSError):
        async with asyncio.timeout(HANDSHAKE_TIMEOUT_S):
            await writer.wait_closed()
    return Validity(ssl.cert_time_to_seconds(found["notBefore"]), ssl.cert_time_to_seconds(found["notAfter"]))


@dataclass(eq=False, repr=False)
class Expiry:
    """Monitors an installation's certificates for overdue renewals.

    Args:
        quorum: The name of the installation's LeaderQuorum.
        tls: The operator's TLS configuration for connections to the nodes, or None if TLS is disabled.
        webhook: The webhook's certificate reloader, or None if the webhook is disabled.
    """

    quorum: str
    cache: Cache
    queue: Queue[QueueKey]
    tls: ClientTls | None
    webhook: Reloader | None

    def __post_init__(self) -> None:
        self._nodes: list[Validity] = []
        self._next_handshake_s = 0.0

    def problem(self) -> Condition | None:
        """Return the quorum's ``CertificateExpiresSoon`` condition, or None if no renewal is overdue."""
        body = self.cache.get(LEADER_QUORUM, "", self.quorum)
        if body is None:
            return None
        return plan_expiry(self._in_use(), body["metadata"].get("annotations") or {}, time.time())

    async def run(self) -> None:
        """Periodically check for overdue certificate renewals, until cancelled."""
        before = None
        while True:
            await self._ask_nodes()
            if (after := self.problem()) != before:
                before = after
                self.queue.add(QueueKey.quorum(self.quorum))
            await asyncio.sleep(PERIOD_S)

    async def _ask_nodes(self) -> None:
        body = self.cache.get(LEADER_QUORUM, "", self.quorum) or {}
        endpoints = (body.get("spec") or {}).get("endpoints") or ()
        if self.tls is None or (self._nodes and time.monotonic() < self._next_handshake_s):
            return
        self._next_handshake_s = time.monotonic() + HANDSHAKE_EVERY_S
        answers = await asyncio.gather(*(read_validity(one, self.tls.context) for one in endpoints))
        # Keep the previous results if no node answers, so that an outage does not clear the warning.
        self._nodes = [one for one in answers if one is not None] or self._nodes

    def _in_use(self) -> Iterator[tuple[str, Validity]]:
        yield from (("The certificate of the nodes", one) for one in self._nodes)
        if self.tls is not None:
            yield from (("The certificate of the operator", one) for one in _parse(self.tls.pem("leaf"))[:1])
            # During an overlap, the CA that expires last takes over.
            authorities = sorted(_parse(self.tls.pem("authority")), key=lambda one: one.ends_s)
            yield from (("The CA of the nodes", one) for one in authorities[-1:])
        if self.webhook is not None:
            yield from (("The certificate of the webhook", one) for one in _parse(self.webhook.pem("leaf"))[:1])


def _parse(pem: bytes) -> list[Validity]:
    try:
        chain = x509.load_pem_x509_certificates(pem)
    except ValueError:
        return []
    return [Validity(one.not_valid_before_utc.timestamp(), one.not_valid_after_utc.timestamp()) for one in chain]
