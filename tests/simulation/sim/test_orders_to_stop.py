"""The checker excuses a renewal after a release by nonce only if a majority is without the order (S7)."""

from functools import partial

import pytest

from leaderlease.node.engine.grants.ended_nonces import EndedNonces
from leaderlease.paxos.messages import StepDown
from leaderlease.wire import session as wire
from simulation.sim.member import Node
from simulation.sim.scene import NAME, Scene

LONG_MS = 30_000


def release_and_restart(scene: Scene, *, restarted: tuple[str, ...]) -> None:
    holder = scene.candidate("c0", "n0", LONG_MS)
    releaser = scene.client("c1", ["n1"])
    scene.wait()
    releaser.ask(wire.ReleaseRequest(0, NAME, holder.campaigns[NAME].holder.nonce, is_holder=False))
    scene.wait()
    for name in restarted:
        scene.nodes[name].die("killed")
    scene.wait(LONG_MS)
    assert scene.holds(holder)


@pytest.mark.parametrize(
    ("missed", "restarted", "is_excused"),
    [
        pytest.param((), (), False, id="all have it"),
        pytest.param((), ("n2",), False, id="one restarts"),
        pytest.param((), ("n1", "n2"), True, id="two restart"),
        pytest.param(("n0",), ("n2",), True, id="one misses it and another restarts"),
        pytest.param(("n0", "n2"), ("n1",), False, id="no majority got it"),
    ],
)
def test_renewal_is_excused_only_if_a_majority_has_lost_the_order(
    monkeypatch: pytest.MonkeyPatch, missed: tuple[str, ...], restarted: tuple[str, ...], is_excused: bool
) -> None:
    """The members ignore orders here, so the holder always renews."""
    deliver = Node._on_peer_message

    def lose_orders(node: Node, member: str, message: object) -> None:
        if node.name not in missed or type(message) is not StepDown:
            deliver(node, member, message)

    monkeypatch.setattr(Node, "_on_peer_message", lose_orders)
    monkeypatch.setattr(EndedNonces, "on_order", lambda self, order: None)
    violation = Scene(partial(release_and_restart, restarted=restarted)).run().violation
    assert violation == "" if is_excused else "after its release was confirmed" in violation
