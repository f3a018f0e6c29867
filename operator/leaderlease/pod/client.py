"""The client of a sidecar or a Lease endpoint, and the codes for its failures."""

import logging
import math
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import NamedTuple

from leaderlease.base.log_fields import LogEvent, about
from leaderlease.base.net.tls_reload import ClientTls
from leaderlease.base.parsing.files import read_token
from leaderlease.client.campaigner import Campaigner
from leaderlease.client.sdk import Client
from leaderlease.errors import CauseCode, ConnectionFailed, LeaseRefused, OutcomeUnknown, QuorumUnavailable
from leaderlease.pod.tasks import Tasks


class Trouble(NamedTuple):
    """Why a request to the quorum has failed, as a code and as a text. Both are empty if it has succeeded."""

    cause: str = ""
    reason: str = ""

    def log_change(self, before: Trouble, lease: str, log: logging.Logger) -> None:
        """Log this outcome if its cause differs from the previous one."""
        if self.cause != before.cause:
            text = f"no majority confirms the leader: {self.reason}" if self.cause else "a majority answers again"
            log.info("%s: %s", lease, text, extra=about(lease, event=LogEvent.QUORUM_CHANGED, cause=self.cause))


def trouble_of(error: Exception) -> Trouble:
    """Describe a failed request."""
    cause: str = CauseCode.UNKNOWN
    if isinstance(error, ConnectionFailed | LeaseRefused):
        cause = error.cause
    elif isinstance(error, QuorumUnavailable | OutcomeUnknown | TimeoutError):
        cause = CauseCode.NO_MAJORITY
    return Trouble(cause, str(error))


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientConfig:
    """How a sidecar or a Lease endpoint reaches the quorum, and who it is there.

    Attributes:
        tls: The paths of the certificate, its key and the CA. If None, the connections are plain TCP.
    """

    identity: str
    pod_uid: str = ""
    endpoints: str | None = None
    token_file: Path | None = None
    tls: tuple[str | None, str | None, str] | None = None


class PodClient:
    """A client that never gives up connecting, and that follows changes of its token and certificates.

    ``timeout_s``, ``priority`` and ``since`` are those of :class:`Client`.

    Raises:
        ConfigError: A TLS file is missing or invalid.
    """

    def __init__(self, config: ClientConfig, *, timeout_s: float, priority: int = 0, since: float = 0.0) -> None:
        self._tls = None
        if config.tls is not None:
            cert, key, ca = config.tls
            self._tls = ClientTls(Path(cert) if cert else None, Path(key) if key else None, Path(ca))
        self.client = Client(
            config.endpoints,
            tls=self._tls.context if self._tls is not None else None,
            token=partial(read_token, config.token_file, waits=False) if config.token_file is not None else "",
            name=config.identity,
            timeout=timeout_s,
            wait=math.inf,
            pod_uid=config.pod_uid,
            priority=priority,
            since=since,
        )
        Campaigner.of(self.client).leave_durations_to_caller()

    def start(self, tasks: Tasks) -> None:
        """Connect in the background. Tasks that are started after this call find the client open."""
        tasks.start(self._connect())
        if self._tls is not None:
            tasks.start(self._tls.run())

    async def _connect(self) -> None:
        await self.client.__aenter__()
