"""Locks by key through the calls of both SDKs and ``leaderlease run``."""

import asyncio
import contextlib
import gc
import json
import weakref
from pathlib import Path
from typing import Any

import pytest

import leaderlease
from leaderlease import blocking
from leaderlease.base.parsing.names import stored_name
from leaderlease.client.core.campaign import Campaign
from leaderlease.client.lease import Grant
from leaderlease.client.transport import pod_directory
from support.durations import LONG_LEASE
from support.holder_fixtures import own_nodes, runs
from support.keys import BAD_KEYS, TEXT_KEYS, refusal_of
from support.messages import ITSELF
from support.processes import Quorum
from support.refusals import names
from support.served import ServedCluster, endpoint, simulate
from support.wrappers import Runs, end

__all__ = ["own_nodes", "runs"]
KEY = "Report_4.2:" + "x" * 117


@pytest.mark.parametrize("key", [KEY, "https://example.org/" + "\u00e9" * 245 + "a/"], ids=["plain", "text"])
def test_longest_name_works_in_every_call(own_nodes: Quorum, key: str) -> None:
    jobs = f"{'n' * 63}/{'j' * 63}"
    name = f"{jobs}/{key}"
    with blocking.connect(own_nodes.endpoints) as client:
        client.declare(jobs, keys=True, duration=LONG_LEASE)
        assert client.declaration(name) == client.declaration(jobs)
        with client.lead(name, "a") as lease, client.acquire(f"{jobs}/other", "b"):
            assert not client.try_acquire(name, "b")
            assert client.get(name).term == lease.term
            assert client.verify(name, lease.term)
            assert lease.renew()
            with contextlib.closing(client.watch(name)) as watch:
                assert next(one for one in watch if one.holder).term == lease.term
            assert client.step_down(name) == lease.term
        terms = []
        blocking.elect(client, name, "b", on_started=lambda won: terms.append(won.term))
        assert terms[0] > lease.term
        for release in (client.release_for, lambda name, nonce: client.release(name, nonce=nonce)):
            held = client.acquire(name, "a")
            assert release(name, held.nonce)


def test_each_text_is_its_own_lock_and_its_stored_name_is_an_alias() -> None:
    async def scenario(cluster: ServedCluster) -> None:
        client = await cluster.client("a", endpoint("1"))
        await client.declare("shop/jobs", keys=True)
        for key in TEXT_KEYS:
            lease = await client.try_acquire(f"shop/jobs/{key}", "a")
            assert lease.name == stored_name(f"shop/jobs/{key}")
            assert not await client.try_acquire(lease.name, "b")
        assert len(await client.list("shop/jobs/")) == len(TEXT_KEYS)
        for key in BAD_KEYS:
            with pytest.raises(leaderlease.ConfigError) as caught:
                await client.acquire(f"shop/jobs/{key}", "a")
            assert str(caught.value) == refusal_of(f"shop/jobs/{key}")

    simulate(scenario)


def test_prefix_that_cannot_match_names_the_one_that_does_once(caplog: pytest.LogCaptureFixture) -> None:
    async def scenario(cluster: ServedCluster) -> None:
        client = await cluster.client("a", endpoint("1"))
        await client.declare("shop/jobs", keys=True)
        lease = await client.acquire("shop/jobs/data/a.csv", "a")
        assert [info.name for info in await client.list("shop/jobs/data_")] == [lease.name]
        assert not caplog.messages
        assert await client.list("shop/jobs/data/") == await client.list("shop/jobs/data/") == []

    simulate(scenario)
    (message,) = caplog.messages
    names(message, "'shop/jobs/data/'", "'shop/jobs/data_'")


def test_elect_reports_the_leader_of_a_key_that_looks_like_a_prefix() -> None:
    async def scenario(cluster: ServedCluster) -> None:
        client = await cluster.client("a", endpoint("1"))
        await client.declare("shop/jobs", keys=True)
        await client.acquire("shop/jobs/ab", "other")
        leaders = []
        await leaderlease.elect(
            client,
            "shop/jobs/a*",
            "a",
            on_started=lambda _: asyncio.sleep(1),
            on_new_leader=lambda who, _: leaders.append(who),
        )
        assert leaders == ["a"]

    simulate(scenario)


@pytest.mark.parametrize("key", [KEY, "-a b/\u202e$(x)"], ids=["plain", "text"])
def test_run_holds_a_key(runs: Runs, tmp_path: Path, key: str) -> None:
    runs.declare(keys=True)
    runs.lease += f"/{key}"
    stored = stored_name(runs.lease)
    status = tmp_path / "status"
    code, output, _ = end(
        runs.start("sh", "-c", 'echo "$LEASE_NAME"; cat "$0"', status, options=("--status-file", str(status)))
    )
    name, content = output.splitlines()
    assert (code, name, json.loads(content)["name"]) == (0, stored, stored)


@pytest.mark.slow
def test_run_names_the_holder_when_its_wait_ends(runs: Runs) -> None:
    runs.declare(keys=True, duration=LONG_LEASE)
    runs.lease += "/a@b"
    with blocking.connect(runs.quorum.endpoints) as client, client.lead(runs.lease, "alice"):
        code, _, err = end(runs.start("true", options=("--wait", "8s")))
    assert (code, "alice" in err) == (75, True), err


@pytest.mark.parametrize("state", ["withdrawn", "paused", "labelled"])
def test_elect_waits_for_the_set_of_its_key(state: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(cluster: ServedCluster) -> None:
        client = await cluster.client("a", endpoint("1"))
        if state == "labelled":
            (tmp_path / pod_directory.NAMESPACE).write_text("shop")
            (tmp_path / pod_directory.LEASE).write_text("jobs")
            monkeypatch.setenv(pod_directory.VARIABLE, str(tmp_path))
        else:
            await client.declare("shop/jobs", keys=True, mode="Paused")
        if state == "withdrawn":
            await client.withdraw("shop/jobs")
        call = asyncio.create_task(
            leaderlease.elect(client, "shop/jobs/a@b", "a", on_started=lambda _: asyncio.sleep(0))
        )
        await asyncio.sleep(3)
        assert not call.done()
        await client.declare("shop/jobs", keys=True, mode="Active")
        await asyncio.wait_for(call, 10)

    simulate(scenario)


@pytest.mark.parametrize("timeout", [0, 0.5, 5.5, 60])
def test_timeout_names_the_latest_holder_and_says_if_it_is_this_client(timeout: float) -> None:
    async def fail(client: leaderlease.Client) -> str:
        began_s = asyncio.get_running_loop().time()
        with pytest.raises(TimeoutError) as caught:
            await client.acquire("shop/jobs/a@b", "alice", timeout=timeout)
        assert asyncio.get_running_loop().time() - began_s == pytest.approx(timeout, abs=0.05 if timeout == 0 else 1e-3)
        return str(caught.value)

    async def scenario(cluster: ServedCluster) -> None:
        one, other = await cluster.client("a", endpoint("1")), await cluster.client("b", endpoint("1"))
        await one.declare("shop/jobs", keys=True)
        first = await one.acquire("shop/jobs/a@b", "alice")
        names(await fail(one), "alice", ITSELF)
        text = await fail(other)
        assert ("alice" in text, ITSELF in text) == (True, False)

        if timeout:
            successor = asyncio.create_task(one.acquire(first.name, "bob"))
            await asyncio.sleep(1)
            waiter = asyncio.create_task(fail(other))
            await asyncio.sleep(max(timeout / 4, timeout - 2))
            await first.release()
            assert (await successor).identity in await waiter

    simulate(scenario)


def test_wait_for_an_own_lock_without_a_timeout_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    async def scenario(cluster: ServedCluster) -> None:
        one, other = await cluster.client("a", endpoint("1")), await cluster.client("b", endpoint("1"))
        await one.declare("shop/jobs", keys=True)
        await one.acquire("shop/jobs/a", "alice")
        calls = [asyncio.create_task(client.acquire("shop/jobs/a", "bob")) for client in (one, one, other)]
        await asyncio.sleep(60)
        for call in calls:
            call.cancel()
        await asyncio.wait(calls)

    simulate(scenario)
    (message,) = caplog.messages
    names(message, "shop/jobs/a", "alice", ITSELF)


@pytest.mark.parametrize("duration", ["5m", "never"])
def test_ignored_duration_is_logged_once_for_each_declaration(caplog: pytest.LogCaptureFixture, duration: str) -> None:
    async def scenario(cluster: ServedCluster) -> None:
        client = await cluster.client("a", endpoint("1"))
        await client.declare("shop/jobs", keys=True, duration="10s")
        await client.declare("shop/single", duration="10s")
        await client.acquire("shop/jobs/same", "alice", duration=10)
        await client.acquire("shop/jobs/none", "alice")
        assert not await client.try_acquire("shop/jobs/none", "alice", duration=duration)
        assert not caplog.messages
        for name in ("jobs/a", "jobs/b", "single"):
            await client.try_acquire(f"shop/{name}", "alice", duration=duration)

    simulate(scenario)
    for message, name in zip(caplog.messages, ("shop/jobs", "shop/single"), strict=True):
        names(message, name, f"duration {duration}", "10s")


def test_client_forgets_the_keys_that_it_has_used() -> None:
    async def use(client: leaderlease.Client, name: str) -> None:
        async with client.lead(name, "a"):
            assert not await client.try_acquire(name, "b")
            with pytest.raises(TimeoutError):
                await client.acquire(name, "b", timeout=0.1)
        client.let_expire(await client.acquire(name, "a"))

    async def scenario(cluster: ServedCluster) -> None:
        client = await cluster.client("a", endpoint("1"))
        await client.declare("shop/used", keys=True)
        await asyncio.gather(*(use(client, f"shop/used/{key}") for key in range(50)))
        await asyncio.sleep(30)
        gc.collect()
        assert not [one for one in gc.get_objects() if type(one) is Campaign and one.name.startswith("shop/used/")]
        assert not any(
            (
                client._campaigner._queued,
                client._core.exchange._requests,
                client._core.campaigns.at_node.tenures._changes,
            )
        )

    simulate(scenario)


def test_released_lease_is_freed_without_the_garbage_collector() -> None:
    """Collections would pause a program that takes many locks."""

    async def scenario(cluster: ServedCluster) -> None:
        client = await cluster.client("a", endpoint("1"))
        await client.declare("shop/used", keys=True)
        acquired = await client.acquire("shop/used/a", "a")
        await acquired.release()
        async with client.lead("shop/used/b", "a") as led:
            led.check(0.1)
        left = weakref.WeakSet([acquired, led, Grant.of(acquired), Grant.of(led)])
        del acquired, led
        await asyncio.sleep(10)
        assert not left

    gc.disable()
    try:
        simulate(scenario)
    finally:
        gc.enable()


def test_released_lease_can_be_given_up_after_the_application_has_dropped_it() -> None:
    """An interrupted blocking call does that, through the inside of the lease."""

    async def scenario(cluster: ServedCluster) -> None:
        client = await cluster.client("a", endpoint("1"))
        await client.declare("shop/used", keys=True)
        grant = Grant.of(await client.acquire("shop/used/a", "a"))
        assert await grant.release("", None)
        await asyncio.sleep(10)
        successor = await client.acquire("shop/used/a", "b")
        grant.abandon()
        assert (grant.lease.is_released, grant.is_lost, await successor.renew()) == (True, False, True)

    simulate(scenario)


@pytest.mark.parametrize(
    ("fields", "named"),
    [
        ({"name": "shop/jobs/a"}, "lease name"),
        ({"keys": "false"}, "keys"),
        ({"keys": ["a", "b"]}, "keys"),
        ({"shards": True}, "shards"),
        ({"shards": 257}, "257"),
        ({"shards": 4, "keys": True}, "keys"),
        ({"shards": 4, "duration": None}, "never"),
        ({"keys": True, "lock_delay": 5}, "lock_delay"),
    ],
)
async def test_bad_set_is_refused_without_a_node(fields: dict[str, Any], named: str) -> None:
    with pytest.raises(leaderlease.ConfigError, match=named):
        await leaderlease.connect().declare(**{"name": "shop/jobs", **fields})
