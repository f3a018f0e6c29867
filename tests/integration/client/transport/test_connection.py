"""Socket handling in a client session (``client/transport/connection.py``)."""

import leaderlease
from leaderlease.wire import session as wire
from support.fakenode import FakeQuorum

NAME = "shop/billing"


async def test_h25_client_reconnects_and_keeps_lease_after_malformed_frame(quorum: FakeQuorum) -> None:
    """The client requests its held leases again on the new connection (R9)."""
    node = await quorum.node()
    async with leaderlease.connect([node.endpoint]) as client:
        lease = await client.acquire(NAME, "alice")
        node.connections[0].transport.write(b"these are no frames of ours")
        await quorum.received(wire.AcquireRequest, 2)
        assert lease.remaining() > 0
        assert not lease.lost.is_set()
