"""Opens connections to other nodes. A name server that hangs delays no other address, and no known name (F3)."""

import asyncio
import contextlib
import ipaddress
import socket
import ssl
from typing import Final

from aiohappyeyeballs import start_connection

from leaderlease.errors import ConfigError
from leaderlease.node.connection import Connection
from leaderlease.parsing.hosts import parse_address
from leaderlease.wire.names import Addresses, Names
from leaderlease.wire.reasons import reason_of
from leaderlease.wire.tls_dial import dial_options

CONNECT_TIMEOUT_S: Final = 2.0
LOOKUP_PATIENCE_S: Final = 0.2
"""After this time, an attempt uses the last answer for a name. The lookup continues, and the next attempt uses it."""
NAMES_KEPT_MAX: Final = 64
"""Names whose last answer is kept."""
HINT_S: Final = 15.0
"""How long an IP address that an administrator has given for a name is tried before those of DNS."""


class Dialer:
    """Dials peer ports.

    Args:
        tls: None is plain TCP.
    """

    def __init__(self, tls: ssl.SSLContext | None) -> None:
        self._tls = tls
        self._names = Names()
        self._last_found: dict[tuple[str, int], Addresses] = {}
        self._hints: dict[str, tuple[str, float]] = {}

    def hint(self, address: str, ip: str) -> None:
        """Try this IP address first for the name in an address of ``--peers``. Any other text is ignored."""
        with contextlib.suppress(ValueError):
            name, _ = parse_address(address, "address")
            self._hints[name] = str(ipaddress.ip_address(ip)), asyncio.get_running_loop().time() + HINT_S

    async def dial(self, connection: Connection, address: str, host: str = "") -> str:
        """Establish a connection within ``CONNECT_TIMEOUT_S``. Return why that failed, or an empty string.

        Args:
            address: ``host:port``. A name in it is compared with the certificate.
            host: An IP address to use instead of looking up that name.
        """
        loop = asyncio.get_running_loop()
        try:
            name, port = parse_address(address, "address")
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                found = await self._candidates(host or name, port)
                connected = await start_connection(found, happy_eyeballs_delay=LOOKUP_PATIENCE_S, interleave=1)
                await loop.create_connection(lambda: connection, sock=connected, **dial_options(self._tls, name))
        except ConfigError as error:
            return str(error)
        except (OSError, UnicodeError) as error:
            return reason_of(error)
        return ""

    async def _candidates(self, host: str, port: int) -> Addresses:
        ip, until_s = self._hints.get(host, ("", 0.0))
        if not ip or until_s < asyncio.get_running_loop().time():
            return await self._look_up(host, port)
        found = await self._names.addresses(ip, port)
        with contextlib.suppress(OSError):
            async with asyncio.timeout(LOOKUP_PATIENCE_S):
                found += [one for one in await self._look_up(host, port) if one not in found]
        return found

    async def _look_up(self, host: str, port: int) -> Addresses:
        last = self._last_found.get((host, port))
        try:
            async with asyncio.timeout(None if last is None else LOOKUP_PATIENCE_S):
                found = await self._names.addresses(host, port)
        except OSError as error:
            is_unanswered = isinstance(error, TimeoutError) or error.errno == socket.EAI_AGAIN
            if last is None or not is_unanswered:
                raise
            return last
        self._last_found.pop((host, port), None)
        self._last_found[host, port] = found
        if len(self._last_found) > NAMES_KEPT_MAX:
            del self._last_found[next(iter(self._last_found))]
        return found
