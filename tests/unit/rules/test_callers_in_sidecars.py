"""P20 and P21: the callers of ``/v1/terms``, at a sidecar's API handlers and whole nodes in virtual time."""

import asyncio
import json
from typing import Any

import pytest

from leaderlease.base.http.messages import HttpError, Request
from leaderlease.sidecar import agent
from leaderlease.sidecar.api.leases import Api
from leaderlease.sidecar.api.terms import PERMANENT_MS
from leaderlease.sidecar.callers import CALLERS_MAX, HOLD_MAX_MS
from leaderlease.sidecar.lease import events
from unit.rules import test_shards_in_sidecars as shards
from unit.rules.test_shards_in_sidecars import unstarted
from unit.rules.test_terms_in_sidecars import NAME, SETTLE_S, Pod, pod, virtual_time

__all__ = ["pod", "unstarted", "virtual_time"]

DURATION_S = 60


async def ask(pod: Any, caller: str, **fields: object) -> Any:
    body = json.dumps({"caller": caller, **fields}).encode()
    return json.loads((await pod.api.handle(Request("POST", "/v1/terms", {}, {}, body))).body)


def keep_asking(pod: Any, caller: str, answers: list[Any] | None = None, **fields: object) -> asyncio.Task[None]:
    """Ask as a library does, until the task is cancelled, which closes the connection."""

    async def loop() -> None:
        wait_ms = 0
        while True:
            answer = await ask(pod, caller, wait_ms=wait_ms, **fields)
            wait_ms = answer["wait_ms"]
            if answers is not None:
                answers.append(answer)

    return asyncio.create_task(loop())


async def release(pod: Any, caller: str, *, name: str = "billing", shard: int = 0, term: int = 1) -> int:
    query = {"caller": caller, "shard": str(shard), "term": str(term)}
    try:
        answer = pod.api.handle(Request("POST", f"/v1/leases/{name}/release", query, {}, b""))
        status = answer.status if hasattr(answer, "status") else (await answer).status
    except HttpError as error:
        status = error.status
    await asyncio.sleep(0.5)
    return int(status)


async def kill(pod: Pod) -> None:
    """End a sidecar without the changes that it makes to its records on the way out."""
    records = {path: path.read_bytes() for path in pod.config.state_dir.glob("*.nonce")}
    await pod.kill()
    for path, content in records.items():
        path.write_bytes(content)


def now_s() -> float:
    return asyncio.get_running_loop().time()


async def test_request_is_held_until_the_term_changes_and_counts_its_wait(pod: Pod) -> None:
    assert (await ask(pod, "a"))["wait_ms"] == HOLD_MAX_MS
    held = asyncio.create_task(ask(pod, "a", wait_ms=HOLD_MAX_MS))
    await asyncio.sleep(SETTLE_S)
    assert not held.done()
    await pod.other.step_down(NAME)
    answer = await held
    assert answer["terms"] == [{"shard": 0, "term": 1, "remaining_ms": 0}]
    assert answer["waited_ms"] == pytest.approx(SETTLE_S * 1000, abs=200)


async def test_p20_deadline_of_a_held_request_is_never_after_that_of_the_sidecar(pod: Pod) -> None:
    await ask(pod, "a")
    asked_s = now_s()
    answer = await ask(pod, "a", wait_ms=HOLD_MAX_MS)
    deadline_s = asked_s + (answer["waited_ms"] + answer["terms"][0]["remaining_ms"]) / 1000
    assert -0.01 < deadline_s - (now_s() + pod.document()["remaining_ms"] / 1000) <= 0.001


async def test_p20_release_waits_for_the_other_caller(pod: Pod) -> None:
    await ask(pod, "a")
    await ask(pod, "b")
    rival = await pod.queue("pod-b")
    assert await release(pod, "a") == 202
    assert (pod.state(), rival.done()) == (("stepping_down", 1), False)
    assert await release(pod, "b") == 200
    assert (await rival).term == 2


async def test_p20_closed_connection_does_not_prove_that_a_caller_has_stopped(pod: Pod) -> None:
    other = keep_asking(pod, "b")
    asking = keep_asking(pod, "a")
    await asyncio.sleep(1)
    other.cancel()
    await asyncio.sleep(SETTLE_S)
    assert await release(pod, "a") == 202
    asking.cancel()


@pytest.mark.parametrize("pod", ["never"], indirect=True)
async def test_p20_caller_that_still_asks_counts_after_its_deadline_and_a_dead_one_does_not(pod: Pod) -> None:
    slow = keep_asking(pod, "slow")
    assert (await ask(pod, "a"))["terms"][0]["remaining_ms"] == PERMANENT_MS
    await asyncio.sleep(1)
    assert await release(pod, "a") == 202
    await asyncio.sleep(2 * PERMANENT_MS / 1000)
    assert await release(pod, "a") == 202
    assert await pod.other.verify(NAME, 1)
    slow.cancel()
    await asyncio.sleep(SETTLE_S)
    assert not await pod.other.verify(NAME, 1)


@pytest.mark.parametrize("pod", ["never"], indirect=True)
@pytest.mark.parametrize("has_restarted", [False, True])
async def test_p20_release_of_a_permanent_lock_follows_the_deadline_of_a_dead_caller(pod: Pod, has_restarted) -> None:
    await ask(pod, "crashed")
    deadline_s = now_s() + PERMANENT_MS / 1000
    if has_restarted:
        await kill(pod)
        await pod.start()
    await ask(pod, "a")
    assert await release(pod, "a") == 202
    await asyncio.sleep(deadline_s - now_s() - 0.1)
    assert await pod.other.verify(NAME, 1)
    await asyncio.sleep(SETTLE_S)
    assert not await pod.other.verify(NAME, 1)


async def test_p21_caller_that_vanishes_during_its_work_leaves_a_lease_with_a_lock_delay_to_expire(pod: Pod) -> None:
    await pod.other.declare(NAME, duration=10, lock_delay=60)
    asking = keep_asking(pod, "a")
    await asyncio.sleep(1)
    assert await release(pod, "a") == 200
    await asyncio.sleep(SETTLE_S)
    assert pod.state() == ("leading", 2)
    rival = await pod.queue("pod-b")
    asking.cancel()
    crashed_s = now_s()
    await rival
    assert now_s() > crashed_s + 60


async def test_p20_late_release_of_a_caller_does_not_end_a_later_term(pod: Pod) -> None:
    await ask(pod, "frozen")
    asking = keep_asking(pod, "a")
    await asyncio.sleep(1)
    assert await pod.post("release", term="1") == 200
    assert await release(pod, "a") == 409
    assert pod.state() == ("leading", 2)
    assert await release(pod, "b", term=2) == 202
    asking.cancel()


@pytest.mark.parametrize("was_stepping_down", [False, True])
async def test_p20_callers_of_the_previous_process_keep_their_deadlines(pod: Pod, was_stepping_down: bool) -> None:
    await ask(pod, "a")
    deadline_s = now_s() + (await ask(pod, "b"))["terms"][0]["remaining_ms"] / 1000
    if was_stepping_down:
        assert await pod.post("step-down") == 202
    await kill(pod)
    await pod.start()
    assert await release(pod, "a") == 202
    await asyncio.sleep(deadline_s - now_s() - 0.1)
    assert await pod.other.verify(NAME, 1)


async def test_sidecar_that_continues_a_term_does_not_report_its_end(pod: Pod) -> None:
    await kill(pod)
    pod.sidecar = agent.Sidecar(pod.config)
    pod.api = Api(pod.sidecar, is_local=True)
    with pytest.raises(HttpError) as refusal:
        await ask(pod, "a")
    assert refusal.value.status == 503


async def test_p21_caller_that_hangs_keeps_its_deadline_and_then_loses_the_lease(pod: Pod) -> None:
    deadline_s = now_s() + (await ask(pod, "a"))["terms"][0]["remaining_ms"] / 1000
    rival = await pod.queue("pod-b")
    await asyncio.sleep(deadline_s - now_s() - 1)
    assert pod.state() == ("leading", 1)
    await (await asyncio.wait_for(rival, 2 * DURATION_S)).release()
    await asyncio.sleep(SETTLE_S)
    assert (pod.document()["state"], pod.document()["cause"]) == ("unhealthy", "HealthCheckFailing")

    asking = keep_asking(pod, "restarted")
    await asyncio.sleep(SETTLE_S)
    assert pod.state() == ("leading", 3)
    asking.cancel()


async def test_p21_closed_connection_steps_down_soon_but_releases_after_the_deadline(pod: Pod) -> None:
    answers: list[Any] = []
    began_s = now_s()
    asking = keep_asking(pod, "a", answers)
    rival = await pod.queue("pod-b")
    asking.cancel()
    await asyncio.sleep(SETTLE_S)
    assert pod.state() == ("stepping_down", 1)
    await rival
    assert now_s() >= began_s + answers[0]["terms"][0]["remaining_ms"] / 1000


async def test_p21_caller_that_reconnects_keeps_its_term(pod: Pod) -> None:
    asking = keep_asking(pod, "a")
    await asyncio.sleep(1)
    asking.cancel()
    await asyncio.sleep(0.5)
    asking = keep_asking(pod, "a")
    await asyncio.sleep(3 * DURATION_S)
    assert pod.state() == ("leading", 1)
    asking.cancel()


async def test_p21_health_check_that_passes_does_not_replace_a_caller(pod: Pod) -> None:
    await ask(pod, "a")
    await pod.queue("pod-b")
    assert await release(pod, "a") == 200
    await asyncio.sleep(SETTLE_S)
    pod.sidecar._notify_candidates(events.HealthChanged(is_healthy=True, reason=""))
    await asyncio.sleep(SETTLE_S)
    assert pod.document()["state"] == "unhealthy"


async def test_p21_caller_does_not_replace_a_health_check_that_fails(pod: Pod) -> None:
    await ask(pod, "a")
    assert await release(pod, "a") == 200
    pod.sidecar.health.is_healthy = False
    pod.sidecar._notify_candidates(events.HealthChanged(is_healthy=False, reason="status 500"))
    await asyncio.sleep(2 * DURATION_S)
    asking = keep_asking(pod, "b")
    await asyncio.sleep(SETTLE_S)
    assert pod.document()["state"] == "unhealthy"
    asking.cancel()


async def test_p20_release_of_a_shard_waits_for_the_other_caller(unstarted: shards.Pod) -> None:
    await unstarted.declare()
    await unstarted.start()
    for caller in "ab":
        answer = await ask(unstarted, caller, shards="queues")
    assert (answer["count"], [one["shard"] for one in answer["terms"]]) == (4, [0, 1, 2, 3])
    assert await release(unstarted, "a", name="queues", shard=2) == 202
    assert (sorted(unstarted.mine()), "2" in await unstarted.held()) == ([0, 1, 3], True)
    assert await release(unstarted, "b", name="queues", shard=2) == 200


async def test_p21_shards_stay_while_a_caller_waits_and_leave_after_it(unstarted: shards.Pod) -> None:
    await unstarted.declare()
    await unstarted.start()
    asking = keep_asking(unstarted, "a", shards="queues")
    await asyncio.sleep(0.1)
    before = unstarted.mine()
    await unstarted.admin.step_down(f"{shards.NAME}/seat-0")
    await asyncio.sleep(shards.DURATION_S)
    assert unstarted.mine() == before
    asking.cancel()
    await asyncio.sleep(shards.DURATION_S + SETTLE_S)
    assert await unstarted.held() == set()


async def test_callers_are_bounded_and_those_that_have_gone_make_room(pod: Pod) -> None:
    for number in range(CALLERS_MAX):
        await ask(pod, str(number))
    with pytest.raises(HttpError) as refusal:
        await ask(pod, "one more")
    assert refusal.value.status == 429
    await ask(pod, "0")
    await asyncio.sleep(DURATION_S)
    assert (await ask(pod, "one more"))["lease"] == NAME


async def test_sidecar_that_exits_answers_the_requests_that_it_holds(pod: Pod) -> None:
    asking = keep_asking(pod, "a")
    await asyncio.sleep(1)
    pod.sidecar.terms.close()
    with pytest.raises(HttpError) as refusal:
        await asyncio.wait_for(asking, 0.1)
    assert refusal.value.status == 503


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ({"caller": ""}, "caller"),
        ({"caller": "x" * 65}, "caller"),
        ({"wait_ms": HOLD_MAX_MS + 1}, "wait_ms"),
        ({"lease": 7}, "lease"),
        ({"lease": "billing", "shards": "queues"}, "shards"),
        ({"name": "billing"}, "name"),
    ],
)
async def test_invalid_request_is_refused_and_counts_as_no_caller(pod: Pod, fields: Any, field: str) -> None:
    with pytest.raises(HttpError) as refusal:
        await ask(pod, **{"caller": "a", **fields})
    assert (refusal.value.status, field in str(refusal.value)) == (400, True)
    await asyncio.sleep(3 * DURATION_S)
    assert pod.state() == ("leading", 1)
