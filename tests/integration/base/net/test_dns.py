"""Tests for connecting by hostname when DNS is slow or returns wrong results (``base/net/dns.py``)."""

import asyncio
import socket
from collections.abc import Iterator

import pytest

import leaderlease
from leaderlease.base.net import dns
from leaderlease.base.net.dns import GONE_MAX_S, REFRESH_S, Known, Names, after, refresh_in_s, resolve_any
from leaderlease.sidecar.config import HealthCheck
from leaderlease.wire import session as wire
from support import health
from support.durations import LONG_LEASE
from support.fakenode import FakeQuorum
from support.resolver import Resolver
from support.waiting import until_async

NAME = "node.test"
LIMIT_S = 20.0
FOUND = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", ("127.0.0.1", 1))]
GONE, SILENT = socket.gaierror(socket.EAI_NONAME, ""), socket.gaierror(socket.EAI_AGAIN, "")


@pytest.fixture
def resolver(monkeypatch: pytest.MonkeyPatch) -> Iterator[Resolver]:
    made = Resolver(monkeypatch)
    yield made
    made.answering.set()


@pytest.fixture
def port() -> Iterator[int]:
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server.getsockname()[1]


async def reached(known: Names, port: int, limit_s: float = LIMIT_S) -> str:
    async with asyncio.timeout(10):
        with await known.connect(NAME, port, limit_s) as connected:
            return str(connected.getpeername()[0])


async def answered(known: Names, port: int) -> None:
    await until_async(lambda: known._names[NAME, port].lookup is None)


def test_cached_address_expires_only_if_dns_reports_that_the_name_does_not_exist() -> None:
    assert after(after(Known(FOUND), SILENT, 0), SILENT, 10 * GONE_MAX_S).found == FOUND
    gone = after(Known(FOUND), GONE, 5)
    assert after(gone, GONE, GONE_MAX_S).found == FOUND
    assert after(gone, GONE, GONE_MAX_S + 5).found == []
    assert after(gone, FOUND, 6) == Known(FOUND)


def test_failed_lookup_is_retried_with_exponential_backoff() -> None:
    assert [refresh_in_s(failures, 1) for failures in (0, 1, 2, 3, 99)] == [REFRESH_S, 1, 2, 4, REFRESH_S]


async def test_prefetched_address_is_used_while_dns_lookups_hang(resolver: Resolver, port: int) -> None:
    known = Names()
    known.keep([(NAME, port), ("127.0.0.1", port), ("x" * 70, port)])
    await answered(known, port)
    Names._recent = {}
    resolver.answering.clear()
    assert [await reached(known, port) for _ in range(3)] == ["127.0.0.1"] * 3
    await until_async(lambda: len(resolver.asked) > 1)
    assert resolver.asked == [NAME, NAME], "the attempts share one lookup"
    known.close()


@pytest.mark.parametrize("error", [socket.EAI_AGAIN, socket.EAI_NONAME])
async def test_cached_address_is_still_used_after_failed_lookup(resolver: Resolver, port: int, error: int) -> None:
    known = Names()
    await reached(known, port)
    resolver.answers[NAME] = error
    for _ in range(2):
        assert await reached(known, port) == "127.0.0.1"
        await answered(known, port)


@pytest.mark.parametrize("old", ["refuses", "is silent"])
async def test_connect_uses_the_newly_resolved_address_if_the_cached_one_is_unreachable(
    resolver: Resolver, port: int, old: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    known, real = Names(), dns.start_connection

    async def connect(found: dns.Addresses, **options: object) -> socket.socket:
        if old == "is silent" and found[0][-1][0] == "127.0.0.2":
            await asyncio.Event().wait()
        return await real(found, **options)

    monkeypatch.setattr(dns, "start_connection", connect)
    resolver.answers[NAME] = "127.0.0.2"
    await known.addresses(NAME, port)
    resolver.answers.clear()
    assert await reached(known, port) == "127.0.0.1"
    await until_async(lambda: asyncio.all_tasks() == {asyncio.current_task()})


async def test_refused_connection_is_reported_without_waiting_for_a_hung_dns_lookup(
    resolver: Resolver, port: int
) -> None:
    known = Names()
    resolver.answers[NAME] = "127.0.0.2"
    await known.addresses(NAME, port)
    resolver.answering.clear()
    with pytest.raises(ConnectionRefusedError):
        await reached(known, port, 0.5)


async def test_late_dns_response_is_cached_for_next_attempt(resolver: Resolver, port: int) -> None:
    known = Names()
    resolver.answering.clear()
    attempt = asyncio.create_task(reached(known, port))
    await until_async(lambda: resolver.asked)
    attempt.cancel()
    resolver.answering.set()
    await answered(known, port)
    resolver.answering.clear()
    assert await reached(known, port) == "127.0.0.1"


async def test_first_dns_lookup_does_not_count_toward_the_connect_timeout(
    resolver: Resolver, port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    resolver.delay_s = 0.6
    assert await reached(Names(), port, 0.5) == "127.0.0.1"
    monkeypatch.setattr(dns, "LOOKUP_MAX_S", 0.01)
    resolver.answering.clear()
    with pytest.raises(socket.gaierror, match="no name server answers"):
        await Names().connect("other.test", port, LIMIT_S)


async def test_registered_hostnames_are_refreshed_periodically_until_cache_is_closed(
    resolver: Resolver, port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dns, "REFRESH_S", 0.01)
    known = Names()
    known.keep([(NAME, port)])
    await until_async(lambda: len(resolver.asked) > 2, 5)
    known.close()
    await answered(known, port)
    assert known._names[NAME, port].refresh is None


async def test_new_client_falls_back_to_a_recently_cached_address_when_dns_is_slow(
    resolver: Resolver, port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    await resolve_any([(NAME, port)])
    resolver.answering.clear()
    assert await reached(Names(), port) == "127.0.0.1"
    with monkeypatch.context() as later:
        later.setattr(dns, "REFRESH_S", 0)
        later.setattr(dns, "LOOKUP_MAX_S", 0.2)
        with pytest.raises(socket.gaierror):
            await reached(Names(), port)
    monkeypatch.setattr(dns, "PATIENCE_S", LIMIT_S)
    resolver.answers[NAME] = "127.0.0.2"
    resolver.answering.set()
    with pytest.raises(ConnectionRefusedError):
        await reached(Names(), port)


async def test_dns_cache_size_is_bounded(resolver: Resolver) -> None:
    known = Names()
    for port in range(1, dns.OTHERS_MAX + 10):
        await known.addresses(NAME, port)
    assert len(known._names) == dns.OTHERS_MAX
    assert len(Names._recent) <= dns.OTHERS_MAX + 1


async def test_holder_can_switch_to_another_node_while_dns_lookups_hang(resolver: Resolver) -> None:
    quorum = FakeQuorum()
    first, second = await quorum.node(), await quorum.node()
    async with leaderlease.connect([f"first.test:{first.port}", f"{NAME}:{second.port}"]) as client:
        lease = await client.acquire("shop/billing", "alice", duration=LONG_LEASE)
        await answered(client._session._names, second.port)
        resolver.answering.clear()
        old, new = (first, second) if client.endpoint.startswith("first") else (second, first)
        old.push(wire.GoAway("this node is shutting down"))
        await quorum.received(wire.KeepAlive, node=new)
        assert lease.remaining() > 0
    await quorum.close()


async def test_health_check_passes_while_dns_lookups_hang(resolver: Resolver, port: int) -> None:
    config = HealthCheck("tcp", NAME, port, timeout_s=5)
    assert await health.check(config) == ""
    resolver.answering.clear()
    assert await health.check(config) == ""
