"""Opens connections to other nodes.

A hung DNS lookup does not delay connections to other addresses, or to host names that are already cached (F3).
"""

import asyncio
import contextlib
import ipaddress
import ssl
import time
from collections.abc import Iterable
from typing import Final

from leaderlease.base.net.dns import Names
from leaderlease.base.net.reasons import reason_of
from leaderlease.base.net.tls_dial import dial_options
from leaderlease.base.parsing.hosts import parse_address
from leaderlease.errors import ConfigError
from leaderlease.node.connections.connection import Connection

CONNECT_TIMEOUT_S: Final = 2.0
"""The timeout that applies separately to the TCP connection and to the TLS handshake."""
HINT_S: Final = 15.0
"""How long an IP address that an administrator supplied for a host name takes precedence over DNS results."""


class Dialer:
    """Opens outgoing connections to peers.

    Args:
        tls: The TLS context. If None, connections use plain TCP.
    """

    def __init__(self, tls: ssl.SSLContext | None) -> None:
        self._tls = tls
        self._names = Names()
        self._kept: set[str] = set()
        self._hints: dict[str, tuple[str, float]] = {}

    def keep(self, addresses: Iterable[str]) -> None:
        """Set the peer addresses to resolve in advance. Invalid addresses are not reported until they are dialled."""
        before = self._kept
        self._kept = set(addresses)
        if before == self._kept:
            return
        places = []
        for address in self._kept:
            with contextlib.suppress(ConfigError):
                places.append(parse_address(address, "address"))
        self._names.keep(places)

    def hint(self, address: str, ip: str) -> None:
        """Temporarily prefer ``ip`` over DNS results when connecting to ``address``. An invalid ``ip`` is ignored."""
        with contextlib.suppress(ValueError):
            name, _ = parse_address(address, "address")
            self._hints[name] = str(ipaddress.ip_address(ip)), asyncio.get_running_loop().time() + HINT_S

    async def dial(
        self, connection: Connection, address: str, host: str = "", *, step_s: float = CONNECT_TIMEOUT_S
    ) -> str:
        """Connect to ``address``. Return an error message on failure, or an empty string on success.

        Args:
            address: The peer's ``host:port``. A host name is verified against the peer's certificate.
            host: An IP address to use instead of resolving the host name.
            step_s: The timeout for the TCP connection, and then for the TLS handshake.
        """
        loop = asyncio.get_running_loop()
        try:
            name, port = parse_address(address, "address")
            ip, until_s = self._hints.get(host or name, ("", 0.0))
            ip = ip if loop.time() <= until_s else ""
            connected = await self._names.connect(host or name, port, step_s, ip=ip)
            async with asyncio.timeout(step_s):
                await loop.create_connection(lambda: connection, sock=connected, **dial_options(self._tls, name))
        except ConfigError as error:
            return str(error)
        except (OSError, UnicodeError) as error:
            return reason_of(error, time.time())
        return ""
