"""Contests on starved machines: nothing fails, but every link, disk and process is late at random (S5).

Nothing is lost here, so no limit of the protocol excuses a key that stays held, or a call without an answer.
"""

import asyncio
import random
from collections.abc import Callable, Hashable
from functools import partial
from typing import Any

from simulation.sets.contests import CONTESTED, DURATION, Contests
from simulation.sets.machines import CuttableWire, Machines, SeededProcess
from simulation.sets.referee import Referee
from simulation.sets.stage import Stage, run_stage
from support.memory import MemoryDisk, MemoryStorage
from support.nodes import Ports
from support.served import Wire, endpoint
from support.virtual_time import VirtualTime

MEMBERS = "123"
KEYS = 40
STARTS_S = 4
"""Each contest starts at a random time within this one, so that the stalls meet the contests in every phase."""
RIVALS = (2, 3, 4)
LATE_MS = (3, 10, 20)
WAIT_MAX_S = (0.3, 1, 3, 8)
STALL_MAX_MS = {
    # A client moves only after a long stall, and its former node then serves its requests until it sees the end.
    "client link": (400, 1_500, 1_500),
    "member link": (0, 0, 100, 400),
    "disk": (0, 0, 100, 400),
    "process": (0, 0, 100, 400),
}
"""Each run takes one of each. The links between members are never silent for long enough to close."""
STALL_EVERY_MS = 400
SETTLE_S = 8
"""The time after the last call in which every key must become free. It has room for three further releases."""


class StarvedProcess(SeededProcess):
    """A node's process whose writes take a random time."""

    _served: StarvedMachines

    def _write(self, flush: Callable[[], None]) -> None:
        self._served.travel(("disk", self), partial(super()._write, flush))


class StarvedWire(CuttableWire):
    """A connection whose packets take a random time."""

    _cluster: StarvedMachines

    def reset(self) -> None:
        self._cluster.travel(("client link", self, "answers"), super().reset)

    def _to_node(self, call: Callable[[], None]) -> None:
        self._cluster.travel(("client link", self, "asks"), partial(super()._to_node, call))

    def _deliver(self, data: bytes) -> None:
        self._cluster.travel(("client link", self, "answers"), partial(super()._deliver, data))


class StarvedMachines(Machines):
    """Three members whose links and disks keep their order, take a random time, and stall now and then.

    Attributes:
        late_ms: The mean of what is added to ``delay_ms`` and ``write_ms``.
        stall_max_ms: The longest stall for each kind of part.
    """

    def __init__(self, time: VirtualTime) -> None:
        self.late_ms = 0
        self.stall_max_ms = dict.fromkeys(STALL_MAX_MS, 0)
        self._last_ms: dict[Hashable, float] = {}
        self._stall_ms: dict[Hashable, float] = {}
        super().__init__(time)

    def travel(self, queue: tuple[Any, ...], call: Callable[[], None]) -> None:
        """Run ``call`` after a random time, and after the earlier calls of its queue.

        A queue is a disk or one direction of a link. Its first item is the kind of part.
        """
        self.at(0, lambda: None)  # brings ``now_ms`` up to date
        due_ms = self.now_ms + 4 * self.late_ms * random.random() ** 3
        if self._stall_ms.setdefault(queue, self.now_ms + 2 * STALL_EVERY_MS * random.random()) <= self.now_ms:
            due_ms += self.stall_max_ms[queue[0]] * random.random()
            self._stall_ms[queue] = due_ms + 2 * STALL_EVERY_MS * random.random()
        self._last_ms[queue] = due_ms = max(round(due_ms), self._last_ms.get(queue, 0))
        self.at(due_ms - self.now_ms, call)

    def send(self, source: str, target: str, message: Any) -> None:
        self.travel(("member link", source, target, "asks"), partial(super().send, source, target, message))

    def reply(self, source: str, target: str, message: Any) -> None:
        self.travel(("member link", source, target, "answers"), partial(super().reply, source, target, message))

    def equip(self, disk: MemoryDisk) -> tuple[Ports, MemoryStorage]:
        process = StarvedProcess(self, disk)
        return process, process.storage

    def _accept(self, member: str) -> Wire:
        return StarvedWire(self, member)


class Starved(Stage):
    """Three clients, each at another node, contend for several keys at a time."""

    machines: StarvedMachines

    async def _run(self) -> None:
        machines, chance = self.machines, self.chance
        contests = Contests(machines, self.referee, chance)
        for first, member in enumerate(MEMBERS):
            order = MEMBERS[first:] + MEMBERS[:first]
            contests.clients[member] = await machines.client(f"client-{member}", *map(endpoint, order))
        await contests.clients["1"].declare(CONTESTED, keys=True, duration=DURATION)
        clients = list(contests.clients.values())
        machines.late_ms, wait_max_s = chance.choice(LATE_MS), chance.choice(WAIT_MAX_S)
        machines.stall_max_ms = {part: chance.choice(longest) for part, longest in STALL_MAX_MS.items()}
        stalls = [self._start(self._stall(member)) for member in MEMBERS]

        async def contest() -> None:
            await asyncio.sleep(chance.uniform(0, STARTS_S))
            await contests.hold_among(chance.choices(clients, k=chance.choice(RIVALS)), calls=2, wait_max_s=wait_max_s)

        await asyncio.gather(*(contest() for _ in range(KEYS)))
        for stall in stalls:
            stall.cancel()
        machines.late_ms, machines.stall_max_ms = 0, dict.fromkeys(STALL_MAX_MS, 0)
        machines.heal()
        await asyncio.sleep(SETTLE_S)
        for wire in [wire for wire in machines.wires if wire.requests][len(clients) :]:
            self.referee.note("other node asked", wire.client, wire.member)
        await contests.check(chance.choice(clients))

    async def _stall(self, member: str) -> None:
        process = self.machines.process(member)
        while True:
            await asyncio.sleep(self.chance.uniform(0, 2 * STALL_EVERY_MS) / 1000)
            process.is_frozen = True
            await asyncio.sleep(self.chance.uniform(0, self.machines.stall_max_ms["process"]) / 1000)
            process.resume()


def run_seed(seed: int) -> Referee:
    """Run one simulation.

    Raises:
        Violation: A check has failed. The message begins with its name.
    """
    return run_stage(Starved, seed, StarvedMachines)
