"""The link of a sidecar or a Lease endpoint to the quorum."""

import math
from functools import partial
from pathlib import Path

from leaderlease.client.sdk import Client
from leaderlease.net.tls_reload import ClientTls
from leaderlease.parsing.files import read_token
from leaderlease.sidecar.config import LinkConfig
from leaderlease.sidecar.tasks import Tasks


class Link:
    """A client that never gives up connecting, and that follows changes of its token and certificates.

    ``timeout_s``, ``priority`` and ``since`` are those of :class:`Client`.

    Raises:
        ConfigError: A TLS file is missing or invalid.
    """

    def __init__(self, config: LinkConfig, *, timeout_s: float, priority: int = 0, since: float = 0.0) -> None:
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

    def start(self, tasks: Tasks) -> None:
        """Connect in the background. Tasks that are started after this call find the client open."""
        tasks.start(self._connect())
        if self._tls is not None:
            tasks.start(self._tls.run())

    async def _connect(self) -> None:
        await self.client.__aenter__()
