"""The connections to the API server: at most one for each client connection, opened when needed (L17, L18).

If the API server closes an idle connection, the client's connection stays open, because it may carry the next request
for the Lease. Its next passed request gets a new connection.
"""

import asyncio
import contextlib
import ipaddress
import logging
import math
import os
import socket
import ssl
import time
from collections.abc import Mapping
from typing import Final

import h11

from leaderlease.base.net.dns import Names
from leaderlease.base.parsing import hosts
from leaderlease.base.parsing.hosts import bracketed
from leaderlease.base.parsing.values import refuse
from leaderlease.conventions.endpoint import VARIABLE_HOST, VARIABLE_PORT
from leaderlease.endpoint.http import liveness
from leaderlease.endpoint.http.channel import Channel, is_end_of_input
from leaderlease.endpoint.http.limits import UPSTREAM_MAX
from leaderlease.endpoint.http.peer import Peer
from leaderlease.endpoint.http.turns import Turns
from leaderlease.errors import ConfigError

CONNECT_MAX_S: Final = 300.0
"""How long a request waits for a connection. It is long, so that the program's own timeout decides."""
DIAL_MAX_S: Final = 5.0
HANDSHAKE_MAX_S: Final = 30.0
"""After these times a new attempt begins, which a load balancer may give to a healthy API server."""
TURNS_PER_ITERATION: Final = 4
"""How many reads or steps of a handshake all passed requests together may do in one iteration of the event loop."""
WARNING_PAUSE_S: Final = 10.0
"""The least time between two warnings. Behind a load balancer, connections can fail and succeed in turns."""

log = logging.getLogger("leaderlease.endpoint")


class Overloaded(Exception):
    """Too many requests are in progress to pass on another one."""


def read_address(environment: Mapping[str, str]) -> tuple[str, int]:
    """Return the host and the port of the API server.

    Raises:
        ConfigError: A variable is missing or invalid.
    """
    for name in (VARIABLE_HOST, VARIABLE_PORT):
        if not environment.get(name):
            raise ConfigError(
                f"--pass-through needs the address of the API server, but {name} is not set; "
                f"outside a pod, set {VARIABLE_HOST} and {VARIABLE_PORT}"
            )
    host, port = environment[VARIABLE_HOST].removeprefix("[").removesuffix("]"), environment[VARIABLE_PORT]
    if not hosts.is_host(host) or not host.isascii() or not all(0 < len(one) < 64 for one in _labels(host)):
        hosts.refuse_address(VARIABLE_HOST, environment[VARIABLE_HOST], "an IP address or a host name, without a port")
    if not hosts.is_port(port) or not int(port):
        refuse(VARIABLE_PORT, port, f"a port from 1 to {hosts.PORT_MAX}")
    return host, int(port)


def _labels(host: str) -> list[str]:
    return host.removesuffix(".").split(".")


class Upstream:
    """The API server.

    Attributes:
        context: Verifies new connections. It is replaced when the cluster's CA changes.
        authority: ``HOST:PORT``.
        turns: Shared by all passed requests.
        failing: The queue of requests that got no answer. They still count as in progress.
    """

    def __init__(self, host: str, port: int, context: ssl.SSLContext) -> None:
        self.context = context
        self.authority = f"{bracketed(host)}:{port}"
        self.turns = Turns(TURNS_PER_ITERATION)
        self.failing = asyncio.Lock()
        self.connections_max = UPSTREAM_MAX
        self._host = host
        self._port = port
        self._names = Names()
        self._busy: dict[Peer, Peer | None] = {}
        """The connection of each client that has a request in progress, or None while it is being opened."""
        self._idle: dict[Peer, Peer] = {}
        self._trouble = ""
        self._warned_at_s = -math.inf
        self._next_review: asyncio.TimerHandle | None = None

    def refuse_loop(self, address: str, port: int) -> None:
        """Raise ``ConfigError`` if the endpoint, listening there, would be its own upstream.

        Another name for the same address fails at the handshake, because only the cluster's CA is trusted.
        """
        try:
            named = ipaddress.ip_address("127.0.0.1" if self._host == "localhost" else self._host)
        except ValueError:
            return
        if port == self._port and named == ipaddress.ip_address(address):
            raise ConfigError(
                f"{VARIABLE_HOST} and {VARIABLE_PORT} name the endpoint itself ({self.authority}); "
                "in the endpoint's own container, they must name the API server"
            )

    def count(self) -> int:
        """Return the number of connections that are open, or being opened."""
        return len(self._busy) + sum(not server.channel.is_closed for server in self._idle.values())

    def reuse(self, client: Peer) -> Peer | None:
        """Return the client's idle connection for a new request, unless the API server has closed it."""
        server = self._idle.pop(client, None)
        if server is None or not server.channel.end_idle():
            return None
        self._busy[client] = server
        return server

    async def connect(self, client: Peer) -> Peer:
        """Open a connection for the client's request. The caller must then call ``release`` or ``drop``.

        Raises:
            Overloaded: There are too many connections.
            OSError: The API server cannot be reached.
        """
        if len(self._busy) >= self.connections_max:
            raise Overloaded(self.warn(f"already has {self.connections_max} requests in progress at"))
        if len(self._busy) + len(self._idle) >= self.connections_max:
            self.drop(next(iter(self._idle)))
        self._busy[client] = None
        self._plan_review()
        try:
            async with asyncio.timeout(CONNECT_MAX_S):
                while (server := await self._attempt(client)) is None:
                    self.warn("is still waiting for a connection to")
        except OSError as error:
            self.warn("could not connect to", describe(error))
            raise
        if self._trouble:
            self._trouble = ""
            log.info("connected to the API server at %s again", self.authority)
        return server

    async def _attempt(self, client: Peer) -> Peer | None:
        """Return a new connection, or None if the API server is silent."""
        await self.turns.take()
        try:
            connected = await self._names.connect(self._host, self._port, DIAL_MAX_S)
        except TimeoutError:
            return None
        server = self._busy[client] = Peer(Channel(connected), h11.CLIENT)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        liveness.detect_death(connected)
        try:
            async with asyncio.timeout(HANDSHAKE_MAX_S):
                await server.channel.start_tls(self.context, self.turns, server_name=self._host.removesuffix("."))
        except TimeoutError:
            server.channel.close()
            return None
        return server

    def release(self, client: Peer) -> None:
        """Keep the client's connection for its next request if that is possible, and otherwise close it."""
        server = self._busy.get(client)
        if server is None or not server.is_reusable or server.http.trailing_data != (b"", False):
            self.drop(client)
            return
        server.http.start_next_cycle()
        self._idle[client] = server
        del self._busy[client]
        server.channel.begin_idle()

    def drop(self, client: Peer) -> None:
        """Close the client's connection, if it has one."""
        if (server := self._busy.pop(client, None) or self._idle.pop(client, None)) is not None:
            server.channel.close()

    def close(self) -> None:
        """Close all connections."""
        for client in [*self._busy, *self._idle]:
            self.drop(client)

    def _plan_review(self) -> None:
        if self._next_review is None and (self._busy or self._idle):
            self._next_review = asyncio.get_running_loop().call_later(liveness.REVIEW_S, self._review)

    def _review(self) -> None:
        self._next_review = None
        self._plan_review()
        for server in (*self._busy.values(), *self._idle.values()):
            if server is not None and not server.channel.is_closed:
                # Sandboxes with their own network stack may lack TCP_INFO.
                with contextlib.suppress(OSError):
                    liveness.review(server.channel.socket)

    def warn(self, what: str, why: str = "") -> str:
        """Log a problem with the API server, unless that would flood the log, and return the message."""
        message = f"the Lease endpoint {what} the API server at {self.authority}{why and ': '}{why}"
        if message != self._trouble and time.monotonic() >= self._warned_at_s + WARNING_PAUSE_S:
            self._trouble, self._warned_at_s = message, time.monotonic()
            log.warning("%s; the election is not affected", message)
        return message


def describe(error: OSError) -> str:
    """Return why a connection to the API server failed."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate was not accepted ({error.verify_message})"
    if is_end_of_input(error):
        return "it closed the connection"
    if isinstance(error, ssl.SSLError):
        return f"TLS failed ({error.reason})"
    if isinstance(error, socket.gaierror):
        return f"its name could not be resolved ({error.strerror})"
    if isinstance(error, TimeoutError):
        return "it did not answer in time"
    return os.strerror(error.errno) if error.errno else str(error)
