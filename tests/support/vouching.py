"""The harness of the client core with a node that says by its marks which leases it renews.

The node is a script: it counts and marks as the protocol says, and a test lets it forget or invent leases.
"""

from typing import Any

from leaderlease.client.core.campaign import Campaign, Phase
from leaderlease.paxos.lease import Holder
from leaderlease.wire import session as wire
from support import session
from support.fakenode import Tenures
from support.session import of


def granted(node: Tenures, asked: wire.AcquireRequest) -> wire.Granted:
    """Grant a lease, or go on granting it."""
    return session.granted(asked, term=asked.term or 1, ordinal=node.add(asked.holder.nonce))


def lost(node: Tenures, campaign: Campaign) -> wire.Lost:
    """Renew a lease no more, and say so."""
    nonce = campaign.holder.nonce
    return wire.Lost(campaign.name, nonce, "it was released", node.remove(nonce))


class World(session.World):
    """A core, and a node that says what it renews; leases have letters."""

    def connect(self) -> list[Any]:
        """Begin a connection, to a node that renews nothing yet."""
        self.node = Tenures()
        return super().connect()

    def kept(self, keepalive: wire.KeepAlive) -> wire.KeptAlive:
        """Answer a keepalive."""
        return self.node.kept(keepalive)

    def keepalive(self, milliseconds: float) -> Any:
        """Let time pass, and return the keepalive that is due then."""
        (keepalive,) = of(self.after(milliseconds), wire.KeepAlive)
        return keepalive

    def want(self, letter: str) -> tuple[Campaign, wire.AcquireRequest]:
        """Ask for a lease."""
        campaign = self.core.campaign(f"shop/{letter}", Holder(letter, "", letter * 32), 3_000, False, self.now)
        (asked,) = self.sent()
        return campaign, asked

    def win(self, letter: str) -> Campaign:
        """Be granted a lease."""
        campaign, asked = self.want(letter)
        self.hear(granted(self.node, asked))
        assert campaign.phase is Phase.HELD
        return campaign

    def left(self, *campaigns: Campaign) -> list[float]:
        """Return for how long each may be believed."""
        return [campaign.remaining_ms(self.now) for campaign in campaigns]
