"""Objects of the async client that are used as those of the blocking client, and the reverse."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import Any

import pytest

import leaderlease
from leaderlease import ConfigError, blocking
from support.fakenode import FakeNode
from support.refusals import raises

NAME = "shop/billing"
Side = tuple[Any, Any]
"""A client, and a lease that it holds."""


@pytest.fixture
async def async_side(node: FakeNode) -> AsyncIterator[Side]:
    async with leaderlease.connect(node.endpoint) as client:
        yield client, await client.acquire("shop/a", "alice")


@pytest.fixture
async def blocking_side(node: FakeNode) -> AsyncIterator[Side]:
    client = await asyncio.to_thread(blocking.connect(node.endpoint).__enter__)
    yield client, await asyncio.to_thread(client.acquire, "shop/b", "alice")
    await asyncio.to_thread(client.close)


@pytest.mark.parametrize("call", ["release", "renew", "let_expire"])
async def test_lease_of_the_other_kind_is_refused_and_stays_valid(
    async_side: Side, blocking_side: Side, call: str
) -> None:
    with raises(ConfigError, "lease:", "leaderlease.blocking.connect"):
        await getattr(async_side[0], call)(blocking_side[1])
    with raises(ConfigError, "lease:", "leaderlease.connect"):
        await asyncio.to_thread(getattr(blocking_side[0], call), async_side[1])
    async_side[1].check()
    blocking_side[1].check()


async def test_elect_names_the_function_for_the_other_client(async_side: Side, blocking_side: Side) -> None:
    with raises(ConfigError, "client:", "leaderlease.blocking.elect"):
        await leaderlease.elect(blocking_side[0], NAME, "alice", on_started=asyncio.sleep)
    with raises(ConfigError, "client:", "leaderlease.elect"):
        blocking.elect(async_side[0], NAME, "alice", on_started=print)


async def test_elect_refuses_what_is_no_client() -> None:
    with raises(ConfigError, "client:", "None"):
        await leaderlease.elect(None, NAME, "alice", on_started=asyncio.sleep)
    with raises(ConfigError, "client:", "None"):
        blocking.elect(None, NAME, "alice", on_started=print)


async def test_wrong_statement_names_the_right_one(async_side: Side, blocking_side: Side) -> None:
    for manager in (*async_side, async_side[0].lead(NAME, "alice")):
        with raises(TypeError, "use 'async with'"), manager:
            pass
    for manager in (*blocking_side, blocking_side[0].lead(NAME, "alice")):
        with raises(TypeError, "use 'with'"):
            async with manager:
                pass


async def test_frameworks_can_tell_which_statement_an_object_needs(async_side: Side, blocking_side: Side) -> None:
    for manager in async_side:
        assert not (hasattr(manager, "__enter__"))
        assert not (isinstance(manager, AbstractContextManager))
    for manager in blocking_side:
        assert not (hasattr(manager, "__aenter__"))
        assert not (isinstance(manager, AbstractAsyncContextManager))
