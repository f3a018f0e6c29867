"""One simulation of scheduled jobs: the real ``JobCall`` and whole nodes in virtual time, from a seed."""

import asyncio
import random
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import NamedTuple

import pytest

from leaderlease import Client, ConfigError, LeaderLeaseError, Lease
from leaderlease.client.core.job_decisions import Period
from leaderlease.client.core.ticks import Length
from leaderlease.client.jobs import recorder
from leaderlease.client.jobs.job_call import Job, JobCall
from leaderlease.client.queries import raise_record, read_record
from leaderlease.node.engine.requests.job_limits import PERIOD
from leaderlease.node.engine.requests.job_records import record_of
from leaderlease.paxos.acceptor import Record
from leaderlease.wire.session.job_records import FAILED, NO_STEP, SUCCEEDED, JobRecord
from simulation.sets.ledger import Ledger, Rank
from simulation.sets.machines import Machines
from simulation.sets.referee import Referee
from simulation.sets.stage import FAULTS_S, FINISH_S, Stage, run_stage
from support.checkers.history import Violation
from support.eras import recover
from support.nodes import Node
from support.served import endpoint
from support.virtual_time import VirtualTime, elapsed_ms

SET = "shop/jobs"
DECLARED = "shop/backup"
JOBS = (f"{SET}/report", DECLARED, "shop/undeclared")
RACED = f"{SET}/raced"
"""A record that clients raise without the lease, because the lease keeps the writes of a job's callers apart."""
REPLICAS = 3
RACERS = 3
STARTS_MAX = 3
"""The manual's limit. The product's constant is under test."""
SKEW_MAX_S = 7
FAR_AHEAD_S = 400
ERA_S = 12
"""When the faults of the first era end, in a run with two eras."""
RECOVERY_S = 10
"""Time for the nodes to recover from the last fault, and for all leases to expire."""


class JobMachines(Machines):
    """Machines that report what their acceptors store."""

    def __init__(self, time: VirtualTime) -> None:
        self.on_accepted: Callable[[Node, Record], None] = lambda node, record: None
        super().__init__(time)

    def _connect(self, member: str) -> None:
        super()._connect(member)
        node, server = self[member], self.servers[member]
        on_accepted = node.engine.on_accepted

        def report(record: Record) -> None:
            self.on_accepted(node, record)
            on_accepted(record)

        node.engine.on_accepted = report
        server._memory.count = lambda sessions: None  # With many callers, it would read the limits of this machine.


class Caller(NamedTuple):
    """A process with one call. ``known`` has the record that was chosen when it sent each of its requests."""

    name: str
    known: list[Rank]


class JobWorld(Stage):
    """The replicas, administrators and faults of one run."""

    machines: JobMachines

    def __init__(self, machines: JobMachines, chance: random.Random) -> None:
        super().__init__(machines, chance)
        self.duration_s = chance.choice((1, 1, 2))
        self.lengths_s = {name: chance.choice((2.5, 4, 6, 10, 20)) for name in JOBS}
        self.starts_max = {name: chance.choice((1, STARTS_MAX, STARTS_MAX)) for name in JOBS} | {RACED: STARTS_MAX}
        self.skew_s = chance.choice((0, 0.5, 3, SKEW_MAX_S))
        self.pause_share = chance.choice((0.05, 0.2, 0.4))
        self._eras: list[dict[str, Ledger]] = []
        self._requested: dict[str, set[Rank]] = {name: set() for name in self.starts_max}
        self._callers: dict[Client, Caller] = {}
        self._leases: dict[str, Lease] = {}
        self._paused: set[str] = set()
        self._violations: list[Violation] = []
        self._open_ledgers()
        machines.on_accepted = self._on_accepted
        machines.delay(chance.choice((1, 1, 5, 20)))
        machines.write_ms = chance.choice((1, 1, 10))

    async def run(self) -> Referee:
        with pytest.MonkeyPatch.context() as monkeypatch:
            monkeypatch.setattr(recorder, "raise_record", self._raise_record)
            try:
                return await super().run()
            finally:
                if self._violations:  # The first one explains whatever else went wrong.
                    raise self._violations[0]

    async def _run(self) -> None:
        self.referee.note("start", f"leases of {self.duration_s} s", self.lengths_s, self.starts_max)
        async with self._connect("installer") as client:
            await client.declare(SET, duration=self.duration_s, keys=True)
            await client.declare(DECLARED, duration=self.duration_s)
        calls = [self._start(self._tick(name, replica)) for name in JOBS for replica in range(REPLICAS)]
        calls += [self._start(self._race(f"racer-{number}")) for number in range(RACERS)]
        async with asyncio.timeout(FAULTS_S + FINISH_S):
            if self.chance.random() < 0.25:
                await self._end_era()
            troubles = (self._break_nodes, self._change_members, self._restart_nodes)
            await asyncio.gather(*(self._start(trouble()) for trouble in troubles))
        self.referee.note("last fault")
        await asyncio.gather(*calls)
        await asyncio.gather(*self._tasks)
        await asyncio.sleep(RECOVERY_S)
        await asyncio.gather(*map(self._check_calm_period, JOBS))
        await self._check_members()

    @property
    def _has_faults(self) -> bool:
        return elapsed_ms() < 1000 * FAULTS_S

    # --- checks ----------------------------------------------------------------------------------------------

    def _open_ledgers(self) -> None:
        self._eras.append({name: Ledger(name, most, self._requested[name]) for name, most in self.starts_max.items()})

    def _on_accepted(self, node: Node, stored: Record) -> None:
        # A copy from an earlier epoch is no acceptance (K5).
        if stored.key.startswith(PERIOD) and stored.value is not None and stored.accepted.epoch == node.driver.epoch:
            ledger, members = self._eras[-1][stored.key.removeprefix(PERIOD)], len(node.driver.quorum.members)
            try:
                ledger.accept(node.driver.member, stored, record_of(stored.value), members=members)
            except Violation as violation:
                self._violations.append(violation)

    async def _ask(self, client: Client, name: str, *, start_s: int, step: int, timeout_s: float) -> JobRecord:
        """Send a request for a record, and check the answer against each era in which it may have been given."""
        era, known = len(self._eras) - 1, self._eras[-1][name].latest
        if start_s or step:
            self._requested[name].add((start_s, step))
        if client in self._callers:
            self._callers[client].known.append(known)
        answer = await raise_record(client, name, start_s=start_s, step=step, timeout_s=timeout_s)
        first, *later = (ledgers[name] for ledgers in self._eras[era:])
        faults = [first.fault_of_answer(answer, asked=(start_s, step), known=known)]
        faults += [ledger.fault_of_answer(answer, asked=(start_s, step), known=(0, NO_STEP)) for ledger in later]
        if all(faults):
            raise Violation(faults[0])
        if start_s and answer.step == NO_STEP:
            self.referee.note("first read stored" if answer.added_s else "first read not stored")
        return answer

    async def _check_calm_period(self, name: str) -> None:
        """Check that the job runs exactly once in a later period, if the clocks are right and nothing fails."""
        length_s, ledger = self.lengths_s[name], self._eras[-1][name]
        await asyncio.sleep(length_s - _now_s() % length_s)
        before = ledger.runs.total()
        await asyncio.gather(*(self._start(self._call(name, skew_s=0)) for _ in range(REPLICAS)))
        if (runs := ledger.runs.total() - before) != 1 or ledger.latest[1] != SUCCEEDED:
            raise Violation(f"progress: without faults, {name} has run {runs} times, and its record is {ledger.latest}")

    async def _check_members(self) -> None:
        """Check that every member reports the latest records."""
        machines = self.machines
        for member in machines.in_service:
            client = await machines.client("checker", endpoint(member))
            for name, ledger in self._eras[-1].items():
                answer = await read_record(client, name)
                if fault := ledger.fault_of_answer(answer, asked=(0, NO_STEP), known=ledger.latest):
                    raise Violation(fault)

    # --- replicas --------------------------------------------------------------------------------------------

    async def _tick(self, name: str, replica: int) -> None:
        """Call a job about twice in each period, by a wrong clock that is sometimes set."""
        skew_s = self.chance.uniform(-self.skew_s, self.skew_s)
        while True:
            await asyncio.sleep(self.chance.uniform(0, min(self.lengths_s[name], 8)))
            if not self._has_faults:
                return
            if self.chance.random() < 0.1:
                skew_s = self.chance.uniform(-self.skew_s, self.skew_s)
            is_far_ahead = not replica and self.chance.random() < 0.05
            self._start(self._call(name, skew_s=FAR_AHEAD_S if is_far_ahead else skew_s))

    async def _call(self, name: str, *, skew_s: float) -> None:
        """Do what ``once_per`` does, in a process of its own."""
        caller = Caller(f"caller-{next(self._numbers)}", [])
        length_s, at_most_once = self.lengths_s[name], self.starts_max[name] == 1
        job = Job(
            name=name,
            identity=caller.name,
            schedule=Length(length_s),
            at_most_once=at_most_once,
            duration=self.duration_s,
        )
        client = Client(self._endpoints(), name=caller.name)
        self._callers[client] = caller
        call = JobCall(job, client, lambda level, text: self.referee.note("told", caller.name, name, text))
        call.period = Period.of(job.schedule.tick_at(_now_s() + skew_s), at_most_once=at_most_once)
        try:
            if (lease := await call.begin()) is not None:
                await self._run_job(call, caller, lease)
            else:
                self.referee.note(
                    "skipped for a later period" if call.record.start_s > call.period.start_s else "skipped"
                )
        except ConfigError:
            if skew_s != FAR_AHEAD_S:
                raise
            self.referee.note("clock refused", caller.name)
        except (LeaderLeaseError, TimeoutError) as error:
            self.referee.note("call given up", caller.name, error)
        finally:
            await client.close()

    async def _run_job(self, call: JobCall, caller: Caller, lease: Lease) -> None:
        start_s, ledger = call.period.start_s, self._eras[-1][lease.name]
        if lease.remaining() <= 0:
            raise Violation(f"lease: {caller.name} starts {lease.name} without its lease")
        if (former := self._leases.get(lease.name)) is not None and former.remaining() > 0:
            raise Violation(f"lease: {caller.name} starts its job beside {former}")
        self._leases[lease.name] = lease
        ledger.start(start_s, known=caller.known[-1])
        self.referee.note(f"run {ledger.runs[start_s]}", caller.name, lease, start_s)
        if any(earlier[lease.name].runs[start_s] for earlier in self._eras[:-1]):
            self.referee.note("run in both eras", lease)
        ending = self.chance.choice(("success", "failure", "interruption", "crash")) if self._has_faults else "success"
        await asyncio.sleep(self.chance.choice((0.01, 0.3, 1.5)))
        self.referee.note(ending, caller.name)
        if ending == "crash":
            self.machines.cut_off(caller.name)
            return
        if ending != "interruption":
            await call.finish(lease, is_success=ending == "success")
        await lease.release()

    async def _raise_record(self, client: Client, name: str, *, start_s: int, step: int, timeout_s: float) -> JobRecord:
        """Send a request of a ``JobCall``, with a fault before or after it. Random times would rarely hit these."""
        caller = self._callers[client].name
        is_hit = self._has_faults and self.chance.random() < self.pause_share * (1 if step else 0.2)
        fault = self.chance.choice(("pause before", "pause after", "late request")) if is_hit else ""
        if fault:
            self.referee.note(fault, caller, start_s, step)
        if fault == "pause before":
            await self._pause(caller)
        elif fault == "late request":
            self._start(self._pause(caller))
            await asyncio.sleep(0)
        elif NO_STEP < step < FAILED and self._paused and self.chance.random() < 0.5:
            # What the former holders have sent arrives between this holder's read and its start.
            self.referee.note("start overtaken", caller)
            for other in sorted(self._paused):
                self.machines.mend(other)
            await asyncio.sleep(10 * (self.machines.delay_ms + self.machines.write_ms) / 1000)
        answer = await self._ask(client, name, start_s=start_s, step=step, timeout_s=timeout_s)
        if NO_STEP < step < FAILED and (answer.start_s, answer.step) != (start_s, step):
            self.referee.note("start answered with another record", caller, answer)
        if fault == "pause after":
            await self._pause(caller)
        return answer

    async def _pause(self, caller: str) -> None:
        """Hold back the packets of a caller, often for longer than its lease lasts."""
        self._paused.add(caller)
        self.machines.cut_off(caller)
        await asyncio.sleep(self.chance.uniform(0, 4 * self.duration_s))
        self.machines.mend(caller)
        self._paused.discard(caller)

    async def _race(self, name: str) -> None:
        """Raise and read one record at the same moments as the other racers, mostly at another node."""
        async with self._connect(name) as client:
            while self._has_faults:
                await asyncio.sleep(0.5 - _now_s() % 0.5 + self.chance.uniform(0, 0.006) * self.machines.delay_ms)
                start_s = int(2 * _now_s()) // 4 + self.chance.randint(0, 1)
                step = self.chance.choice((NO_STEP, NO_STEP, 1, 2, 3, FAILED, SUCCEEDED))
                with suppress(LeaderLeaseError):
                    await self._ask(client, RACED, start_s=start_s, step=step, timeout_s=self.chance.choice((0.5, 5)))
                    self.referee.note("race answered")

    # --- administrators --------------------------------------------------------------------------------------

    async def _restart_nodes(self) -> None:
        """Restart single nodes, as an upgrade does."""
        while await self._goes_on(12):
            member = self.chance.choice(self.machines.in_service)
            self.referee.note("node upgraded", member)
            self.machines.restart(member)

    async def _end_era(self) -> None:
        """Break nodes for a while. Then give up the quorum, wait for the longest grant (F3), and begin the next era."""
        self.faults_end_s = ERA_S
        await self._break_nodes()
        self.faults_end_s = FAULTS_S
        for member in self.machines.in_service:
            self.machines.crash(member)
        await asyncio.sleep(self.duration_s)
        self._open_ledgers()
        recover(self.machines, survivors="123")
        self.referee.note("new era")


def _now_s() -> float:
    """Return the true time, which the nodes' wall clocks show."""
    return asyncio.get_running_loop().time()


run_seed: Callable[[int], Referee] = partial(run_stage, JobWorld, make_machines=JobMachines)
"""Runs one simulation of scheduled jobs."""
