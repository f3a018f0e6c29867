"""Simulated peers that do not belong to the quorum and that members must reject (R8, H24, H28, H36)."""

from typing import TYPE_CHECKING, Any

import msgspec

from leaderlease.errors import RemoteProtocolError
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.membership import encode_configuration
from leaderlease.paxos.messages import Prepare
from leaderlease.wire.codec import PEER
from leaderlease.wire.session import Hello
from simulation.sim.engine import Process
from simulation.sim.network import End

if TYPE_CHECKING:
    from simulation.sim.member import Node
    from simulation.sim.world import World

KINDS = ("another cluster", "no member", "other members", "another version", "a clone of the one it dials")
FAR_VERSION = 99


class Stranger:
    """One connection attempt by an invalid peer.

    Args:
        kind: One of ``KINDS``.
        target: The node to connect to.
        model: The node whose Hello is copied and then altered according to ``kind``.
    """

    def __init__(self, world: World, kind: str, target: Node, model: Node) -> None:
        self._world = world
        self._kind = kind
        self._target = target
        self._hello = _hello(kind, target, model)
        self._epoch = target.configuration.epoch
        self._decoder = PEER.decoder()
        process = Process(world.engine, "x", "x", world.clocks["op"])
        world.network.connect(process, f"{target.name}/peer", self, lambda end, error: None)

    def connection_made(self, end: End) -> None:
        """Send a Hello and a Prepare in one write."""
        ballot = Ballot(1 << 20, self._hello.member, 1)
        key = f"l/{self._world.plan.leases[0].name}"
        end.write(PEER.encode_many([self._hello, Prepare(self._epoch, key, ballot, "x" * 32)]))

    def data_received(self, data: bytes) -> None:
        """Fail the run if the member accepts the handshake."""
        try:
            messages = self._decoder.feed(data)
        except RemoteProtocolError:
            # A bit has flipped on the way.
            return
        if self._kind == "other members" and self._target.configuration.epoch != self._hello.epoch:
            # The target has opened another epoch meanwhile, so it no longer compares the members.
            return
        for message in messages:
            if isinstance(message, Hello):
                self._world.referee.violated(f"honesty: {self._target.name} accepts an invalid peer: {self._kind} (R8)")
            self._world.counts["a stranger was turned away"] += 1

    def connection_lost(self, error: Exception | None) -> None:
        """Ignore the disconnect, which is expected."""


def _hello(kind: str, target: Node, model: Node) -> Hello:
    hello = model.hello()
    changes: dict[str, Any]
    match kind:
        case "another cluster":
            changes = {"cluster": "00000000-0000-4000-8000-000000000000"}
        case "no member":
            changes = {"member": "99999999-member"}
        case "other members":
            # Use the target's epoch, because configurations of other epochs are not compared.
            known = target.configuration
            fewer = msgspec.structs.replace(known, members=known.members[1:])
            changes = {"configuration": encode_configuration(fewer), "epoch": known.epoch}
        case "another version":
            changes = {"version_min": FAR_VERSION, "version_max": FAR_VERSION}
        case _:
            hello, changes = target.hello(), {"boot_nonce": "0" * 16}
    return msgspec.structs.replace(hello, **changes)
