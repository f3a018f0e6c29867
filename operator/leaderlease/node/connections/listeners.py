"""Manages a node's peer and client listening sockets and their TLS certificates."""

import asyncio
import logging
import ssl
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from leaderlease.base.background import sighup
from leaderlease.base.net.listening import bind_address, set_backlog
from leaderlease.base.net.reasons import cannot_listen
from leaderlease.base.net.tls_refusals import refusal_of_client
from leaderlease.base.net.tls_reload import PERIOD_S, Reloader
from leaderlease.base.parsing.hosts import parse_listen
from leaderlease.node.config import NodeConfig
from leaderlease.node.connections.addresses import own_names
from leaderlease.node.connections.connection import HELLO_TIMEOUT_S
from leaderlease.node.connections.handshakes import Handshakes

if TYPE_CHECKING:
    from leaderlease.base.net.tls_context import RenewableContext

LISTEN_BACKLOG: Final = 4096
"""The default maximum on Linux. If the backlog overflows, a client resends its SYN only after a second."""

Accept = Callable[[], asyncio.Protocol]
OnRefused = Callable[[str, str, str], None]
"""Takes the address of a client, the code of the cause, and the reason."""

logger = logging.getLogger("leaderlease.tls")


class Listeners:
    """Opens a node's peer and client ports, and reloads changed certificate files until ``close`` is called.

    Attributes:
        peers, clients: The listening servers. Each is None until its port is open.
        certificates, dial_tls: The certificate reloader and the outgoing TLS context. Both are None without TLS.
    """

    def __init__(self, config: NodeConfig) -> None:
        self._config = config
        self.peers: asyncio.Server | None = None
        self.clients: asyncio.Server | None = None
        self.certificates: Reloader | None = None
        self.dial_tls: ssl.SSLContext | None = None
        self._peer_tls: ssl.SSLContext | None = None
        self._client_tls: RenewableContext | None = None
        self._handshakes: Handshakes | None = None
        self._following: asyncio.Task[None] | None = None
        self._logged: list[str] = []
        if config.has_tls:
            self._load_tls()

    @property
    def client_port(self) -> int:
        """The client port number, or 0 if the port is not open yet."""
        return self.clients.sockets[0].getsockname()[1] if self.clients is not None else 0

    async def open_for_peers(self, accept: Accept) -> None:
        """Start listening on the peer port.

        Raises:
            ConfigError: The port cannot be opened.
        """
        self.peers = await _listen(
            flag="--listen-peer", address=self._config.listen_peer, tls=self._peer_tls, accept=accept
        )

    async def open_for_clients(self, accept: Accept, has_room: Callable[[int], bool], on_refused: OnRefused) -> None:
        """Start listening on the client port, unless it is already open. For ``has_room``, see ``Handshakes``.

        ``on_refused`` is called for each handshake that fails because of a certificate.

        Raises:
            ConfigError: The port cannot be opened.
        """
        if self.clients is not None:
            return
        flag = "--listen-client"
        address = self._config.listen_client
        tls = self._client_tls
        self.clients = await _listen(flag, address, tls=None, accept=accept, is_serving=tls is None)
        if tls is not None:

            def on_failed(peer: Any, error: Exception) -> None:
                if peer and (refusal := refusal_of_client(error, tls.pems)):
                    on_refused(f"{peer[0]}:{peer[1]}", *refusal)

            # The peer port needs no queue, so members never wait behind clients.
            sockets = [one.dup() for one in self.clients.sockets]
            self._handshakes = Handshakes(sockets, tls, accept, HELLO_TIMEOUT_S, has_room, on_failed)
            try:
                for one in sockets:
                    one.listen(LISTEN_BACKLOG)
            except OSError as error:
                self._handshakes.close()
                raise cannot_listen(flag, address, error) from error

    def close(self) -> None:
        """Close the listening sockets and stop reloading certificates."""
        if self._following is not None:
            self._following.cancel()
        if self._handshakes is not None:
            self._handshakes.close()
        for listening in (self.peers, self.clients):
            if listening is not None:
                listening.close()

    def _load_tls(self) -> None:
        from leaderlease.base.net import tls

        config = self._config
        assert config.tls_cert is not None
        assert config.tls_key is not None
        assert config.tls_ca is not None
        files = (config.tls_cert, config.tls_key, config.tls_ca)
        contexts = self._peer_tls, self._client_tls, self.dial_tls = (
            tls.server_context(*files, require_client=True),
            tls.server_context(*files, require_client=config.tls_client_auth),
            tls.client_context(*files),
        )
        self.certificates = Reloader(files, contexts, names=own_names(config.address, config.listen_client))
        self._log_expiry(self.certificates)
        check = partial(self._check_certificates, self.certificates)
        self._following = asyncio.get_running_loop().create_task(sighup.repeat(check, PERIOD_S))

    async def _check_certificates(self, certificates: Reloader) -> None:
        await certificates.check()
        self._log_expiry(certificates)

    def _log_expiry(self, certificates: Reloader) -> None:
        """Log once that a certificate expires soon, and once that it has expired."""
        warnings = certificates.expiry_warnings()
        for warning in warnings:
            if warning not in self._logged:
                logger.warning("%s", warning)
        self._logged = warnings


async def _listen(
    flag: str, address: str, tls: ssl.SSLContext | None, accept: Accept, *, is_serving: bool = True
) -> asyncio.Server:
    host, port = parse_listen(address, flag)
    # The hello has its own timeout. By default, a TLS handshake could hang for 60 s, and a shutdown for 30 s.
    limit_s = HELLO_TIMEOUT_S if tls is not None else None
    try:
        server = await asyncio.get_running_loop().create_server(
            accept,
            *bind_address(host, port),
            start_serving=is_serving,
            ssl=tls,
            ssl_handshake_timeout=limit_s,
            ssl_shutdown_timeout=limit_s,
            # In one iteration, asyncio tries `backlog` accepts, so a burst would overrun the limit of connections.
            # Without free descriptors, it also logs a traceback for each.
            backlog=1,
        )
        if is_serving:
            set_backlog(server, LISTEN_BACKLOG)
    except OSError as error:
        raise cannot_listen(flag, address, error) from error
    return server
