"""One simulation of sets: the real SDK and whole nodes in virtual time, under the faults that a seed selects.

``simulation/sim`` has more faults of disks, clocks and messages, but no event loop in which ``Client.shards`` could
run. A part is an ordinary lease, so those faults need not be repeated here.
"""

import asyncio
import random
from contextlib import suppress
from functools import partial
from typing import Any

from leaderlease import Client, LeaderLeaseError, OutcomeUnknown
from leaderlease.client.arguments import EVERYBODY
from simulation.sets.contests import CONTESTED, DURATION, Contests
from simulation.sets.machines import Machines
from simulation.sets.referee import Referee
from simulation.sets.stage import FAULTS_S, FINISH_S, Stage, run_stage
from support.checkers.history import Violation
from support.served import endpoint
from support.virtual_time import elapsed_ms

SHARDS = "shop/queues"
LOCKS = "shop/jobs"
KEYS = ("a", "B.2", "seat-0")
LOCKERS = ("locker-0", "locker-1")
CONTENDERS = ("contender-0", "contender-1", "contender-2")
CANDIDATES_MAX = 6
SETTLING_S = 15
"""With twice the duration, the time after the last fault by which the shards must be owned and even."""
QUIET_S = 12
"""How long no shard may move after that. Every candidate reads the declaration in this time."""
UNRESTRICTED: dict[str, Any] = {"mode": "Active", "identities": EVERYBODY, "lock_delay": 0}
"""The rules that a run changes, which each later declaration must name."""


class World(Stage):
    """The applications, administrators and faults of one run."""

    def __init__(self, machines: Machines, chance: random.Random) -> None:
        super().__init__(machines, chance)
        self.count = chance.choice((1, 2, 3, 5, 5, 8, 8, 16, 16, 64))
        self.duration_s = chance.choice((2, 3, 3, 5))
        self.lock_delay_s = chance.choice((0, 0, 1))
        self._contests = Contests(machines, self.referee, chance)
        self._candidates: dict[str, asyncio.Task[None]] = {}
        machines.delay(chance.choice((1, 1, 5, 20)))
        machines.write_ms = chance.choice((1, 1, 10))

    async def _run(self) -> None:
        referee = self.referee
        referee.note("start", f"{self.count} shards of {self.duration_s} s, messages of {self.machines.delay_ms} ms")
        async with self._connect("installer") as client:
            await self._declare_both(client)
            await client.declare(CONTESTED, duration=DURATION, keys=True)
        for _ in range(self.chance.randint(1, CANDIDATES_MAX - 1)):
            self._join()
        for name in LOCKERS:
            self._start(self._lock(name))
        for name in CONTENDERS:
            self._contests.clients[name] = await self.machines.client(name, *self._endpoints())
        troubles = (self._break_nodes, self._upset_clients, self._redeclare, self._race, self._change_members)
        async with asyncio.timeout(FAULTS_S + FINISH_S):
            await asyncio.gather(*(self._start(trouble()) for trouble in (*troubles, self._contend)))
        await self._contests.try_without_majority()
        referee.note("last fault")
        self._start(self._contests.hold_calm_ones())
        await asyncio.sleep(2 * self.duration_s + SETTLING_S)
        settled_ms = elapsed_ms()
        await asyncio.sleep(QUIET_S)
        referee.check_holders()
        referee.check_failed_declarations()
        if referee.moved_ms > settled_ms:
            raise Violation(f"moves: a shard moved at {referee.moved_ms} ms, later than {settled_ms} ms")
        referee.check_balance(self.count, self._candidates)
        await self._check_keys()
        await self._check_declarations()

    async def _check_keys(self) -> None:
        async with self._connect("checker") as client:
            for key in KEYS:
                if not (answer := await client.try_acquire(f"{LOCKS}/{key}", "checker")):
                    raise Violation(f"progress: a key that nobody uses is still held: {answer}")
            await self._contests.check(client)

    async def _check_declarations(self) -> None:
        """Check that every member has the counts, and gives a new key the last duration of its set (P2)."""
        for member in self.machines.in_service:
            client = await self.machines.client("checker", endpoint(member))
            declared = await client.declared()
            for name in self.referee.counts:
                self.referee.confirm_count(name, declared[name].shards if name in declared else 0)
            lease = await client.acquire(f"{LOCKS}/at-{member}", "checker", timeout=0)
            if lease.duration != self.duration_s:
                raise Violation(f"declaration: member {member} grants a key for {lease.duration} s")

    # --- applications ----------------------------------------------------------------------------------------

    def _join(self) -> None:
        name = f"owner-{next(self._numbers)}"
        self.referee.note("candidate joins", name)
        self._candidates[name] = self._start(self._own(name))

    async def _own(self, name: str) -> None:
        work = partial(self.referee.work_on_shard, self.chance.choice((0, 0.1, 1)))
        async with self._connect(name) as client:
            await client.shards(SHARDS, name, work)
        raise Violation(f"progress: shards() has returned for {name}")

    async def _lock(self, name: str) -> None:
        async def take_turns() -> None:
            while await self._goes_on(1):
                key = self.chance.choice((*KEYS, f"once-{next(self._numbers)}"))
                with suppress(LeaderLeaseError, TimeoutError):
                    async with client.lead(f"{LOCKS}/{key}", name, timeout=self.chance.choice((0, 5))) as lease:
                        self.referee.note("key locked", lease)
                        async with asyncio.timeout(self.chance.uniform(0, 2)):
                            await self.referee.work(lease, stop_s=0)

        async with self._connect(name) as client:
            await asyncio.gather(take_turns(), take_turns())
            await asyncio.Event().wait()  # An open client would keep renewing a lock that it has forgotten.

    async def _contend(self) -> None:
        while await self._goes_on(2):
            await self._contests.hold_one(has_faults=True)

    # --- faults ----------------------------------------------------------------------------------------------

    async def _upset_clients(self) -> None:
        while await self._goes_on(4):
            event = self.chance.choice(("joins", "joins", "stops", "vanishes", "cut off", "cut off"))
            if event == "cut off":
                name = self.chance.choice([*self._candidates, *LOCKERS, *CONTENDERS])
                self.referee.note("client cut off", name)
                self.machines.cut_off(name)
                await self._goes_on(2 * self.duration_s)
                self.referee.note("client is back", name)
                self.machines.mend(name)
            elif event == "joins":
                if len(self._candidates) < CANDIDATES_MAX:
                    self._join()
            elif len(self._candidates) > 1:
                name = self.chance.choice(list(self._candidates))
                self.referee.note(f"candidate {event}", name)
                if event == "vanishes":
                    self.machines.cut_off(name)
                self._candidates.pop(name).cancel()

    # --- administrators --------------------------------------------------------------------------------------

    async def _declare_both(self, client: Client) -> None:
        declare = partial(client.declare, duration=self.duration_s, **UNRESTRICTED)
        await self._insist(partial(declare, SHARDS, shards=self.count, lock_delay=self.lock_delay_s))
        await self._insist(partial(declare, LOCKS, keys=True))
        self.referee.possible_counts.add((SHARDS, self.count))
        self.referee.confirm_count(SHARDS, self.count)

    async def _redeclare(self) -> None:
        """Change the declarations while nodes are away, and restore them at the end."""
        async with self._connect("operator") as client:
            while await self._goes_on(5):
                name, kind = self.chance.choice(((SHARDS, {}), (LOCKS, {"keys": True})))
                declare = partial(client.declare, name, duration=self.duration_s, **UNRESTRICTED, **kind)
                changes = {
                    "set restored": declare,
                    "set shortened": partial(declare, duration=self.duration_s / 2),
                    "set paused": partial(declare, mode="Paused"),
                    "set restricted": partial(declare, identities=[*self._candidates, *LOCKERS][::2]),
                    "set withdrawn": partial(client.withdraw, name),
                }
                change = self.chance.choice(("set restored", *changes))
                await self._insist(changes[change])
                self.referee.note(change, name)
                known = {self.machines[one].engine.declarations.generation(name) for one in self.machines.in_service}
                if len(known) > 1:
                    self.referee.note("stale declaration", name)
            await self._declare_both(client)

    async def _race(self) -> None:
        """Let three administrators declare one name at once, each in another way."""
        while await self._goes_on(3):
            name = f"shop/race-{next(self._numbers)}"
            async with self._connect("a") as first, self._connect("b") as second, self._connect("c") as third:
                await asyncio.gather(*(self._compete(client, name) for client in (first, second, third)))

    async def _compete(self, client: Client, name: str) -> None:
        for fields in self.chance.sample(({"shards": 3}, {"shards": 4}, {"shards": 5}, {"keys": True}, {}, None), 2):
            await asyncio.sleep(self.chance.uniform(0, 0.006) * self.machines.delay_ms)
            try:
                await (client.withdraw(name) if fields is None else client.declare(name, **fields))
            except LeaderLeaseError as error:
                self.referee.note("race lost", fields, error)
                if fields and "shards" in fields and isinstance(error, OutcomeUnknown):
                    self.referee.possible_counts.add((name, fields["shards"]))
            else:
                self.referee.note("race won", fields, name)
                if fields and "shards" in fields:
                    self.referee.possible_counts.add((name, fields["shards"]))
                    self.referee.confirm_count(name, fields["shards"])
            was_confirmed = name in self.referee.counts
            with suppress(LeaderLeaseError):
                spec, _ = await client.declaration(name)
                if (count := spec.shards if spec else 0) or was_confirmed:
                    self.referee.confirm_count(name, count)


def run_seed(seed: int) -> Referee:
    """Run one simulation of locks by key and shards."""
    return run_stage(World, seed)
