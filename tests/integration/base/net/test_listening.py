"""Tests of the address families on which each kind of server listens (``base/net/listening.py``)."""

import asyncio
import contextlib
import errno
import socket
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trustme
import uvloop

from leaderlease.base.http import probes
from leaderlease.base.http.server import Server
from leaderlease.base.parsing.hosts import parse_listen
from leaderlease.controller.injection.webhook import Webhook, WebhookSettings
from leaderlease.controller.metrics import Metrics
from leaderlease.controller.pki.webhook_certificate import Certificate
from leaderlease.controller.web import Web
from leaderlease.node.config import NodeConfig
from leaderlease.node.connections.listeners import Listeners
from support.prerequisites import require
from support.program import free_ports

V4, V6 = "127.0.0.1", "::1"
UNUSED: Any = None
"""Stands for a part that only a request would use."""

Start = Callable[[contextlib.AsyncExitStack, str, Path], Awaitable[int]]


class HangUp(asyncio.Protocol):
    """Closes each connection."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport.close()


async def _peers(stack: contextlib.AsyncExitStack, address: str, pem: Path) -> int:
    listeners = Listeners(NodeConfig(name="a", data=pem.parent, peers=(("a", "a:1"),), listen_peer=address))
    stack.callback(listeners.close)
    await listeners.open_for_peers(HangUp)
    assert listeners.peers is not None
    return listeners.peers.sockets[0].getsockname()[1]


async def _clients(stack: contextlib.AsyncExitStack, address: str, pem: Path, *, has_tls: bool) -> int:
    files = {"tls_cert": pem, "tls_key": pem, "tls_ca": pem.with_name("ca.pem")} if has_tls else {}
    listeners = Listeners(NodeConfig(name="a", data=pem.parent, peers=(("a", "a:1"),), listen_client=address, **files))
    stack.callback(listeners.close)
    await listeners.open_for_clients(HangUp, lambda handshakes: True, print)
    return listeners.client_port


async def _http(stack: contextlib.AsyncExitStack, address: str, pem: Path) -> int:
    server = Server(probes.ok)
    stack.callback(server.close)
    return await server.listen(*parse_listen(address, "--listen"))


async def _webhook(stack: contextlib.AsyncExitStack, address: str, pem: Path) -> int:
    webhook = Webhook(WebhookSettings(image="agent"), Certificate(pem, pem), UNUSED, UNUSED, Metrics())
    stack.push_async_callback(webhook.stop)
    await webhook.start(*parse_listen(address, "--webhook-listen"))
    return webhook.port


async def _operator(stack: contextlib.AsyncExitStack, address: str, pem: Path) -> int:
    web = Web(SimpleNamespace(metrics=Metrics(), leases=SimpleNamespace(shards=SimpleNamespace(counts=dict))))
    stack.push_async_callback(web.stop)
    await web.start(*parse_listen(address, "--listen-http"))
    return web._runner.addresses[0][1]


SERVERS: dict[str, tuple[Start, Callable[[], asyncio.AbstractEventLoop]]] = {
    "peers": (_peers, uvloop.new_event_loop),
    "clients": (partial(_clients, has_tls=False), uvloop.new_event_loop),
    "clients with TLS": (partial(_clients, has_tls=True), uvloop.new_event_loop),
    "HTTP of a node": (_http, uvloop.new_event_loop),
    "HTTP of a sidecar or endpoint": (_http, asyncio.new_event_loop),
    "webhook": (_webhook, asyncio.new_event_loop),
    "HTTP of the operator": (_operator, asyncio.new_event_loop),
}


@pytest.fixture(scope="module")
def pem(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A file with a key and its certificate, beside ``ca.pem``."""
    path = tmp_path_factory.mktemp("tls") / "own.pem"
    authority = trustme.CA()
    authority.cert_pem.write_to_path(str(path.with_name("ca.pem")))
    authority.issue_cert("a").private_key_and_cert_chain_pem.write_to_path(str(path))
    return path


def _reached(server: str, address: str, pem: Path) -> set[str]:
    """Start a server, and return the loopback addresses at which it takes a connection."""
    start, new_loop = SERVERS[server]

    async def call_both() -> set[str]:
        found = set()
        async with contextlib.AsyncExitStack() as stack:
            port = await start(stack, address, pem)
            for host in (V4, V6):
                with contextlib.suppress(OSError), socket.create_connection((host, port), timeout=30) as client:
                    found.add(host)
                    client.shutdown(socket.SHUT_WR)
                    await asyncio.to_thread(client.recv, 1)
        return found

    with asyncio.Runner(loop_factory=new_loop) as runner:
        return runner.run(call_both())


@pytest.mark.parametrize("server", SERVERS)
def test_server_answers_over_both_families_unless_its_address_names_one(server: str, pem: Path) -> None:
    require(socket.has_dualstack_ipv6(), "no IPv6")
    both = {V4, V6}
    wanted = {"": both, "*": both, "[::]": both, "[0::0]": both, "0.0.0.0": {V4}, V4: {V4}, f"[{V6}]": {V6}}
    [port] = free_ports(1)
    assert {host: _reached(server, f"{host}:{port}", pem) for host in wanted} == wanted


@pytest.mark.parametrize("server", SERVERS)
def test_free_port_is_the_same_for_both_families(server: str, pem: Path) -> None:
    require(socket.has_dualstack_ipv6(), "no IPv6")
    assert _reached(server, "*:0", pem) == _reached(server, "[::]:0", pem) == {V4, V6}


@pytest.mark.parametrize("server", SERVERS)
def test_all_addresses_means_ipv4_on_a_kernel_without_ipv6(
    server: str, pem: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    create = socket.socket.__init__

    def without_ipv6(made: socket.socket, family: int = -1, *others: Any, **named: Any) -> None:
        if family == socket.AF_INET6:
            raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
        create(made, family, *others, **named)

    monkeypatch.setattr(socket.socket, "__init__", without_ipv6)
    [port] = free_ports(1)
    for address in (f":{port}", f"[::]:{port}", "[::]:0"):
        assert _reached(server, address, pem) == {V4}
