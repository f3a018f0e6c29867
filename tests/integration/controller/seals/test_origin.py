"""A declaration of a migration stays at the node and the era whose generation it replaces (L21)."""

from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

import leaderlease
from leaderlease.client.queries import declare_at_origin, origin_of
from leaderlease.errors import ConnectionFailed
from leaderlease.wire import session as wire
from support.fakenode import HELLO, FakeQuorum
from support.waiting import until_async

NAME = "shop/billing"
OPEN = wire.Spec(16_000, replaces="shop/lock")


@pytest.fixture
async def nodes() -> AsyncIterator[FakeQuorum]:
    """Nodes whose hello and answers a test can choose."""
    made = FakeQuorum()
    yield made
    await made.close()


async def test_l21_generation_from_another_origin_is_not_replaced(nodes: FakeQuorum) -> None:
    node = await nodes.node()
    async with leaderlease.connect(node.endpoint) as client:
        before = origin_of(client)
        node.hello = replace(HELLO, era=HELLO.era + 1)
        node.cut()
        await until_async(lambda: origin_of(client) not in ("", before))
        with pytest.raises(ConnectionFailed):
            await declare_at_origin(client, NAME, OPEN, after=1, origin=before)
        assert NAME not in nodes.specs
        await declare_at_origin(client, NAME, OPEN, after=1, origin=origin_of(client))
        assert nodes.specs[NAME] == OPEN


async def test_l21_sdk_does_not_repeat_a_declaration_that_keeps_replaces(nodes: FakeQuorum) -> None:
    first, second = await nodes.node(), await nodes.node()
    first.answers[wire.SpecsRequest] = lambda connection, asked: connection.push(
        wire.DeclaredSpecs(asked.request, ((NAME, OPEN),), generations=(1,))
    )
    first.answers[wire.DeclareRequest] = lambda connection, _: connection.transport.abort()
    async with leaderlease.connect([first.endpoint, second.endpoint]) as client:
        with pytest.raises(leaderlease.OutcomeUnknown):
            await client.declare(NAME, duration="20s")
    assert NAME not in nodes.specs


async def test_l21_declaration_is_not_repeated_on_the_next_connection(nodes: FakeQuorum) -> None:
    first, second = await nodes.node(), await nodes.node()
    first.answers[wire.DeclareRequest] = lambda connection, _: connection.transport.abort()
    async with leaderlease.connect([first.endpoint, second.endpoint]) as client:
        with pytest.raises(leaderlease.OutcomeUnknown):
            await declare_at_origin(client, NAME, OPEN, after=1, origin=origin_of(client))
    assert NAME not in nodes.specs
