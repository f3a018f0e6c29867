"""Locks by key through the calls of both SDKs and ``leaderlease run``."""

import asyncio
import contextlib
import gc
import json
from pathlib import Path
from typing import Any

import pytest

import leaderlease
from leaderlease import blocking
from leaderlease.client.core.campaign import Campaign
from leaderlease.client.transport import pod_directory
from leaderlease.local.quorum import LocalQuorum
from support.durations import LONG_LEASE
from support.holder_fixtures import own_nodes, runs
from support.served import ServedCluster, endpoint, simulate
from support.wrappers import Runs, end

__all__ = ["own_nodes", "runs"]
KEY = "Report_4.2:" + "x" * 117


def test_longest_name_works_in_every_call(own_nodes: LocalQuorum) -> None:
    jobs = f"{'n' * 63}/{'j' * 63}"
    name = f"{jobs}/{KEY}"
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


def test_run_holds_a_key(runs: Runs, tmp_path: Path) -> None:
    runs.declare(keys=True)
    runs.lease += f"/{KEY}"
    status = tmp_path / "status"
    code, output, _ = end(
        runs.start("sh", "-c", 'echo "$LEASE_NAME"; cat "$0"', status, options=("--status-file", str(status)))
    )
    name, content = output.splitlines()
    assert (code, name, json.loads(content)["name"]) == (0, runs.lease, runs.lease)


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
        call = asyncio.create_task(leaderlease.elect(client, "shop/jobs/a", "a", on_started=lambda _: asyncio.sleep(0)))
        await asyncio.sleep(3)
        assert not call.done()
        await client.declare("shop/jobs", keys=True)
        await asyncio.wait_for(call, 10)

    simulate(scenario)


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
        assert not any((client._queued, client._core._requests, client._core._connection.tenures._changes))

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
