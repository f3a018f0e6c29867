"""Tests of who gets the last places of a node (``session_limits.py``), with real connections and tokens."""

from collections.abc import AsyncIterator
from typing import Any

import pytest

from leaderlease.node.connections.cgroup import Memory
from leaderlease.node.connections.memory import MemoryWatch
from leaderlease.node.connections.session_limits import SessionLimits
from leaderlease.wire.session import Hello, Refused, own_hello
from leaderlease.wire.standing import Inquiry
from support.bare import bare_server
from support.caller import Caller
from support.waiting import until_async
from unit.node.engine.requests.test_accounts import ACCOUNTS, Site, token_of

PLACES = 40
NEARLY_FULL = 36


def _pod(name: str) -> str:
    return token_of("shop/default", bound={"pod": {"name": name, "uid": f"uid-{name}"}})


@pytest.fixture(params=["descriptors", "memory"])
async def site(request: pytest.FixtureRequest) -> AsyncIterator[Site]:
    """A node at which one of the two limits allows ``PLACES`` sessions."""
    made = Site()
    watch = MemoryWatch()
    watch.sessions_max, watch.memory = PLACES, Memory(512 << 20, 400 << 20)
    limit = {"memory": watch} if request.param == "memory" else {"connections_max": PLACES}
    made.server = bare_server(made.cluster[1].sessions, lambda: own_hello("node"), made.auth, **limit)
    async with made:
        yield made


async def _leak(site: Site, token: str) -> tuple[list[Caller], Refused]:
    """Open sessions until the node refuses one, and has closed that connection."""
    admitted = []
    while True:
        caller, answer = await site.greet(token)
        if not isinstance(answer, Hello):
            await until_async(lambda: all(one.context is not None for one in site.server._connections))
            return admitted, answer
        admitted.append(caller)


async def _is_admitted(site: Site, token: str) -> bool:
    return isinstance((await site.greet(token))[1], Hello)


async def test_pod_that_leaks_clients_is_refused_first(site: Site, caplog: pytest.LogCaptureFixture) -> None:
    leaked, refusal = await _leak(site, _pod("leaky"))
    assert len(leaked) == NEARLY_FULL
    assert "shop/leaky" in refusal.text
    assert not await _is_admitted(site, _pod("leaky"))
    assert caplog.text.count(refusal.text) == 1
    assert site.cluster[1].driver.stats.sessions_refused.total() == 2
    for token in (_pod("other"), token_of(ACCOUNTS.administrator)):
        assert await _is_admitted(site, token)
    assert all(caller.connection.is_open for caller in leaked)


async def test_pod_that_has_closed_its_clients_may_take_the_last_places(site: Site) -> None:
    leaked, _ = await _leak(site, _pod("cured"))
    for caller in leaked:
        caller.connection.drop("it leaves")
    await until_async(lambda: not site.server._connections)
    await _leak(site, _pod("leaky"))
    assert len((await _leak(site, _pod("cured")))[0]) == PLACES - NEARLY_FULL


async def test_ordinary_pods_fill_every_place_and_an_administrator_still_gets_in(site: Site) -> None:
    admitted = [await _is_admitted(site, _pod(f"web-{number // 2}")) for number in range(PLACES + 1)]
    assert admitted == [True] * PLACES + [False]
    for account in (ACCOUNTS.administrator, ACCOUNTS.viewer):
        assert await _is_admitted(site, token_of(account))


async def test_clients_without_a_pod_are_counted_by_their_address(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    site.auth.mode = "open"
    on_hello = site.server.on_hello

    def from_address_in_token(connection: Any, hello: Hello) -> None:
        connection.host, connection.remote = hello.token, f"{hello.token}:1"
        on_hello(connection, hello)

    monkeypatch.setattr(site.server, "on_hello", from_address_in_token)
    _, refusal = await _leak(site, "192.0.2.1")
    assert "192.0.2.1" in refusal.text
    assert await _is_admitted(site, "192.0.2.2")
    _, answer = await site.greet("192.0.2.1", inquiry=Inquiry())
    assert isinstance(answer, Hello), "an operator on the same host must get in"


async def test_clients_behind_a_local_proxy_fill_every_place(site: Site) -> None:
    site.auth.mode = "open"
    assert len((await _leak(site, ""))[0]) == PLACES


@pytest.mark.parametrize("replicas", [3, 100])
def test_replicas_that_all_leak_leave_places_free(replicas: int) -> None:
    shares = SessionLimits()
    places = free = 20_000
    for session in range(places):
        owner = f"web-{session % replicas}"
        if not shares.refusal(owner, free=free, places=places):
            shares.add(session, owner)
            free -= 1
    assert free > 100
