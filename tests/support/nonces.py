"""Requests under a given nonce, as a restarted sidecar sends them, or a client of 0.14.0 whose caller chose it."""

import math

import leaderlease
from leaderlease import blocking
from leaderlease.client.blocking.bridge import Bridge
from leaderlease.client.blocking.interrupted_requests import Ticket
from leaderlease.client.campaigner import Campaigner
from leaderlease.client.requester import Requester
from leaderlease.wire import session as wire


async def resume(client: leaderlease.Client, name: str, nonce: str, *, duration=None, left_s=math.inf):
    """Wait for a lease under this nonce."""
    return await Campaigner.of(client).resume(name, "alice", nonce, lambda: left_s, duration=duration)


async def send_release(client: leaderlease.Client, name: str, nonce: str, *, has_ended: bool) -> None:
    """Send a release by nonce without the read before it, to see what a node does with it."""
    await Requester.of(client).send_request(wire.ReleaseRequest(0, name, nonce, is_holder=has_ended), wire.Done)


def resume_blocking(client: blocking.Client, name: str, nonce: str, *, identity: str, left_s: float):
    """The same for a blocking client."""
    bridge = Bridge.of(client)

    def ask():
        return bridge.campaigner.resume(name, identity, nonce, lambda: left_s, duration=None)

    return bridge.request_lease(Ticket(), ask, None)
