"""Keeps a session at each member of a quorum, because a TLS handshake costs both sides far more than a status.

An open session does not show that a new one would succeed, or that the endpoint still leads to the same node. So the
sessions are replaced regularly and whenever the quorum changes, and no restart of a node is decided on their answers.
"""

import asyncio
import logging
import time
from collections.abc import Mapping, Sequence
from typing import Any, Final

from leaderlease.client.requester import Requester
from leaderlease.client.sdk import NodeClient
from leaderlease.client.transport.endpoints import parse_endpoints
from leaderlease.errors import LeaderLeaseError
from leaderlease.wire.session import NodeStatus

AGE_MAX_S: Final = 60.0
"""How long the sessions are used before they are replaced."""


class MemberSessions:
    """Asks each member for its status. Only one call may run at a time.

    Args:
        options: Additional arguments for each client.
        timeout_s: How long a member has to answer, including a new handshake.
    """

    def __init__(self, options: Mapping[str, Any], timeout_s: float) -> None:
        self._options = options
        self._timeout_s = timeout_s
        self._clients: dict[str, NodeClient] = {}
        self._closing: set[asyncio.Task[None]] = set()
        self._began_s = time.monotonic()

    async def statuses(self, endpoints: Sequence[str]) -> dict[str, NodeStatus]:
        """Return the status of each endpoint that has answered."""
        names = list(dict.fromkeys(map(str, parse_endpoints(endpoints))))
        if time.monotonic() - self._began_s >= AGE_MAX_S or not self._clients.keys() <= set(names):
            self.replace()
        answers = zip(names, await asyncio.gather(*map(self._ask, names)), strict=True)
        return {name: status for name, status in answers if status is not None}

    def replace(self) -> None:
        """Use new sessions from now on. Nothing waits for the old ones, whose nodes may hang."""
        self._began_s = time.monotonic()
        for endpoint in list(self._clients):
            self._drop(endpoint)

    async def close(self) -> None:
        """End all sessions, and wait until their connections are closed."""
        self.replace()
        await asyncio.gather(*self._closing)

    async def _ask(self, endpoint: str) -> NodeStatus | None:
        try:
            async with asyncio.timeout(self._timeout_s):
                if endpoint not in self._clients or not self._clients[endpoint].endpoint:
                    await self._open(endpoint)
                return await self._clients[endpoint].status()
        except LeaderLeaseError, TimeoutError:
            self._drop(endpoint)
            return None

    async def _open(self, endpoint: str) -> None:
        self._drop(endpoint)
        client = self._clients[endpoint] = NodeClient(endpoint, **self._options)
        Requester.of(client).session.log_level = logging.DEBUG  # The quorum's view reports a node that is down.
        await client.__aenter__()

    def _drop(self, endpoint: str) -> None:
        if (client := self._clients.pop(endpoint, None)) is not None:
            closing = asyncio.create_task(client.close())
            self._closing.add(closing)
            closing.add_done_callback(self._closing.discard)
