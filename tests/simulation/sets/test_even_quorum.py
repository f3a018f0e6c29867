"""With four members, two can accept one candidate while the others keep outbidding it."""

import asyncio
import random

from simulation.sets.machines import Machines
from support.served import endpoint, simulate

NAME = "shop/billing"
ROUNDS = 20


def test_one_of_simultaneous_candidates_at_different_nodes_gets_the_lease() -> None:
    async def take(client) -> None:
        async with await client.acquire(NAME, "worker", timeout=5):
            await asyncio.sleep(0.02)

    async def scenario(machines: Machines) -> None:
        machines.delay(5)
        admin = await machines.client("admin", endpoint("1"))
        await admin.declare(NAME, duration=3)
        machines.add_learner("4")
        await asyncio.sleep(2)
        await admin.quorum.add("4")
        await asyncio.sleep(3)
        clients = [await machines.client(member, endpoint(member)) for member in machines.in_service]
        chance = random.Random(4)
        for _ in range(ROUNDS):
            ends = await asyncio.gather(*map(take, chance.sample(clients, 3)), return_exceptions=True)
            assert None in ends, ends
            await asyncio.sleep(1)

    simulate(scenario, Machines)
