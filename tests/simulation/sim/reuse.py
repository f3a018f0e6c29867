"""Random scenes in which clients use a nonce again after its release, while nodes pause and restart (S20).

Only callers of 0.14.0 can do that. Its SDK refuses a nonce that the same client has used, and so do these scenes.

They have seeds of their own, because the checkers that judge a whole run take each nonce for one campaign.
"""

import random
from typing import Final

from simulation.sim.actor import Actor
from simulation.sim.plan import Lease
from simulation.sim.scene import DURATION_MS, NAME, Scene
from simulation.sim.world import Result

ROUNDS: Final = 8
REUSED: Final = "a released nonce won a later term"
PAUSES_MS: Final = (1_500.0, 3_000.0)
"""How long a node pauses during a release. Its client has long since repeated the release elsewhere."""
NOTED_MS: Final = 600.0
"""Enough for a client to repeat a release at another node, and again for the members to note it on their disks."""


def run_seed(seed: int) -> Result:
    """Run the scene of one seed."""
    return Scene(lambda scene: _Rounds(scene, random.Random(seed)).run(), seed=seed).run()


class _Rounds:
    """In each round, a client acquires the lease and releases it, often just as its node pauses."""

    def __init__(self, scene: Scene, chance: random.Random) -> None:
        self._scene, self._chance = scene, chance
        scene.pause_ms = 5.0
        self._lease = Lease(NAME, chance.choice([None, None, DURATION_MS]))
        self._released: list[tuple[Actor, str]] = []
        self._used: set[tuple[Actor, str]] = set()
        self._clients = [scene.client(name, chance.sample(scene.plan.node_names, 3)) for name in ("c0", "c1", "c2")]

    def run(self) -> None:
        for _ in range(ROUNDS):
            actor = self._chance.choice(self._clients)
            if self._acquire(actor):
                self._release(actor)
            if self._chance.random() < 0.7:
                self._restart()

    def _acquire(self, actor: Actor) -> bool:
        scene = self._scene
        # The protocol lists as a limit what happens if a nonce returns before a majority has its release.
        nonces = [nonce for owner, nonce in self._released[-2:] if owner is actor or owner.has_finished(nonce)]
        nonce = self._chance.choice(nonces) if nonces and self._chance.random() < 0.8 else ""
        if (actor, nonce) in self._used:
            return False
        actor.want(self._lease, True, nonce)
        self._used.add((actor, actor.campaigns[NAME].holder.nonce))
        scene.wait()
        if not scene.holds(actor):
            scene.wait(DURATION_MS)
        if not scene.holds(actor):
            actor.abandon(NAME)
            return False
        scene.counts[REUSED] += bool(nonce)
        scene.wait(self._chance.choice([0.0, *PAUSES_MS]))
        return scene.holds(actor)

    def _release(self, actor: Actor) -> None:
        scene, chance = self._scene, self._chance
        self._released.append((actor, actor.campaigns[NAME].holder.nonce))
        actor.release(NAME, "")
        nodes = scene.nodes.values()
        if chance.random() < 0.6 and not any(node.process.is_stopped for node in nodes):
            scene.wait(chance.random() * 4 * scene.plan.weather.latency_ms)
            scene.pause(actor.node, chance.choice(PAUSES_MS))
        scene.wait(2 * NOTED_MS)

    def _restart(self) -> None:
        """Restart a running node, which makes it forget the nonces that were released."""
        running = [name for name, node in self._scene.nodes.items() if not node.process.is_stopped]
        self._scene.nodes[self._chance.choice(running)].die("killed")
        self._scene.wait()
