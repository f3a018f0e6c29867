"""Clients contend for keys that outlast the run, and most calls fail or time out. No key may stay held afterwards (S5).

Each contest has a new key, so that no later holder hides what an earlier call has left.
"""

import asyncio
import itertools
import random

from leaderlease import Client, Denied, LeaderLeaseError
from simulation.sets.machines import Machines
from simulation.sets.referee import Referee
from support.checkers.history import Violation
from support.served import endpoint

CONTESTED = "shop/contested"
DURATION = "10m"
CALLERS = 2
CALLS = 2
"""The number of concurrent callers in each client, and how often each asks for the key of a contest."""
CALM_CONTESTS = 10
RECOVERY_S = 5
"""Time for the nodes to recover from the earlier faults."""
WAIT_MAX_S = 0.9
"""The longest wait of a client whose link is cut. A node asks a candidate first that has been silent for longer."""


class Contests:
    """The contests of one run, and how each call has ended."""

    def __init__(self, machines: Machines, referee: Referee, chance: random.Random) -> None:
        self._machines, self._referee, self._chance = machines, referee, chance
        self.clients: dict[str, Client] = {}
        """The contenders. They stay open, because only an open client releases what was won for a failed call."""
        self._keys: list[str] = []
        self._outcomes: dict[str, str] = {}
        self._numbers = itertools.count()

    async def hold_one(self, *, has_faults: bool) -> None:
        """Let all clients ask for a new key. With faults, one of them may lose its node."""
        round_trip_s = 2 * (self._machines.delay_ms + self._machines.write_ms) / 1000
        if has_faults and self._chance.random() < 0.3:
            await self._contend_across_cut(self._new_key())
        else:
            await self.hold_among([*self.clients.values()] * CALLERS, calls=CALLS, wait_max_s=8 * round_trip_s)

    async def hold_among(self, callers: list[Client], *, calls: int, wait_max_s: float) -> None:
        """Let each caller ask ``calls`` times for a new key, with random timeouts."""
        key = self._new_key()
        await asyncio.gather(*(self._contend(client, key, calls, wait_max_s) for client in callers))

    async def hold_calm_ones(self) -> None:
        """Hold the contests after the last fault, in which no restart excuses a key that stays held."""
        for _ in range(CALM_CONTESTS):
            await self.hold_one(has_faults=False)

    async def try_without_majority(self) -> None:
        """Try to acquire a key while all other nodes hang. Its node has the promises from the previous grant (S15)."""
        machines, key = self._machines, self._new_key()
        client = self._chance.choice(list(self.clients.values()))
        await self._call(client, key, RECOVERY_S, hold_s=0)
        await asyncio.sleep(0.1)
        for member in machines.in_service:
            machines.process(member).is_frozen = endpoint(member) != client.endpoint
        await self._call(client, key, 0, hold_s=0)
        machines.heal()

    def _new_key(self) -> str:
        self._keys.append(f"{CONTESTED}/k{len(self._keys)}")
        return self._keys[-1]

    async def check(self, client: Client) -> None:
        """Check that every key is free, although none has expired."""
        for key in self._keys:
            answer = await client.try_acquire(key, "checker")
            if isinstance(answer, Denied):
                self._check_denial(answer)

    def _check_denial(self, denied: Denied) -> None:
        holder = denied.holder
        if holder is not None and self._machines.may_have_forgotten_release(denied.name, denied.term):
            self._referee.note("release forgotten in a restart", denied.name)
            return
        who = f"{holder.name}, which {self._outcomes[holder.name]}" if holder is not None else "nobody"
        raise Violation(f"stranded: {denied.name} stays held in term {denied.term} by {who}")

    async def _contend(self, client: Client, key: str, calls: int, wait_max_s: float) -> None:
        for _ in range(calls):
            is_waiting = self._chance.random() < 0.8
            await self._call(client, key, self._chance.uniform(0.05, 1) * wait_max_s if is_waiting else 0, hold_s=0)

    async def _contend_across_cut(self, key: str) -> None:
        """Cut a waiter from its node, which still has its request when the holder releases."""
        clients = self.clients
        holder, waiter = self._chance.sample(list(clients), 2)

        async def wait() -> None:
            await asyncio.sleep(0.1)
            await self._call(clients[waiter], key, self._chance.uniform(0.2, WAIT_MAX_S), hold_s=0)

        async def cut() -> None:
            await asyncio.sleep(0.1 + self._chance.uniform(0, 4 * self._machines.delay_ms / 1000))
            self._referee.note("waiter cut from its node", waiter)
            self._machines.cut_connections(waiter)

        await asyncio.gather(self._call(clients[holder], key, 1, self._chance.uniform(0.2, WAIT_MAX_S)), wait(), cut())

    async def _call(self, client: Client, key: str, timeout_s: float, hold_s: float) -> None:
        """Acquire a key and release it. Without a timeout, only try to."""
        identity = f"caller-{next(self._numbers)}"
        try:
            call = client.acquire(key, identity, timeout=timeout_s) if timeout_s else client.try_acquire(key, identity)
            lease = await call
        except (LeaderLeaseError, TimeoutError) as error:
            self._outcomes[identity] = f"got {type(error).__name__}"
            self._referee.note("waiter timed out" if isinstance(error, TimeoutError) else "call failed", key, identity)
            return
        if isinstance(lease, Denied):
            self._outcomes[identity] = "was denied"
            return
        self._referee.note("contest won", lease)
        await asyncio.sleep(hold_s)
        await lease.release()
        self._outcomes[identity] = "has released it"
