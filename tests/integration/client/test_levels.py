"""Tests that a client keeps a new feature away from nodes of a lower protocol level."""

import pytest
from msgspec.structs import replace

import leaderlease
from leaderlease.client.core.greeting import Requirement
from leaderlease.client.queries import declare_spec
from leaderlease.client.sdk import require_level
from leaderlease.client.transport.reserve import DialSchedule
from leaderlease.errors import ConfigError, ConnectionFailed, LeaseRefused
from leaderlease.wire import session as wire
from support.fakenode import HELLO, FakeNode, FakeQuorum
from support.moving import Mover
from support.nodes import Cluster

FEATURE = "the Lease endpoint"
LOWER = replace(HELLO, level=wire.REPLACES_LEVEL - 1)


def demanding(*nodes: FakeNode) -> leaderlease.Client:
    client = leaderlease.connect([node.endpoint for node in nodes])
    require_level(client, wire.REPLACES_LEVEL, FEATURE)
    return client


async def test_client_skips_a_node_below_the_required_level(quorum: FakeQuorum) -> None:
    old, new = await quorum.node(), await quorum.node()
    old.hello = LOWER
    async with demanding(old, new) as client:
        assert client.endpoint == new.endpoint


async def test_error_names_the_feature_and_both_levels_if_no_node_is_left(node: FakeNode) -> None:
    node.hello = LOWER
    client = demanding(node)
    require_level(client, 1, "an older feature")
    with pytest.raises(ConnectionFailed) as caught:
        await client.__aenter__()
    assert all(part in str(caught.value) for part in (FEATURE, "level 5", "level 6", node.endpoint))


async def test_level_cannot_be_required_of_a_connected_client(node: FakeNode) -> None:
    async with leaderlease.connect(node.endpoint) as client:
        with pytest.raises(ConfigError):
            require_level(client, wire.REPLACES_LEVEL, FEATURE)


def test_holder_neither_keeps_a_reserve_at_a_lower_node_nor_renews_there() -> None:
    mover = Mover(Cluster(), turns=DialSchedule())
    mover.core.required = Requirement(wire.REPLACES_LEVEL, FEATURE)
    mover.run(100)
    mover.level = LOWER.level  # for all later connections
    mover.hold(duration_ms=16_000)
    assert len(mover.cables) > 1
    assert mover.connected() == ["1"]
    mover.kill("1")
    mover.run(3_000)
    assert not mover.core.exchange.is_ready
    assert {type(message) for node in "23" for message in mover.sent(object, node)} == {wire.Hello}
    mover.level = wire.LEVEL
    mover.run(3_000)
    assert (mover.core.exchange.is_ready, mover.lost) == (True, 0)


@pytest.mark.parametrize("after", [None, 0])
async def test_open_declaration_is_never_sent_to_a_lower_node(
    quorum: FakeQuorum, node: FakeNode, after: int | None
) -> None:
    node.hello = LOWER
    async with leaderlease.connect(node.endpoint) as client:
        with pytest.raises(LeaseRefused, match="replaces"):
            await declare_spec(client, "shop/open", wire.Spec(16_000, replaces="shop/controller"), after=after)
        await declare_spec(client, "shop/closed", wire.Spec(16_000), after=after)
    assert list(quorum.specs) == ["shop/closed"]


@pytest.mark.parametrize("after", [None, 0])
async def test_p3_set_is_never_declared_at_a_lower_node(quorum: FakeQuorum, node: FakeNode, after: int | None) -> None:
    node.hello = replace(HELLO, level=wire.SETS_LEVEL - 1)
    async with leaderlease.connect(node.endpoint) as client:
        for kind in ({"keys": True}, {"shards": 4}):
            with pytest.raises(LeaseRefused, match="too old"):
                await client.declare("shop/jobs", after=after, **kind)
    assert not quorum.specs
