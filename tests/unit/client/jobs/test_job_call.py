"""How long one call of a scheduled job waits, and what it says meanwhile. Whole nodes run in virtual time."""

import asyncio
import logging
from datetime import UTC
from types import SimpleNamespace

import pytest

import leaderlease
from leaderlease.client.core.ticks import Cron, Length
from leaderlease.client.jobs import job_call, recorder
from leaderlease.client.jobs.job_call import Job, JobCall
from leaderlease.client.queries import read_record
from leaderlease.errors import LeaderLeaseError, LeaseRefused
from leaderlease.wire.session.job_records import SUCCEEDED
from support.refusals import names, raises
from support.served import Wire, endpoint, simulate

SET, NAME = "shop/jobs", "shop/jobs/report"
HOUR_S = 3_600


def now_s() -> float:
    return asyncio.get_running_loop().time()


@pytest.fixture(autouse=True)
def wall_clock(monkeypatch):
    """The callers have the clock of the nodes."""
    monkeypatch.setattr(job_call, "time", SimpleNamespace(time=now_s))


class Caller:
    def __init__(self, cluster, identity="x", *, length_s=HOUR_S, cron=None, is_exiting=False, **settings) -> None:
        self.client = leaderlease.connect([endpoint(member) for member in cluster.nodes])
        cluster._clients.append(self.client)
        self.told: list[tuple[int, str]] = []
        schedule = Length(length_s) if cron is None else Cron(cron, UTC)
        job = Job(name=NAME, identity=identity, schedule=schedule, **{"at_most_once": False, **settings})
        self.call = JobCall(job, self.client, lambda *line: self.told.append(line), is_exiting=lambda: is_exiting)
        self.began = asyncio.create_task(self.call.begin())

    @property
    def warnings(self) -> list[str]:
        return [text for level, text in self.told if level >= logging.WARNING]


async def declared(cluster, **fields):
    admin = await cluster.client("admin", endpoint("1"))
    await admin.declare(SET, keys=True, duration="15s", **fields)
    return admin


def lose_majority(cluster) -> None:
    cluster.crash(2)
    cluster.crash(3)


def test_waiting_call_returns_soon_after_the_result_although_the_lease_stays_held() -> None:
    async def scenario(cluster):
        await declared(cluster)
        first = Caller(cluster)
        lease = await first.began
        second = Caller(cluster, "y")
        await asyncio.sleep(60)
        assert not second.began.done()
        await first.call.finish(lease, is_success=True)
        assert await asyncio.wait_for(second.began, recorder.LOOK_S + 0.1) is None
        assert [level for level, _ in second.told] == [logging.INFO, logging.INFO]

    simulate(scenario)


@pytest.mark.parametrize(
    ("length_s", "wait_s", "limit_s"), [(HOUR_S, None, 300), (20, None, 17), (20, HOUR_S, 17), (HOUR_S, 7, 7)]
)
@pytest.mark.parametrize("fault", ["no majority", "no node", "frozen", "paused"])
def test_call_warns_once_and_gives_up_after_five_minutes_its_period_or_its_wait(fault, length_s, wait_s, limit_s):
    async def scenario(cluster):
        await declared(cluster, mode="Paused" if fault == "paused" else "Active")
        for member in {"no majority": "23", "no node": "123"}.get(fault, ""):
            cluster.crash(member)
        for member in cluster.nodes:
            cluster.process(member).is_frozen = fault == "frozen"
        began_s = now_s()
        caller = Caller(cluster, length_s=length_s, wait_s=wait_s)
        with pytest.raises(LeaderLeaseError):
            await caller.began
        assert limit_s <= now_s() - began_s <= limit_s + 2 * recorder.ANSWER_MIN_S
        assert len(caller.warnings) == 1
        assert not caller.call.is_wrong_setup

    simulate(scenario)


def test_call_starts_the_job_when_the_majority_returns() -> None:
    async def scenario(cluster):
        await declared(cluster)
        lose_majority(cluster)
        caller = Caller(cluster)
        await asyncio.sleep(200)
        cluster.heal()
        assert await asyncio.wait_for(caller.began, 15)
        assert caller.call.record.step == 1

    simulate(scenario)


def test_each_outage_during_a_long_wait_gets_the_whole_limit(monkeypatch) -> None:
    monkeypatch.setattr(job_call, "OBSTACLE_MAX_S", 30)

    async def scenario(cluster):
        admin = await declared(cluster)
        await admin.declare(SET, keys=True, duration="1h")
        lease = await Caller(cluster).began
        second = Caller(cluster, "y")
        for _ in range(2):
            await asyncio.sleep(40)
            lose_majority(cluster)
            await asyncio.sleep(20)
            cluster.heal()
        await lease.release()
        assert await second.began

    simulate(scenario)


def test_call_names_a_holder_without_a_start_once_and_gives_up_after_one_period() -> None:
    async def scenario(cluster):
        admin = await declared(cluster)
        await admin.acquire(NAME, "elector")
        began_s = now_s()
        caller = Caller(cluster, length_s=60)
        with raises(TimeoutError, "elector"):
            await caller.began
        assert now_s() - began_s == pytest.approx(60, abs=0.2)
        (warning,) = caller.warnings
        names(warning, "elector")

    simulate(scenario)


def test_call_keeps_the_period_of_its_tick_and_warns_if_a_later_one_has_begun() -> None:
    async def scenario(cluster):
        await declared(cluster)
        early = Caller(cluster, length_s=60)
        early.began.cancel()
        await asyncio.sleep(60)
        later = Caller(cluster, "y", length_s=60)
        await later.call.finish(await later.began, is_success=False)
        assert await early.call.begin() is None
        assert len(early.warnings) == 1
        assert not early.call.period.lacks_success(early.call.record)

    simulate(scenario)


def test_calls_in_exiting_processes_take_over_only_if_no_other_call_does() -> None:
    async def scenario(cluster):
        await declared(cluster)
        lease = await Caller(cluster).began
        exiting = [Caller(cluster, f"exiting-{number}", is_exiting=True) for number in range(3)]
        await asyncio.sleep(1)
        healthy = Caller(cluster, "healthy")
        await asyncio.sleep(1)
        await lease.release()
        lease = await asyncio.wait_for(healthy.began, 1)
        assert healthy.call.record.step == 2
        await lease.release()
        done, waiting = await asyncio.wait([one.began for one in exiting], return_when=asyncio.FIRST_COMPLETED)
        assert done.pop().result()
        for task in waiting:
            task.cancel()
        await asyncio.wait(waiting)

    simulate(scenario)


@pytest.mark.parametrize("fault", ["no majority", "held"])
def test_late_call_of_an_expression_ends_before_the_next_tick(fault) -> None:
    async def scenario(cluster):
        admin = await declared(cluster)
        await asyncio.sleep(-now_s() % 60 + 20)
        next_s = now_s() + 40
        await admin.acquire(NAME, "elector")
        if fault == "no majority":
            lose_majority(cluster)
        with pytest.raises((TimeoutError, LeaderLeaseError)):
            await Caller(cluster, cron="* * * * *").began
        assert next_s - 3.1 <= now_s() < next_s

    simulate(scenario)


@pytest.mark.parametrize(("cron", "wait_s", "delay_s"), [("0 * * * *", None, 4), ("0 * * * *", 0, 4), (None, None, 0)])
def test_early_call_of_an_expression_waits_for_its_tick_without_the_lease(monkeypatch, cron, wait_s, delay_s) -> None:
    async def scenario(cluster):
        admin = await declared(cluster)
        monkeypatch.setattr(job_call.time, "time", lambda: -4)  # This clock stands still.
        began_s, caller = now_s(), Caller(cluster, cron=cron, wait_s=wait_s)
        await asyncio.wait({caller.began}, timeout=3)
        assert (await admin.get(NAME) is None) == bool(delay_s)
        assert await caller.began
        assert (round(now_s() - began_s), caller.call.period.start_s, caller.warnings) == (delay_s, 0, [])

    simulate(scenario)


@pytest.mark.parametrize(("cron", "after_s", "warns"), [("* * * * *", 60, 0), ("* * * * *", 120, 1), (None, 120, 0)])
def test_start_after_a_tick_without_a_start_warns_if_the_ticks_are_known(cron, after_s, warns) -> None:
    async def scenario(cluster):
        await declared(cluster)
        first = Caller(cluster, cron=cron, length_s=60)
        await (await first.began).release()
        await asyncio.sleep(after_s)
        second = Caller(cluster, cron=cron, length_s=60)
        assert await second.began
        assert (first.warnings, len(second.warnings)) == ([], warns)

    simulate(scenario)


@pytest.mark.parametrize(("wait_s", "end_s"), [(None, 57), (HOUR_S, 30 + 57)])
def test_outage_during_the_wait_ends_a_call_before_a_whole_length_unless_its_wait_was_chosen(wait_s, end_s) -> None:
    async def scenario(cluster):
        await declared(cluster)
        await Caller(cluster, length_s=60).began
        began_s = now_s()
        second = Caller(cluster, "y", length_s=60, wait_s=wait_s)
        await asyncio.sleep(30)
        lose_majority(cluster)
        with pytest.raises(LeaderLeaseError):
            await second.began
        assert now_s() - began_s == pytest.approx(end_s, abs=2.5)

    simulate(scenario)


@pytest.mark.parametrize(("at_most_once", "starts"), [(True, 1), (False, 3)])
def test_call_does_not_wait_for_the_last_start_and_warns_only_if_that_has_ended(at_most_once, starts) -> None:
    async def scenario(cluster):
        await declared(cluster)
        for _ in range(starts - 1):
            await (await Caller(cluster).began).release()
        lease = await Caller(cluster, at_most_once=at_most_once).began
        beside = Caller(cluster, "y", at_most_once=at_most_once)
        assert await asyncio.wait_for(beside.began, 1) is None
        assert [level for level, _ in beside.told] == [logging.INFO]
        await lease.release()
        after = Caller(cluster, "z", at_most_once=at_most_once)
        assert await asyncio.wait_for(after.began, 1) is None
        (warning,) = after.warnings
        names(warning, "without a result")

    simulate(scenario)


def test_waiting_calls_return_soon_after_another_has_used_the_last_start() -> None:
    async def scenario(cluster):
        await declared(cluster)
        callers = [Caller(cluster, name, at_most_once=True) for name in "xyz"]
        leases = await asyncio.wait_for(asyncio.gather(*(one.began for one in callers)), recorder.LOOK_S + 1)
        assert leases.count(None) == 2
        assert [one.warnings for one in callers] == [[], [], []]

    simulate(scenario)


def test_call_that_needs_the_result_waits_for_the_last_start() -> None:
    async def scenario(cluster):
        await declared(cluster)
        first = Caller(cluster, at_most_once=True)
        lease = await first.began
        second = Caller(cluster, "y", at_most_once=True, needs_result=True)
        await asyncio.sleep(10)
        await first.call.finish(lease, is_success=True)
        assert await second.began is None
        assert second.call.record.step == SUCCEEDED

    simulate(scenario)


@pytest.mark.parametrize(("cron", "late_s", "warns"), [("0 * * * *", 295, 0), ("0 * * * *", 305, 1), (None, 305, 0)])
def test_call_that_is_skipped_long_after_its_tick_doubts_the_expression(monkeypatch, cron, late_s, warns) -> None:
    async def scenario(cluster):
        await declared(cluster)
        monkeypatch.setattr(job_call.time, "time", lambda: late_s)
        first = Caller(cluster, cron=cron)
        await first.call.finish(await first.began, is_success=True)
        second = Caller(cluster, "y", cron=cron)
        assert await second.began is None
        assert (first.warnings, len(second.warnings)) == ([], warns)
        for warning in second.warnings:
            names(warning, "5m5s", "expression", "zone")

    simulate(scenario)


@pytest.mark.parametrize(("ahead_s", "is_in_future"), [(60, False), (240, True)])
def test_skipped_call_says_that_the_recorded_period_is_in_the_future(monkeypatch, ahead_s, is_in_future) -> None:
    async def scenario(cluster):
        await declared(cluster)
        with monkeypatch.context() as patch:
            patch.setattr(job_call.time, "time", lambda: now_s() + ahead_s)
            ahead = Caller(cluster, length_s=60)
        await ahead.began
        caller = Caller(cluster, "y", length_s=60)
        assert await caller.began is None
        (warning,) = caller.warnings
        assert ("in the future" in warning) == is_in_future

    simulate(scenario)


def test_call_that_waits_for_the_run_of_an_earlier_period_says_how_to_end_it() -> None:
    async def scenario(cluster):
        await declared(cluster)
        await Caller(cluster, "hung", length_s=60).began
        await asyncio.sleep(60)
        caller = Caller(cluster, "y", length_s=60)
        with pytest.raises(TimeoutError):
            await caller.began
        (warning,) = caller.warnings
        names(warning, "hung", "kill its process")

    simulate(scenario)


def test_call_without_a_wait_asks_once() -> None:
    async def scenario(cluster):
        await declared(cluster)
        assert await Caller(cluster, wait_s=0).began
        with raises(TimeoutError, "x holds it"):
            await asyncio.wait_for(Caller(cluster, "y", wait_s=0).began, 1)

    simulate(scenario)


def test_misspelt_set_is_refused_at_once_but_a_withdrawn_one_is_waited_for() -> None:
    async def scenario(cluster):
        caller = Caller(cluster)
        with raises(LeaseRefused, NAME):
            await asyncio.wait_for(caller.began, 1)
        assert caller.call.is_wrong_setup
        admin = await declared(cluster)
        await admin.withdraw(SET)
        caller = Caller(cluster)
        await asyncio.sleep(30)
        await declared(cluster)
        assert await caller.began

    simulate(scenario)


def test_success_is_recorded_after_a_loss_if_the_majority_returns_in_time() -> None:
    async def scenario(cluster):
        await declared(cluster)
        caller = Caller(cluster)
        lease = await caller.began
        lose_majority(cluster)
        await lease.lost.wait()
        finishing = asyncio.create_task(caller.call.finish(lease, is_success=True))
        await asyncio.sleep(recorder.WRITE_MAX_S / 2)
        cluster.heal()
        assert await finishing is None
        assert caller.call.record.step == SUCCEEDED

    simulate(scenario)


def test_result_that_cannot_be_recorded_is_an_error() -> None:
    async def scenario(cluster):
        await declared(cluster)
        caller = Caller(cluster)
        lease = await caller.began
        lose_majority(cluster)
        limit_s = recorder.WRITE_MAX_S + 2 * recorder.ANSWER_MIN_S
        assert await asyncio.wait_for(caller.call.finish(lease, is_success=True), limit_s)
        assert [level for level, _ in caller.told] == [logging.WARNING, logging.ERROR]

    simulate(scenario)


@pytest.mark.parametrize("after_ms", range(0, 40, 2))
def test_call_that_is_cancelled_at_any_moment_leaves_the_lease_free_and_reports_a_used_start(after_ms: int) -> None:
    async def scenario(cluster):
        admin = await declared(cluster)
        caller = Caller(cluster)
        await asyncio.sleep(after_ms / 1000)
        caller.began.cancel()
        await asyncio.wait({caller.began})
        if not caller.began.cancelled():
            await caller.began.result().release()
        await caller.client.close()
        if caller.began.cancelled() and (await read_record(admin, NAME)).step:
            assert caller.warnings
        assert await admin.acquire(NAME, "next", timeout=1)

    simulate(scenario)


def test_call_waits_for_slow_handshakes_instead_of_repeating_them(monkeypatch) -> None:
    receive = Wire.data_received

    def receive_hello_late(wire, data) -> None:
        asyncio.get_running_loop().call_later(0 if wire.requests else 2, receive, wire, data)

    async def scenario(cluster):
        await declared(cluster)
        monkeypatch.setattr(Wire, "data_received", receive_hello_late)
        caller = Caller(cluster)
        assert await caller.began
        assert caller.warnings == []

    simulate(scenario)


@pytest.mark.parametrize(("length_s", "limit_s"), [(HOUR_S, 2), (1, 0.7)])
def test_frozen_first_node_delays_a_start_by_less_than_two_seconds_and_one_period(length_s, limit_s) -> None:
    async def scenario(cluster):
        await declared(cluster)
        cluster.process("1").is_frozen = True
        assert await asyncio.wait_for(Caller(cluster, length_s=length_s).began, limit_s)

    simulate(scenario)
