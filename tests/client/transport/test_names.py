"""Several endpoints, or a name with several addresses, as a headless Service has: whichever answers is used."""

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
    """Yield the sockets of a host that answers no attempt to connect: its queue is full."""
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
    """Return a resolver that finds these addresses for the name of the test."""
    known = socket.getaddrinfo

    def getaddrinfo(host: str, port: int, *more: Any, **others: Any) -> list[Any]:
        if host != NODES:
            return known(host, port, *more, **others)
        if others.get("flags") == socket.AI_NUMERICHOST:
            raise socket.gaierror(socket.EAI_NONAME, "a name")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (address, port)) for address in hosts]

    return getaddrinfo


async def test_a_silent_address_hides_no_other(quorum: FakeQuorum, monkeypatch: pytest.MonkeyPatch) -> None:
    """One attempt is enough: nothing is left of its time when the silent one is waited for."""
    node = await quorum.node()
    monkeypatch.setattr(socket, "getaddrinfo", resolve(SILENT, "127.0.0.1"))
    sockets = list(silence(node.port))
    try:
        async with leaderlease.connect(f"{NODES}:{node.port}") as client:
            assert (await client.status()).name == "n"
    finally:
        for one in sockets:
            one.close()


async def test_a_holder_that_moves_keeps_its_lease_past_old_addresses(quorum: FakeQuorum) -> None:
    """The end of a rolling restart of five nodes: DNS has the old addresses of four, and the Service comes last."""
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


async def test_a_slow_endpoint_is_used_if_the_faster_one_refuses(
    quorum: FakeQuorum, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An endpoint that another has overtaken has not failed."""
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


async def test_names_are_resolved_under_uvloop_too(quorum: FakeQuorum) -> None:
    """Its loops lack what asyncio's have for this."""
    node = await quorum.node()

    async def ask() -> str:
        async with leaderlease.connect(f"localhost:{node.port}") as client:
            return (await client.status()).name

    assert await asyncio.to_thread(lambda: uvloop.run(ask())) == "n"
