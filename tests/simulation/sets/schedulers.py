"""One simulation of ``Jobs``: real schedulers and whole nodes in virtual time, from a seed (J5)."""

import asyncio
import math
import random
from collections import Counter
from collections.abc import Callable
from functools import partial

from leaderlease import Client, Run
from leaderlease.client.core.due_ticks import Plan
from leaderlease.client.core.ticks import Length
from leaderlease.client.jobs.execution import Work
from leaderlease.client.jobs.run import Checks
from leaderlease.client.jobs.scheduler import REFUSED_MAX_S, Scheduler
from leaderlease.client.queries import read_record
from simulation.sets.machines import Machines
from simulation.sets.referee import Referee
from simulation.sets.stage import FAULTS_S, FINISH_S, Stage, run_stage
from support.checkers.history import Violation
from support.virtual_time import elapsed_ms

SET = "shop/jobs"
JOBS = tuple(f"{SET}/job-{number}" for number in range(4))
RARE = f"{SET}/rare"
RARE_TICK_S = 1_010
"""The only tick of that job in a run. It falls into the faults."""
REPLICAS = 3
SKEW_MAX_S = 7
RECOVERY_S = REFUSED_MAX_S + 10
CALM_S = 20


class Replica:
    """A process with all jobs, and a clock that is sometimes set."""

    def __init__(self, name: str, client: Client, *, concurrency: int, skew_s: float) -> None:
        self.name, self.skew_s = name, skew_s
        self.ahead_s = skew_s
        """The furthest that its clock has been ahead."""
        self.scheduler = Scheduler(client, name, concurrency=concurrency, wall_s=self.wall_s)

    def wall_s(self) -> float:
        self.ahead_s = max(self.ahead_s, self.skew_s)
        return _now_s() + self.skew_s


class SchedulerWorld(Stage):
    """The replicas, administrators and faults of one run."""

    def __init__(self, machines: Machines, chance: random.Random) -> None:
        super().__init__(machines, chance)
        self.duration_s = chance.choice((1, 1, 2))
        self.skew_s = chance.choice((0, 0.5, 3, SKEW_MAX_S))
        self.plans = {
            name: Plan(Length(chance.choice((2.5, 4, 10))), chance.choice((math.inf, 2)), chance.choice((1, 3, 3)))
            for name in JOBS
        } | {RARE: Plan(Length(RARE_TICK_S / 2))}
        self._starts: dict[str, Counter[int]] = {name: Counter() for name in self.plans}
        self._runs: dict[str, Run] = {}
        self._replicas: list[Replica] = []
        self._violations: list[Violation] = []
        machines.delay(chance.choice((1, 1, 5, 20)))
        machines.write_ms = chance.choice((1, 1, 10))

    async def _run(self) -> None:
        self.referee.note("start", f"leases of {self.duration_s} s", self.plans)
        async with self._connect("installer") as client:
            await client.declare(SET, duration=self.duration_s, keys=True)
        self._replicas = [self._new_replica() for _ in range(REPLICAS)]
        await asyncio.sleep(1)  # Until its first read, a job is lost with the processes that have it.
        async with asyncio.timeout(FAULTS_S + FINISH_S):
            troubles = (self._break_nodes, self._change_members, self._break_replicas)
            await asyncio.gather(*(self._start(trouble()) for trouble in troubles))
        self.referee.note("last fault")
        for replica in self._replicas:
            replica.skew_s = 0
            self.machines.mend(replica.name)
        await asyncio.sleep(RECOVERY_S)
        calm_s = _now_s()
        await asyncio.sleep(CALM_S + 3)
        for replica in self._replicas:
            replica.scheduler.stop()
        await asyncio.gather(*self._tasks)
        if self._violations:
            raise self._violations[0]
        await self._check_progress(calm_s)

    async def _check_progress(self, calm_s: float) -> None:
        async with self._connect("checker") as client:  # The faults can use up its starts without a run.
            if (await read_record(client, RARE)).start_s != RARE_TICK_S:
                raise Violation(f"made up: {RARE} has never started its tick")
        for name in JOBS:
            length_s = self.plans[name].schedule.length_s
            for number in range(math.ceil(calm_s / length_s), int((calm_s + CALM_S) / length_s)):
                if (count := self._starts[name][tick_s := int(number * length_s)]) != 1:
                    raise Violation(f"progress: without faults, {name} has run its tick {tick_s} {count} times")

    def _new_replica(self) -> Replica:
        name = f"replica-{next(self._numbers)}"
        client, concurrency = Client(self._endpoints(), name=name), self.chance.choice((2, 10))
        replica = Replica(name, client, concurrency=concurrency, skew_s=self.chance.uniform(-self.skew_s, self.skew_s))
        for job, plan in self.plans.items():
            work = Work(plan, partial(self._work, replica, job), timeout_s=3)
            replica.scheduler.add(job, work, asyncio.get_running_loop())
        self._start(replica.scheduler.run(grace_s=self.chance.choice((0, 1, 20))))
        return replica

    async def _work(self, replica: Replica, name: str, run: Run) -> None:
        if fault := self._fault_of_start(replica, name, run):
            self._violations.append(Violation(fault))
        self._runs[name] = run
        self._starts[name][run.period] += 1
        self.referee.note(f"run {self._starts[name][run.period]}", replica.name, name, run)
        if replica.wall_s() > run.period + 3 and self._starts[name][run.period] == 1:
            self.referee.note("made up", name)
        if elapsed_ms() > 1000 * FAULTS_S:
            return
        ending = self.chance.choice(("success", "failure", "interruption", "timeout"))
        await asyncio.sleep(60 if ending == "timeout" else self.chance.choice((0.01, 0.3, 1.5)))
        self.referee.note(ending, name)
        if ending != "success":
            raise OSError if ending == "failure" else asyncio.CancelledError

    def _fault_of_start(self, replica: Replica, name: str, run: Run) -> str:
        plan, starts, former = self.plans[name], self._starts[name], self._runs.get(name)
        if run.period > _now_s() + replica.ahead_s:
            return f"early: {replica.name} starts {name} for {run.period} at {replica.wall_s()}"
        if replica.wall_s() > run.period + plan.max_delay_s + 0.001:
            return f"late: {replica.name} starts {name} for {run.period} at {replica.wall_s()}"
        if starts[run.period] >= plan.starts_max:
            return f"limit: {name} starts once more than {plan.starts_max} times for {run.period}"
        if former is not None and Checks.of(former).lease.remaining() > 0:
            return f"lease: {name} starts {run} beside {former}"
        if former is not None and (run.period < former.period or run.term <= former.term):
            return f"order: {name} starts {run} after {former}"
        return ""

    async def _break_replicas(self) -> None:
        while await self._goes_on(4):
            index = self.chance.randrange(REPLICAS)
            replica = self._replicas[index]
            fault = self.chance.choice(("replica replaced", "replica killed", "replica cut off", "clock set"))
            self.referee.note(fault, replica.name)
            self.machines.mend(replica.name)
            if fault == "clock set":
                replica.skew_s = self.chance.uniform(-self.skew_s, self.skew_s)
                continue
            if fault != "replica replaced":
                self.machines.cut_off(replica.name)
            if fault != "replica cut off":
                (replica.scheduler.hurry if fault == "replica killed" else replica.scheduler.stop)()
                self._replicas[index] = self._new_replica()


def _now_s() -> float:
    return asyncio.get_running_loop().time()


run_seed: Callable[[int], Referee] = partial(run_stage, SchedulerWorld)
"""Runs one simulation of ``Jobs``."""
