"""Checks that a vacant lease is granted in time while a majority works, however slow its network and disks are (S6)."""

import random
from statistics import median
from typing import TYPE_CHECKING, Final

from leaderlease.node.connections.peers import SILENCE_MAX_S
from leaderlease.paxos.register import LEASE
from simulation.sim.actor import Actor

if TYPE_CHECKING:
    from simulation.sim.world import World

ROUNDS: Final = 6
MEDIAN_IDEALS: Final = 4
WORST_IDEALS: Final = 10
"""How long the elections may take, in ballots without a rival."""
LOOK_MS: Final = 20.0


def check_elections(world: World) -> None:
    """Let a new client at each node compete for a lease that nobody else wants any more. A minority may be down."""
    plan, engine = world.plan, world.engine
    lease = plan.leases[0]
    chance = random.Random(f"elections {plan.seed}")
    down = chance.sample(plan.node_names, chance.choice([0, 0, 1, plan.nodes // 2]))
    for name in down:
        world.refuses_to_start.add(name)
        world.nodes[name].die("is switched off")
    for actor in world.actors.values():
        actor.die("makes room for the rivals")
    rivals = [Actor(world, f"c0/at-{name}", [name]) for name in plan.node_names if name not in down]
    ideal_ms = 4 * plan.weather.far_ms + plan.fsync_ms
    engine.run(engine.now + 2_000 * SILENCE_MAX_S + 2 * (lease.duration_ms or 0) + WORST_IDEALS * ideal_ms)
    waits_ms = []
    for _ in range(ROUNDS):
        began_ms = engine.now
        for rival in rivals:
            rival.want(lease, True)
        holder = _await_holder(world, lease.name, WORST_IDEALS * ideal_ms)
        waits_ms.append(engine.now - began_ms)
        engine.run(engine.now + ideal_ms)
        if chance.random() < 0.5:
            for rival in rivals:
                rival.abandon(lease.name)
            holder.release(lease.name, "")
            engine.run(engine.now + WORST_IDEALS * ideal_ms)
        else:
            holder.release(lease.name, "")
    if (usual_ms := median(waits_ms)) > MEDIAN_IDEALS * ideal_ms:
        world.referee.violated(f"election: {lease.name} is vacant for {usual_ms:g} ms in the median")


def _await_holder(world: World, name: str, limit_ms: float) -> Actor:
    until_ms = world.engine.now + limit_ms
    while True:
        chosen = world.referee.chosen_value(LEASE + name)
        if chosen is not None and world.referee.is_believed(name, chosen.nonce):
            return world.referee.live_nonces[chosen.nonce]
        if world.engine.now >= until_ms:
            world.referee.violated(f"election: {name} has had no holder for {limit_ms:g} ms, although clients wait")
        world.engine.run(world.engine.now + LOOK_MS)
