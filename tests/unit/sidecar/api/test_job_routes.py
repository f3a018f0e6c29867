"""The sidecar's routes for jobs, with a real client and whole nodes in virtual time."""

import asyncio
import json
import logging
import math
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from leaderlease import Client
from leaderlease.base.http.messages import HttpError, Response
from leaderlease.client.jobs.recorder import LOOK_S, loop_s
from leaderlease.client.jobs.turns import YOUNGER_FIRST_S
from leaderlease.client.queries import read_record
from leaderlease.pod.tasks import Tasks
from leaderlease.sidecar.api import jobs, locks
from leaderlease.sidecar.config import SidecarConfig
from leaderlease.sidecar.lease import events
from leaderlease.sidecar.locks.table import LockTable
from leaderlease.wire.session.job_records import FAILED, NO_STEP, SUCCEEDED, Recorded
from support.jobs import stored_jobs
from support.served import ServedCluster, Wire, endpoint, simulate
from support.virtual_time import clock, settle

SET = "shop/jobs"
NAME = f"{SET}/report"
TICK_S = 900
NEXT_TICK_S = 1_200
"""The ticks of ``5m`` around the start of virtual time."""
OLD_MS = 200_000
"""The age of a caller that had the job at ``TICK_S``."""
PROMISE_S = 10

Answer = dict[str, Any]


class Pod:
    """The locks and jobs of one sidecar."""

    def __init__(self, cluster: ServedCluster, client: Client) -> None:
        self.cluster, self.client = cluster, client
        self.why_no_start = ""
        config = SidecarConfig((), locks=(SET,), identity="pod")
        tasks = Tasks("the sidecar", log=logging.getLogger(__name__), stop=lambda: None)
        self.table = LockTable(client, clock=clock, tasks=tasks, max_remaining_s=PROMISE_S)
        self.locks = locks.LocksApi(self.table, client, config)
        self.jobs = jobs.JobsApi(self.locks, client, config, why_no_start=self._why_no_start, wall_s=loop_s)

    async def _why_no_start(self) -> str:
        return self.why_no_start

    async def next(self, key: str = "report", **fields: object) -> Answer:
        return await send(self.jobs.next, {"name": f"jobs/{key}", "schedule": "5m", "age_ms": OLD_MS} | fields)

    async def finish(self, run: Answer, result: str, key: str = "report", **fields: object) -> int:
        body = {"name": f"jobs/{key}", "tick": run["tick"], "id": run["id"], "result": result}
        return (await send(self.jobs.finish, body | fields))["status"]

    async def lock(self, key: str, wait: float = 0) -> Answer:
        return await send(self.locks.acquire, {"name": f"jobs/{key}", "wait": wait})

    async def rank(self) -> tuple[int, int]:
        return (await read_record(self.client, NAME)).rank

    def freeze_nodes(self) -> None:
        for member in "123":
            self.cluster.process(member).is_frozen = True


async def send(route: Callable[[bytes], Awaitable[Response]], fields: dict[str, object]) -> Answer:
    try:
        response = await route(json.dumps(fields).encode())
    except HttpError as error:
        response = error.response()
    return {"status": response.status, **json.loads(response.body)}


def play(scenario: Callable[[Pod], Awaitable[None]]) -> None:
    async def run(cluster: ServedCluster) -> None:
        client = await cluster.client("pod", endpoint("1"))
        await client.declare(SET, keys=True, duration="60s")
        pod = Pod(cluster, client)
        try:
            await scenario(pod)
        finally:
            pod.table.close()

    simulate(run)


def statuses(answers: list[Answer]) -> Counter[int]:
    return Counter(answer["status"] for answer in answers)


def test_caller_of_a_new_job_sleeps_once_and_then_gets_the_tick() -> None:
    async def scenario(pod: Pod) -> None:
        added_s = loop_s()
        sleep_ms = (await pod.next(age_ms=0))["sleep_ms"]
        await asyncio.sleep((sleep_ms - 1) / 1_000)  # A timer can be that early.
        assert NEXT_TICK_S <= loop_s() < NEXT_TICK_S + 0.01
        run = await pod.next(age_ms=(loop_s() - added_s) * 1_000)
        assert (run["status"], run["tick"], run["attempt"]) == (200, NEXT_TICK_S, 1)

    play(scenario)


def test_deadline_of_a_slow_start_is_usable_and_not_after_the_promise() -> None:
    async def scenario(pod: Pod) -> None:
        pod.cluster.delay(50)
        asked_ms = clock().boot_ms
        run = await pod.next()
        left_ms = asked_ms + run["waited_ms"] + run["remaining_ms"] - clock().boot_ms
        assert PROMISE_S * 1000 - 2 < left_ms <= PROMISE_S * 1000
        await asyncio.sleep(left_ms / 1000 - 0.0001)
        assert pod.locks.refresh(run["id"]).status == 200

    play(scenario)


def test_sleep_until_a_distant_tick_fits_a_timer_of_32_bits() -> None:
    async def scenario(pod: Pod) -> None:
        answer = await pod.next(schedule="5 0 1 1 *", timezone="UTC")
        assert answer["sleep_ms"] == jobs.SLEEP_MAX_MS < 2**31

    play(scenario)


def test_callers_in_one_pod_get_one_run_and_no_warning(caplog: pytest.LogCaptureFixture) -> None:
    async def scenario(pod: Pod) -> None:
        assert statuses(await asyncio.gather(*(pod.next() for _ in range(5)))) == {200: 1, 202: 4}
        assert caplog.messages == []

    play(scenario)


def test_lock_on_the_key_of_a_job_is_reported_once(caplog: pytest.LogCaptureFixture) -> None:
    async def scenario(pod: Pod) -> None:
        await pod.lock("report")
        for _ in range(4):
            await asyncio.sleep((await pod.next())["sleep_ms"] / 1_000)
        assert [record.name for record in caplog.records] == [jobs.log.name]

    play(scenario)


def test_release_without_a_result_is_taken_over_up_to_the_limit() -> None:
    async def scenario(pod: Pod) -> None:
        run = await pod.next()
        for attempt in (2, 3):
            assert (await pod.next())["sleep_ms"] < (LOOK_S + 0.1) * 1_000
            await pod.locks.release(run["id"])
            sleep_ms = (await pod.next())["sleep_ms"]
            assert round(sleep_ms / 1_000) == YOUNGER_FIRST_S
            await asyncio.sleep(sleep_ms / 1_000)
            run = await pod.next()
            assert (run["tick"], run["attempt"]) == (TICK_S, attempt)
        await pod.locks.release(run["id"])
        assert round((await pod.next())["sleep_ms"] / 1_000 + loop_s()) == NEXT_TICK_S

    play(scenario)


def test_options_of_each_request_apply_although_the_job_is_remembered() -> None:
    async def scenario(pod: Pod) -> None:
        assert (await pod.next(max_delay="1m"))["status"] == 202
        await pod.locks.release((await pod.next())["id"])
        assert (await pod.next(age_ms=0, at_most_once=True))["status"] == 202
        assert (await pod.next(age_ms=0))["attempt"] == 2

    play(scenario)


def test_pod_that_may_not_start_uses_up_no_start() -> None:
    async def scenario(pod: Pod) -> None:
        pod.why_no_start = "it rains"
        refusal = await pod.next(at_most_once=True)
        assert (refusal["status"], "it rains" in refusal["error"]) == (503, True)
        pod.why_no_start = ""
        assert (await pod.next(at_most_once=True))["attempt"] == 1

    play(scenario)


def test_failed_health_check_ends_no_run_whose_start_has_begun() -> None:
    async def scenario(pod: Pod) -> None:
        before = await pod.next()
        pod.table.handle(events.HealthChanged(False, "refused"))
        meanwhile = await pod.next("other")
        assert [pod.locks.refresh(run["id"]).status for run in (before, meanwhile)] == [200, 200]
        assert await pod.finish(before, "failed") == 200

    play(scenario)


def test_caller_that_leaves_while_its_start_is_recorded_frees_the_lease() -> None:
    async def scenario(pod: Pod) -> None:
        def leave(wire: Wire, message: object) -> None:
            if isinstance(message, Recorded) and message.record.step == 1:
                caller.cancel()
                asyncio.get_running_loop().call_soon(caller.cancel)  # The server cancels again when the socket closes.

        pod.cluster.before_answer = leave
        caller = asyncio.create_task(pod.next())
        await asyncio.sleep(0.1)
        assert (caller.cancelled(), pod.jobs.starting, pod.table.is_empty) == (True, 0, True)
        assert (await pod.next(age_ms=0))["attempt"] == 2

    play(scenario)


def test_j3_result_ends_the_tick_keeps_the_lock_and_may_be_repeated() -> None:
    async def scenario(pod: Pod) -> None:
        run = await pod.next()
        assert await pod.finish(run, "failed") == pod.locks.refresh(run["id"]).status == 200
        await pod.locks.release(run["id"])
        assert (await pod.finish(run, "failed"), await pod.rank()) == (200, (TICK_S, FAILED))
        assert (await pod.next(age_ms=0))["status"] == 202
        for result in ("succeeded", "succeeded", "failed"):
            assert (await pod.finish(run, result), await pod.rank()) == (200, (TICK_S, SUCCEEDED))

    play(scenario)


def test_j2_finish_creates_neither_a_record_nor_a_tick() -> None:
    async def scenario(pod: Pod) -> None:
        for result in ("succeeded", "failed"):
            assert await pod.finish({"tick": TICK_S, "id": "x"}, result) == 409
        assert stored_jobs(pod.cluster) == set()
        run = await pod.next()
        for tick_s in (TICK_S - 300, TICK_S + 1, NEXT_TICK_S):
            assert await pod.finish(run, "succeeded", tick=tick_s) == 409
        assert await pod.rank() == (TICK_S, 1)

    play(scenario)


@pytest.mark.parametrize("end", ["release", "pause", "step-down", "loss", "other job", "plain lock"])
def test_j3_failure_without_the_lock_of_the_run_is_an_interruption(end: str) -> None:
    async def scenario(pod: Pod) -> None:
        run = await pod.next()
        match end:
            case "release":
                await pod.locks.release(run["id"])
            case "pause":
                pod.cluster._time.now_s += PROMISE_S  # No timer has run yet.
            case "step-down":
                await pod.client.step_down(NAME)
                await asyncio.sleep(0.1)
                assert pod.locks.refresh(run["id"]).status == 410
            case "loss":
                pod.client.let_expire(pod.table._locks[run["id"]].lease)
            case "other job":
                run["id"] = (await pod.next("other"))["id"]
            case _:
                await pod.locks.release(run["id"])
                run["id"] = (await pod.lock("report"))["id"]
        assert (await pod.finish(run, "failed"), await pod.rank()) == (410, (TICK_S, 1))
        assert (await pod.finish(run, "succeeded"), await pod.rank()) == (200, (TICK_S, SUCCEEDED))

    play(scenario)


def test_flood_of_jobs_delays_neither_a_lock_nor_a_result() -> None:
    async def scenario(pod: Pod) -> None:
        run = await pod.next()
        count = locks.REQUESTS_MAX + 1
        flood = [asyncio.create_task(pod.next(f"{key}", age_ms=0)) for key in range(count)]
        await settle()
        assert (await pod.lock("a"))["status"] == await pod.finish(run, "succeeded") == 200
        assert sum(task.done() for task in flood) < count / 2
        assert statuses(await asyncio.gather(*flood)) == {202: count}

    play(scenario)


def test_runs_and_locks_have_separate_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(jobs, "RUNS_MAX", 3)
    monkeypatch.setattr(locks, "LOCKS_MAX", 3)

    async def scenario(pod: Pod) -> None:
        runs = await asyncio.gather(*(pod.next(f"job-{key}") for key in range(4)))
        assert statuses(runs) == {200: 3, 429: 1}
        assert statuses([await pod.lock(f"lock-{key}") for key in range(4)]) == {200: 3, 429: 1}
        assert (await pod.next())["status"] == 429
        assert (await pod.rank())[1] == NO_STEP
        await pod.locks.release(next(run["id"] for run in runs if "id" in run))
        assert (await pod.lock("another"))["status"] == 429
        assert (await pod.next())["status"] == 200

    play(scenario)


def test_requests_about_jobs_are_bounded_in_number_and_time_while_no_node_answers() -> None:
    async def scenario(pod: Pod) -> None:
        run = await pod.next()
        pod.freeze_nodes()
        began_s = loop_s()
        turns = asyncio.gather(*(pod.next() for _ in range(jobs.REQUESTS_MAX)))
        results = asyncio.gather(*(pod.finish(run, "succeeded") for _ in range(jobs.REQUESTS_MAX)))
        await settle()
        assert ((await pod.next())["status"], await pod.finish(run, "succeeded")) == (429, 503)
        assert loop_s() - began_s < 1
        assert statuses(await turns) == Counter(await results) == {503: jobs.REQUESTS_MAX}
        assert round(loop_s() - began_s) == jobs.ANSWER_MAX_S
        pod.cluster.heal()
        await asyncio.sleep(5)
        assert await pod.finish(run, "succeeded") == (await pod.next("other"))["status"] == 200

    play(scenario)


def test_start_is_not_cancelled_at_the_time_limit_of_its_request(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(pod: Pod) -> None:
        def slow_down(wire: Wire, message: object) -> None:
            if pod.jobs.starting:
                pod.cluster.write_ms = 200

        monkeypatch.setattr(jobs, "ANSWER_MAX_S", 0.1)
        pod.cluster.before_answer = slow_down
        began_s = loop_s()
        assert (await pod.next())["status"] == 200
        assert loop_s() - began_s > jobs.ANSWER_MAX_S

    play(scenario)


def test_wait_for_a_place_counts_toward_the_age_of_a_job() -> None:
    async def scenario(pod: Pod) -> None:
        await pod.lock("a")
        await asyncio.sleep(math.ceil(loop_s() / 10) * 10 - 0.001 - loop_s())
        tick_s = math.ceil(loop_s())
        answers = await asyncio.gather(*(pod.next(f"{key}", schedule="10s", age_ms=0) for key in range(40)))
        assert [answer.get("tick") for answer in answers] == [tick_s] * 40

    play(scenario)
