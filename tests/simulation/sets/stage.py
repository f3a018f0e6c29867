"""What the simulations of sets and of scheduled jobs share: tasks, faults of nodes, and changes of members."""

import asyncio
import itertools
import random
import secrets
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any

import pytest

import leaderlease
from leaderlease import Client, LeaderLeaseError
from simulation.sets.machines import NODES, SPARES, Machines
from simulation.sets.referee import Referee
from support.served import endpoint, simulate
from support.virtual_time import TEST_MAX_S, VirtualTime, elapsed_ms

FAULTS_S = 30
RETRY_S = 0.5
FINISH_S = 60
"""The time in which the administrators' last calls must succeed."""


class Stage:
    """One run. A subclass adds its applications and checks in ``_run``.

    Attributes:
        faults_end_s: The time since the start of the run after which no fault begins.
    """

    def __init__(self, machines: Machines, chance: random.Random) -> None:
        self.machines = machines
        self.chance = chance
        self.referee = Referee()
        self.faults_end_s: float = FAULTS_S
        self._numbers = itertools.count()
        self._tasks: list[asyncio.Task[None]] = []

    async def run(self) -> Referee:
        """Run the faults, and then all checks."""
        try:
            await self._run()
        finally:
            for task in self._tasks:
                task.cancel()
            # An application or administrator that has failed explains whatever else went wrong.
            for result in await asyncio.gather(*self._tasks, return_exceptions=True):
                if isinstance(result, Exception):
                    raise result
        return self.referee

    async def _run(self) -> None:
        raise NotImplementedError

    def _start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        self._tasks.append(asyncio.create_task(work))
        return self._tasks[-1]

    def _endpoints(self) -> list[str]:
        return [endpoint(node) for node in self.chance.sample(NODES, len(NODES))]

    def _connect(self, name: str) -> Client:
        return leaderlease.connect(self._endpoints(), name=name, wait=TEST_MAX_S)

    async def _goes_on(self, pause_max_s: float) -> bool:
        """Pause, and return whether there is time for another fault."""
        left_s = self.faults_end_s - elapsed_ms() / 1000
        pause_s = self.chance.uniform(0, pause_max_s)
        await asyncio.sleep(min(pause_s, left_s))
        return pause_s < left_s

    async def _insist(self, call: Callable[[], Awaitable[object]]) -> None:
        """Repeat a call until it succeeds, as the operator does."""
        while True:
            try:
                await call()
            except LeaderLeaseError as error:
                self.referee.note("call repeated", error)
                await asyncio.sleep(RETRY_S)
            else:
                return

    async def _break_nodes(self) -> None:
        while await self._goes_on(4):
            for member in self.chance.sample(self.machines.in_service, self.chance.choice((1, 1, 2))):
                self._break(member)
            await self._goes_on(8)
            self.referee.note("nodes heal")
            self.machines.heal()

    def _break(self, member: str) -> None:
        machines = self.machines
        other = self.chance.choice([one for one in machines.in_service if one != member])
        faults: dict[str, Callable[[], None]] = {
            "node killed": lambda: machines.crash(member),
            "node restarted": lambda: machines.restart(member),
            "node frozen": lambda: setattr(machines.process(member), "is_frozen", True),
            "disk stalled": lambda: setattr(machines.process(member), "is_stalled", True),
            "node cut off": lambda: machines.block(lambda opener, *ends: member in ends),
            "node deaf": lambda: machines.block(lambda opener, source, target: target == member),
            "link cut": lambda: machines.block(lambda opener, *ends: {*ends} == {member, other}),
            "all nodes apart": lambda: machines.block(lambda *_: True),
        }
        fault = self.chance.choice(list(faults))
        self.referee.note(fault, member)
        faults[fault]()

    async def _change_members(self) -> None:
        machines, spares = self.machines, list(SPARES)
        async with self._connect("administrator") as client:
            while await self._goes_on(15):
                if not spares or self.chance.random() < 0.5:
                    await self._insist(client.quorum.compact)
                    self.referee.note("compacted")
                    continue
                removed = self.chance.sample(machines.in_service, self.chance.randint(0, 1))
                added = spares.pop(0)
                machines.add_learner(added)
                await self._insist(partial(_change, client, added, removed))
                self.referee.note("member replaced" if removed else "member added", added, *removed)
                for member in removed:
                    machines.retire(member)


async def _change(client: Client, added: str, removed: list[str]) -> None:
    """Change the members. An earlier call with an unknown outcome may have done that, and removed a name."""
    members = {node.name for node in (await client.quorum.members()).nodes if node.role == "Member"}
    await client.quorum.change(add=[added], remove=[name for name in removed if name in members])


def run_stage(
    make: Callable[[Any, random.Random], Stage], seed: int, make_machines: Callable[[VirtualTime], Machines] = Machines
) -> Referee:
    """Run one simulation.

    Raises:
        Violation: A check has failed. The message begins with its name.
    """

    async def scenario(machines: Machines) -> Referee:
        chance = random.Random(f"product {seed}")
        with pytest.MonkeyPatch.context() as monkeypatch:
            monkeypatch.setattr(random, "random", chance.random)
            monkeypatch.setattr(secrets, "token_hex", lambda size: chance.randbytes(size).hex())
            return await make(machines, random.Random(seed)).run()

    return simulate(scenario, make_machines)
