"""The sockets of a session (``client/transport/connection.py``)."""

import leaderlease
from leaderlease.wire import session as wire
from support.fakenode import FakeQuorum

NAME = "shop/billing"


async def test_h25_bytes_that_are_no_frames_end_the_connection(quorum: FakeQuorum) -> None:
    """R9: the client goes on with a new one, on which it asks again for what it holds."""
    node = await quorum.node()
    async with leaderlease.connect([node.endpoint]) as client:
        lease = await client.acquire(NAME, "alice")
        node.connections[0].transport.write(b"these are no frames of ours")
        await quorum.received(wire.AcquireRequest, 2)
        assert lease.remaining() > 0
        assert not lease.lost.is_set()
