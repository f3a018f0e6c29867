"""Finding a responsive node among several endpoints, or among the addresses of a name such as a headless Service."""

import asyncio
import contextlib
import socket
import threading
from collections.abc import Iterator
from typing import Any

import pytest
import uvloop

import leaderlease
from leaderlease.wire import session as wire
from support.fakenode import FakeQuorum, versions

SILENT = "127.0.0.2"
NODES = "nodes.shop"


def silence(port: int, host: str = SILENT) -> Iterator[socket.socket]:
    """Yield the sockets of a host that ignores connection attempts because its listen queue is full."""
    server = socket.create_server((host, port), backlog=0)
    yield server
    while True:
        filler = socket.socket()
        filler.settimeout(0.05)
        yield filler
        try:
            filler.connect((host, port))
        except TimeoutError:
            return


def resolve(*hosts: str) -> Any:
    """Return a resolver that maps ``NODES`` to these addresses."""
    known = socket.getaddrinfo

    def getaddrinfo(host: str, port: int, *more: Any, **others: Any) -> list[Any]:
        if host != NODES:
            return known(host, port, *more, **others)
        if others.get("flags") == socket.AI_NUMERICHOST:
            raise socket.gaierror(socket.EAI_NONAME, "a name")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (address, port)) for address in hosts]

    return getaddrinfo


async def test_unresponsive_address_does_not_block_other_addresses(
    quorum: FakeQuorum, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Waiting for the unresponsive address would use up the timeout of the whole connection attempt."""
    node = await quorum.node()
    monkeypatch.setattr(socket, "getaddrinfo", resolve(SILENT, "127.0.0.1"))
    sockets = list(silence(node.port))
    try:
        async with leaderlease.connect(f"{NODES}:{node.port}") as client:
            assert (await client.status()).name == "n"
    finally:
        for one in sockets:
            one.close()


@pytest.mark.slow
async def test_holder_keeps_its_lease_during_failover_despite_stale_dns_records(quorum: FakeQuorum) -> None:
    """After a rolling restart of five nodes, DNS returns four stale addresses. The Service is the last endpoint."""
    leaving, service = await quorum.node(), await quorum.node()
    old = [f"127.0.0.{number}" for number in range(2, 6)]
    with contextlib.ExitStack() as stack:
        for host in old:
            for one in silence(service.port, host):
                stack.enter_context(one)
        endpoints = [leaving.endpoint, *(f"{host}:{service.port}" for host in old), service.endpoint]
        async with leaderlease.connect(endpoints) as client:
            lease = await client.acquire("shop/billing", "alice", duration="4s")
            leaving.push(wire.GoAway("this node is shutting down"))
            await quorum.received(wire.KeepAlive, node=service)
            assert lease.remaining() > 0
        assert asyncio.all_tasks() == {asyncio.current_task()}


async def test_slow_endpoint_is_used_if_faster_one_is_incompatible(
    quorum: FakeQuorum, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An endpoint does not count as failed just because another one connected first."""
    slow, fast = await quorum.node(), await quorum.node()
    fast.hello = versions(98, 99)
    overtaken, answer = threading.Event(), resolve("127.0.0.1")

    def getaddrinfo(*arguments: Any, **options: Any) -> Any:
        if not options.get("flags"):
            overtaken.wait(timeout=30)
        return answer(*arguments, **options)

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    greeted = asyncio.create_task(quorum.received(wire.Hello, node=fast))
    greeted.add_done_callback(lambda _: overtaken.set())
    async with leaderlease.connect([f"{NODES}:{slow.port}", fast.endpoint]) as client:
        assert client.endpoint == f"{NODES}:{slow.port}"


async def test_host_names_are_resolved_under_uvloop(quorum: FakeQuorum) -> None:
    """The uvloop event loop lacks some of asyncio's support for connecting by name."""
    node = await quorum.node()

    async def ask() -> str:
        async with leaderlease.connect(f"localhost:{node.port}") as client:
            return (await client.status()).name

    assert await asyncio.to_thread(lambda: uvloop.run(ask())) == "n"
