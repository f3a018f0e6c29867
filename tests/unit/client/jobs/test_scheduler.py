"""When the jobs of ``Jobs`` run and stop, and what it says. Whole nodes run in virtual time."""

import asyncio
import itertools
import logging
import math
from typing import NamedTuple

import pytest

import leaderlease
from leaderlease import LeaseLost
from leaderlease.client.core.due_ticks import Plan
from leaderlease.client.core.ticks import Length
from leaderlease.client.jobs import recorder, scheduler
from leaderlease.client.jobs.agenda import CLOCK_S
from leaderlease.client.jobs.execution import OBEY_S, Work
from leaderlease.client.jobs.recorder import LOOK_S
from leaderlease.client.jobs.turns import YOUNGER_FIRST_S
from leaderlease.client.queries import raise_record, read_record
from leaderlease.wire.session.job_records import FAILED, SUCCEEDED
from support.refusals import names
from support.served import endpoint, simulate

SET, NAME = "shop/jobs", "shop/jobs/report"
DURATION_S = 15
GRACE_S = 20
FIRST_S = 1_020
"""The first tick of a job that runs every minute. The clocks begin at 1,000."""


def now_s() -> float:
    return asyncio.get_running_loop().time()


async def sleep_until(time_s: float) -> None:
    await asyncio.sleep(time_s - now_s())


async def done(run) -> None: ...


async def hang(run) -> None:
    await asyncio.Event().wait()


async def interrupted(run) -> None:
    raise asyncio.CancelledError


def ignoring_cancellation(end: asyncio.Event):
    async def work(run) -> None:
        while not end.is_set():
            try:
                await end.wait()
            except asyncio.CancelledError:
                asyncio.current_task().uncancel()

    return work


class Start(NamedTuple):
    replica: str
    name: str
    tick_s: int
    at_s: float


class Replica:
    def __init__(self, world, identity: str, concurrency: int) -> None:
        self.identity, self.skew_s, self._world = identity, 0.0, world
        self.client = leaderlease.connect([endpoint(member) for member in world.cluster.nodes], name=identity)
        self.scheduler = scheduler.Scheduler(
            self.client, identity, concurrency=concurrency, wall_s=lambda: now_s() + self.skew_s
        )
        self.running = asyncio.create_task(self.scheduler.run(GRACE_S))

    def add(self, work=done, name=NAME, *, length_s=60, timeout_s=math.inf, **plan):
        async def function(run) -> None:
            self._world.starts.append(Start(self.identity, name, run.period, now_s()))
            await work(run)

        self.scheduler.add(name, Work(Plan(Length(length_s), **plan), function, timeout_s), asyncio.get_running_loop())
        return self

    async def stop(self) -> None:
        self.scheduler.stop()
        await self.running


class World:
    def __init__(self, cluster, admin) -> None:
        self.cluster, self.admin = cluster, admin
        self.starts: list[Start] = []
        self.replicas: list[Replica] = []

    def replica(self, identity="x", concurrency=10) -> Replica:
        self.replicas.append(Replica(self, identity, concurrency))
        return self.replicas[-1]

    @property
    def ticks(self) -> list[int]:
        return [start.tick_s for start in self.starts]

    async def rank(self) -> tuple[int, int]:
        return (await read_record(self.admin, NAME)).rank


@pytest.fixture
def play():
    def run(scenario, *, is_declared=True) -> None:
        async def framed(cluster):
            world = World(cluster, await cluster.client("admin", endpoint("1")))
            if is_declared:
                await world.admin.declare(SET, keys=True, duration=DURATION_S)
            try:
                await scenario(world)
            finally:
                for replica in world.replicas:
                    replica.scheduler.hurry()
                await asyncio.gather(*(replica.running for replica in world.replicas))

        simulate(framed)

    return run


@pytest.fixture
def warnings(caplog):
    """Return the lines about jobs so far, without those of the connection."""
    return lambda: [
        one.getMessage() for one in caplog.records if one.name == "leaderlease.lease" and one.levelno >= logging.WARNING
    ]


def test_each_tick_runs_once_in_one_of_three_replicas_and_never_early(play, warnings) -> None:
    async def scenario(world):
        for identity in "xyz":
            world.replica(identity).add()
        await sleep_until(FIRST_S + 190)
        assert world.ticks == [FIRST_S + 60 * number for number in range(4)]
        assert all(0 <= start.at_s - start.tick_s < 0.5 for start in world.starts)
        assert (await world.rank(), warnings()) == ((FIRST_S + 180, SUCCEEDED), [])

    play(scenario)


@pytest.mark.parametrize("stop_s", [FIRST_S - 5, FIRST_S + 5])
def test_latest_missed_tick_is_made_up_and_the_gap_is_logged(play, warnings, stop_s) -> None:
    async def scenario(world):
        first = world.replica().add()
        await sleep_until(stop_s)
        await first.stop()
        before = world.ticks
        await sleep_until(FIRST_S + 150)
        world.replica("y").add()
        await asyncio.sleep(10)
        assert world.ticks == [*before, FIRST_S + 120]
        (warning,) = warnings()
        names(warning, NAME, "tick of 1970-01-01 00:18:00" if before else "00:17:00 UTC to 1970-01-01 00:18:00")

    play(scenario)


@pytest.mark.parametrize(("changes", "why"), [({"max_delay_s": 10}, "max_delay"), ({"length_s": 70}, "schedule")])
def test_tick_that_is_not_made_up_is_logged_once(play, warnings, changes, why) -> None:
    async def scenario(world):
        first = world.replica().add()
        await sleep_until(FIRST_S + 5)
        await first.stop()
        await sleep_until(FIRST_S + 75)
        world.replica("y").add(**changes)
        await asyncio.sleep(20)
        assert world.ticks == [FIRST_S]
        (warning,) = warnings()
        names(warning, why)

    play(scenario)


def test_j5_start_that_the_quorum_delays_beyond_max_delay_does_not_run(play) -> None:
    async def scenario(world):
        world.replica().add(max_delay_s=1)
        await sleep_until(FIRST_S - 1)
        for member in world.cluster.nodes:
            world.cluster.process(member).is_stalled = True
        await sleep_until(FIRST_S + 1.5)
        world.cluster.heal()
        await sleep_until(FIRST_S + 65)
        assert world.ticks == [FIRST_S + 60]

    play(scenario)


def test_j5_run_does_not_begin_if_max_delay_passes_while_its_start_is_recorded(play, monkeypatch) -> None:
    async def scenario(world):
        async def answer_late(client, name, *, step, **request):
            record = await raise_record(client, name, step=step, **request)
            await asyncio.sleep(2 if step == 1 else 0)
            return record

        monkeypatch.setattr(recorder, "raise_record", answer_late)
        world.replica().add(max_delay_s=1)
        await sleep_until(FIRST_S + 10)
        assert (world.ticks, await world.rank()) == ([], (FIRST_S, 1))
        assert await world.admin.try_acquire(NAME, "next")

    play(scenario)


def test_exception_is_logged_with_its_traceback_and_ends_only_its_tick(play, caplog) -> None:
    async def fail(run):
        raise OSError("no database")

    async def scenario(world):
        for identity in "xy":
            world.replica(identity).add(fail)
        await sleep_until(FIRST_S + 90)
        assert (world.ticks, await world.rank()) == ([FIRST_S, FIRST_S + 60], (FIRST_S + 60, FAILED))
        assert [type(one.exc_info[1]) for one in caplog.records if one.levelno == logging.ERROR] == [OSError] * 2

    play(scenario)


@pytest.mark.parametrize("starts_max", [1, 3])
def test_interrupted_run_is_taken_over_up_to_its_limit_which_is_logged_once(play, warnings, starts_max) -> None:
    async def scenario(world):
        world.replica().add(interrupted, starts_max=starts_max)
        await sleep_until(FIRST_S + 55)
        assert world.ticks == [FIRST_S] * starts_max
        assert len([line for line in warnings() if "given up" in line]) == 1

    play(scenario)


def test_takeover_is_left_to_a_process_that_is_younger_than_the_tick(play) -> None:
    async def scenario(world):
        first = world.replica("first").add(hang)
        await sleep_until(FIRST_S - 5)
        await asyncio.sleep(6)
        for identity in "abc":
            old = world.replica(identity).add()
            old.scheduler._jobs[NAME].added_s -= 10
        world.replica("young").add()
        await asyncio.sleep(3)
        first.scheduler.hurry()
        await asyncio.sleep(LOOK_S + YOUNGER_FIRST_S + 1)
        assert [start.replica for start in world.starts] == ["first", "young"]

    play(scenario)


def test_older_process_takes_over_within_6_s_after_the_release(play) -> None:
    async def scenario(world):
        replicas = {identity: world.replica(identity).add(hang) for identity in "xy"}
        await sleep_until(FIRST_S + 10)
        replicas[world.starts[0].replica].scheduler.hurry()
        await asyncio.sleep(6.1)
        assert world.ticks == [FIRST_S] * 2
        assert world.starts[1].at_s >= FIRST_S + 10 + YOUNGER_FIRST_S

    play(scenario)


def test_hung_job_takes_one_place_in_one_replica_and_is_named_at_the_next_tick(play, warnings) -> None:
    async def scenario(world):
        for identity in "xy":
            replica = world.replica(identity, concurrency=1).add(hang)
            for number in range(5):
                replica.add(name=f"{SET}/other-{number}")
        await sleep_until(FIRST_S + 110)
        others = [start.tick_s for start in world.starts if start.name != NAME]
        assert others == [FIRST_S] * 5 + [FIRST_S + 60] * 5
        crowd, holder = sorted(warnings())
        names(crowd, "concurrency", NAME)
        names(holder, NAME, "hangs")

    play(scenario)


def test_no_more_jobs_run_at_once_than_there_are_places(play) -> None:
    async def scenario(world):
        replica = world.replica(concurrency=3)
        for number in range(7):
            replica.add(lambda run: asyncio.sleep(10), f"{SET}/job-{number}")
        await sleep_until(FIRST_S + 50)
        assert [round(start.at_s) - FIRST_S for start in world.starts] == [0, 0, 0, 10, 10, 10, 20]

    play(scenario)


def test_job_that_outlasts_its_period_runs_the_latest_tick_next(play) -> None:
    async def scenario(world):
        world.replica().add(lambda run: asyncio.sleep(130))
        await sleep_until(FIRST_S + 135)
        assert world.ticks == [FIRST_S, FIRST_S + 120]

    play(scenario)


def test_tick_behind_the_lease_of_a_timed_out_run_names_that_cause(play, warnings) -> None:
    async def scenario(world):
        end = asyncio.Event()
        world.replica().add(ignoring_cancellation(end), timeout_s=55)
        await sleep_until(FIRST_S + 10)
        world.replica("y").add()
        await sleep_until(FIRST_S + 80)
        assert [start.replica for start in world.starts] == ["x", "y"]
        names(warnings()[-1], "waits for x", "timeout")
        end.set()

    play(scenario)


def test_timeout_cancels_the_job_and_is_its_result(play, warnings) -> None:
    async def scenario(world):
        for identity in "xy":
            world.replica(identity).add(hang, timeout_s=5)
        await sleep_until(FIRST_S + 5.5)
        assert await world.rank() == (FIRST_S, FAILED)
        assert await world.admin.try_acquire(NAME, "next")
        (warning,) = warnings()
        names(warning, "timeout of 5 s")

    play(scenario)


def test_j3_function_that_ignores_its_timeout_keeps_its_lease_until_the_expiry_and_is_not_called_again(play) -> None:
    async def scenario(world):
        end = asyncio.Event()
        replica = world.replica(concurrency=1).add(ignoring_cancellation(end), timeout_s=5)
        await sleep_until(FIRST_S + 5 + OBEY_S + 1)
        assert not await world.admin.try_acquire(NAME, "next")
        replica.scheduler.remove(NAME)
        replica.add().add(name=f"{SET}/other")
        await sleep_until(FIRST_S + 70)
        assert [start.name for start in world.starts] == [NAME, f"{SET}/other"]
        assert await world.rank() == (FIRST_S, FAILED)
        end.set()
        await asyncio.sleep(1)
        assert await world.rank() == (FIRST_S + 60, SUCCEEDED)

    play(scenario)


def test_stop_names_a_running_job_lets_it_finish_and_starts_no_other(play, warnings) -> None:
    async def scenario(world):
        replica = world.replica().add(lambda run: asyncio.sleep(GRACE_S - 1)).add(name=f"{SET}/other", length_s=5)
        await sleep_until(FIRST_S + 1)
        starts = len(world.starts)
        await replica.stop()
        assert (len(world.starts), round(now_s())) == (starts, FIRST_S + GRACE_S - 1)
        names(*warnings(), NAME, "20 s")
        assert await world.rank() == (FIRST_S, SUCCEEDED)

    play(scenario)


def test_j3_job_that_catches_its_cancellation_after_the_grace_has_no_result_and_its_check_raises(play) -> None:
    async def work(run):
        try:
            await hang(run)
        except asyncio.CancelledError:
            runs.append(run)

    async def scenario(world):
        replica = world.replica().add(work)
        await sleep_until(FIRST_S + 1)
        await replica.stop()
        assert (round(now_s()), await world.rank()) == (FIRST_S + 1 + GRACE_S, (FIRST_S, 1))
        assert await world.admin.try_acquire(NAME, "next")
        with pytest.raises(LeaseLost, match="grace"):
            runs[0].check()

    runs = []
    play(scenario)


def test_j3_stopped_job_hands_over_only_after_the_time_that_check_has_allowed(play) -> None:
    async def work(run):
        run.check(need=5)
        await hang(run)

    async def scenario(world):
        replica = world.replica().add(work)
        await sleep_until(FIRST_S + 1)
        replica.scheduler.hurry()
        await world.admin.acquire(NAME, "next")
        assert FIRST_S + 5 <= now_s() < FIRST_S + 6

    play(scenario)


def test_stop_without_a_quorum_ends_at_once(play) -> None:
    async def scenario(world):
        replica = world.replica().add()
        await sleep_until(FIRST_S - 1)
        for member in world.cluster.nodes:
            world.cluster.process(member).is_frozen = True
        await sleep_until(FIRST_S + 1)
        await asyncio.wait_for(replica.stop(), 3)

    play(scenario)


def test_loss_cancels_the_job_which_is_taken_over_when_the_majority_returns(play) -> None:
    async def scenario(world):
        works = iter([hang, done])
        world.replica().add(lambda run: next(works)(run), length_s=120)
        await sleep_until(1_081)
        world.cluster.crash(2)
        world.cluster.crash(3)
        await asyncio.sleep(30)
        world.cluster.heal()
        await asyncio.sleep(60)
        assert (world.ticks, await world.rank()) == ([1_080] * 2, (1_080, SUCCEEDED))

    play(scenario)


def test_success_at_the_beginning_of_a_long_outage_is_not_repeated(play) -> None:
    async def work(run):
        cluster.crash(2)
        cluster.crash(3)

    async def scenario(world):
        nonlocal cluster
        cluster = world.cluster
        for identity in "xy":
            world.replica(identity).add(work, length_s=340)
        await sleep_until(FIRST_S + 100)
        cluster.heal()
        await asyncio.sleep(60)
        assert (world.ticks, await world.rank()) == ([FIRST_S], (FIRST_S, SUCCEEDED))

    cluster = None
    play(scenario)


@pytest.mark.parametrize("fault", ["no node", "no majority", "not declared", "paused"])
def test_obstacle_is_logged_once_for_all_jobs_and_the_tick_is_made_up(play, caplog, fault) -> None:
    async def scenario(world):
        if fault == "paused":
            await world.admin.declare(SET, keys=True, duration=DURATION_S, mode="Paused")
        for member in {"no node": "123", "no majority": "23"}.get(fault, ""):
            world.cluster.crash(member)
        replica = world.replica()
        for number in range(20):
            replica.add(name=f"{SET}/job-{number}", length_s=340)
        await sleep_until(FIRST_S + 100)
        assert len([one for one in caplog.records if one.levelno >= logging.ERROR]) == 1
        world.cluster.heal()
        await asyncio.sleep(10)
        await world.admin.declare(SET, keys=True, duration=DURATION_S, mode="Active")
        await asyncio.sleep(scheduler.REFUSED_MAX_S + 1)
        assert world.ticks == [FIRST_S] * 20

    play(scenario, is_declared=fault != "not declared")


def test_removed_job_finishes_its_run_and_starts_no_more(play) -> None:
    async def scenario(world):
        replica = world.replica().add(lambda run: asyncio.sleep(10)).add(name=f"{SET}/idle", length_s=100)
        await sleep_until(FIRST_S + 1)
        replica.scheduler.remove(NAME)
        replica.scheduler.remove(f"{SET}/idle")
        await sleep_until(FIRST_S + 130)
        assert (world.ticks, await world.rank()) == ([FIRST_S], (FIRST_S, SUCCEEDED))

    play(scenario)


@pytest.mark.parametrize("end", ["remove", "stop"])
def test_job_does_not_start_if_it_ends_while_its_record_is_read(play, end) -> None:
    async def scenario(world):
        replica = world.replica().add()
        await sleep_until(FIRST_S + 0.0005)
        replica.scheduler.remove(NAME) if end == "remove" else replica.scheduler.stop()
        await asyncio.sleep(10)
        assert world.ticks == []

    play(scenario)


def test_clock_that_jumps_ahead_is_noticed(play) -> None:
    async def scenario(world):
        replica = world.replica().add(length_s=200)
        await asyncio.sleep(10)
        replica.skew_s = 1_200 - now_s()
        await asyncio.sleep(CLOCK_S + 0.5)
        assert world.ticks[-1] == 1_200

    play(scenario)


def test_clock_that_was_a_year_ahead_stops_no_job_after_it_is_set(play, warnings) -> None:
    async def scenario(world):
        replica = world.replica()
        replica.skew_s = 365 * 86_400
        replica.add()
        await asyncio.sleep(5)
        replica.skew_s = 0
        await sleep_until(FIRST_S + 1)
        assert world.ticks == [FIRST_S]
        names(*warnings(), "clock")

    play(scenario)


def test_record_of_a_clock_that_is_ahead_is_reported(play, warnings) -> None:
    async def scenario(world):
        ahead = world.replica("ahead")
        ahead.skew_s = 240
        ahead.add()
        await sleep_until(FIRST_S + 1)
        await ahead.stop()
        world.replica().add()
        await sleep_until(FIRST_S + 130)
        names(*warnings(), "in the future", "ahead")

    play(scenario)


def test_replicas_share_the_jobs_of_one_tick(play) -> None:
    async def scenario(world):
        for identity in "xyz":
            replica = world.replica(identity, concurrency=2)
            for number in range(60):
                replica.add(lambda run: asyncio.sleep(0.5), f"{SET}/job-{number}")
        await sleep_until(FIRST_S + 30)
        assert len({start.name for start in world.starts}) == len(world.starts) == 60
        shares = [len(list(one)) for _, one in itertools.groupby(sorted(start.replica for start in world.starts))]
        assert min(shares) >= 15

    play(scenario)
