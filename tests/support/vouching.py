"""A harness for the client core, with a fake node whose keepalive responses include hashes of the renewed leases.

The node computes the ``ordinal`` and ``mark`` fields as the protocol specifies. A test can make the node drop leases or
add unknown ones.
"""

from typing import Any

from leaderlease.client.core.campaign import Campaign, Phase
from leaderlease.paxos.lease import Holder
from leaderlease.wire import session as wire
from support import session
from support.fakenode import HELLO, Tenures
from support.session import of


def granted(node: Tenures, asked: wire.AcquireRequest) -> wire.Granted:
    """Grant a lease, or repeat the grant to its current holder."""
    return session.granted(asked, term=asked.term or 1, ordinal=node.add(asked.holder.nonce))


def lost(node: Tenures, campaign: Campaign) -> wire.Lost:
    """Stop renewing a lease, and return the ``Lost`` message for the client."""
    nonce = campaign.holder.nonce
    return wire.Lost(campaign.name, nonce, "it was released", node.remove(nonce))


class World(session.World):
    """A client core, and a fake node that reports which leases it renews. Leases are named by letters."""

    def connect(self, node_hello: wire.Hello = HELLO) -> list[Any]:
        """Connect to a node that is not renewing any lease yet."""
        self.node = Tenures()
        return super().connect(node_hello)

    def kept(self, keepalive: wire.KeepAlive) -> wire.KeptAlive:
        """Return the fake node's response to a keepalive."""
        return self.node.kept(keepalive)

    def keepalive(self, milliseconds: float) -> Any:
        """Advance the clocks, and return the keepalive that becomes due."""
        (keepalive,) = of(self.after(milliseconds), wire.KeepAlive)
        return keepalive

    def want(self, letter: str) -> tuple[Campaign, wire.AcquireRequest]:
        """Request the lease named by ``letter``."""
        campaign = self.core.campaigns.start(f"shop/{letter}", Holder(letter, "", letter * 32), 3_000, False, self.now)
        (asked,) = self.sent()
        return campaign, asked

    def win(self, letter: str) -> Campaign:
        """Request a lease, grant it, and return the campaign."""
        campaign, asked = self.want(letter)
        self.hear(granted(self.node, asked))
        assert campaign.phase is Phase.HELD
        return campaign

    def left(self, *campaigns: Campaign) -> list[float]:
        """Return the remaining validity of each campaign's lease."""
        return [campaign.remaining_ms(self.now) for campaign in campaigns]
