"""The ``--drain`` check, which shows a terminating sidecar that its application has ended (H23).

- The only proof is a refused connection, at a port that this process has seen open. A wrong port also refuses.
- A failed health check is no proof: a server answers 503 while it finishes its work, and a command that asks such a
  server fails too. So ``health`` means the port of that check, and a command never shows the end.
- A missing response is no proof, because the application may just be busy.
- The application may exit before the sidecar's SIGTERM, so the sidecar looks for the port beforehand. It stops when it
  has found the port, or after ``SEARCH_S``. Nothing is saved: a restarted sidecar looks again.
"""

import asyncio
import contextlib
import logging
from typing import Final

from leaderlease.client.transport.endpoints import Endpoint
from leaderlease.sidecar.config import SidecarConfig
from leaderlease.sidecar.health import connect

CONNECT_TIMEOUT_S: Final = 0.5
SEARCH_S: Final = 600.0
"""How long the sidecar looks for a port that has never been open, after each sign that it may open now."""
PAUSE_MIN_S: Final = 0.1
PAUSE_SHARE: Final = 0.1
"""The pause between two attempts, as a share of the time that the search has taken."""

log = logging.getLogger(__name__)


class DrainCheck:
    """Watches the port that ``--drain`` names.

    Attributes:
        address: The port, or None if there is none to watch.
        was_open: The port has accepted a connection.
    """

    def __init__(self, config: SidecarConfig) -> None:
        self.address = config.drain_at
        if config.drain == "health" and config.health is not None and config.health.kind != "exec":
            self.address = Endpoint(config.health.host, config.health.port)
        self.was_open = False
        self._sign = asyncio.Event()

    def search_again(self) -> None:
        """Note a sign that the port may open now, such as an election."""
        self._sign.set()

    async def search(self) -> None:
        """Look for the port until it has been open once."""
        loop = asyncio.get_running_loop()
        began_at = loop.time()
        while self.address is not None:
            self._sign.clear()
            await self.has_ended()
            if self.was_open:
                return
            searched_s = loop.time() - began_at
            pause_s = max(PAUSE_MIN_S, searched_s * PAUSE_SHARE) if searched_s < SEARCH_S else None
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    await self._sign.wait()
                began_at = loop.time()

    async def has_ended(self) -> bool:
        """Connect once, and return whether the result proves that the application has ended."""
        if self.address is None:
            return False
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                _, writer = await connect(self.address.host, self.address.port)
        except ConnectionRefusedError:
            return self.was_open
        except (OSError, ValueError) as error:
            log.debug("cannot find out whether the application has ended: %s", error)
            return False
        writer.close()
        self.was_open = True
        return False

    def why_useless(self) -> str:
        """Return why the check cannot show the end of the application, or an empty string if it can."""
        if self.address is None:
            return "a command of --health also fails while the application finishes its work"
        return "" if self.was_open else f"{self.address} has never been open"
