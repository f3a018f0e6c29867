"""What happens to a healthy ``Shop`` in each situation. A fault lasts, unless its function ends it."""

import asyncio
import contextlib
import shutil
from collections.abc import Sequence
from functools import partial

from leaderlease import Client, Lease
from leaderlease.client.core.ticks import Length
from leaderlease.client.jobs.job_call import Job, JobCall
from support.staged.shop import ENDPOINTS, KEYS, NAMESPACE, NODES, SHARD_COUNT, Shop

EXPORTS = "exports"
"""A further set of shards, whose owners use the SDK."""
POD_START_S = 20
STALL_S = 20
"""Less than the disk timeout, after which the node would exit and only be down."""
OUTAGE_S = 240
"""Long enough for the alerts that wait for three minutes."""


def nothing(shop: Shop) -> None:
    pass


def keys_are_busy_and_shards_move(shop: Shop) -> None:
    for pod in shop.sidecars():
        shop.lock_keys(pod)
    for _ in range(2):
        pod = shop.start_pod()
        shop.wait(2 * POD_START_S)
        assert shop.shards_of(pod)
        shop.stop(pod)


def a_job_runs_every_minute(shop: Shop) -> None:
    async def call(identity: str) -> None:
        job = Job(name=f"{NAMESPACE}/{KEYS}/report", identity=identity, schedule=Length(60), at_most_once=False)
        client = Client(ENDPOINTS, name=identity)
        async with contextlib.AsyncExitStack() as stack:
            stack.push_async_callback(client.close)
            one = JobCall(job, client, lambda level, text: None)
            if (lease := await one.begin()) is not None:
                await asyncio.sleep(POD_START_S)
                await one.finish(lease, is_success=True)
                await lease.release()
                runs.append(identity)

    async def schedule(identity: str) -> None:
        while True:
            await asyncio.gather(call(identity), asyncio.sleep(60))

    runs: list[str] = []
    for identity in ("cron-0", "cron-1"):
        shop.laptop.start(schedule(identity))
    shop.until("the job has run", lambda: runs)


def the_leader_crashes(shop: Shop) -> None:
    shop.kill(shop.leader("billing"))


def everything_is_upgraded(shop: Shop) -> None:
    for name in NODES:
        shop.stop(name)
        shop.wait(POD_START_S)
        shop.start_node(name)
        shop.until(f"{name} is ready", partial(shop.is_ready, name))
    shop.stop("operator")
    shop.wait(POD_START_S)
    shop.start_operator()
    _replace_pods(shop)


def _replace_pods(shop: Shop) -> None:
    for pod in shop.sidecars():
        shop.start_pod()
        shop.wait(5)
        shop.stop(pod)


def a_node_crashes(shop: Shop) -> None:
    shop.kill("node-2")


def a_link_breaks(shop: Shop) -> None:
    shop.loop.cut(shop.processes["node-0"].host, shop.processes["node-1"].host)


def a_disk_stalls_at_every_write(shop: Shop) -> None:
    shop.slow_down_disk("node-2", write_s=STALL_S)


def two_nodes_crash(shop: Shop) -> None:
    shop.kill("node-1")
    shop.kill("node-2")


def two_nodes_crash_and_return(shop: Shop) -> None:
    two_nodes_crash(shop)
    shop.wait(OUTAGE_S)
    shop.start_node("node-1")
    shop.start_node("node-2")


def a_node_crashes_again_and_again(shop: Shop) -> None:
    for _ in range(8):
        shop.kill("node-2")
        shop.wait(5)
        shop.start_node("node-2")
        shop.wait(45)


def links_break_each_minute(links: Sequence[tuple[str, str]], shop: Shop) -> None:
    for _ in range(7):
        for ends in links:
            shop.loop.cut(*(shop.processes[name].host for name in ends))
        shop.wait(20)
        shop.loop.mend()
        shop.wait(40)


def two_disks_are_lost_and_given_up(shop: Shop) -> None:
    two_nodes_crash(shop)
    shutil.rmtree(shop.disk("node-1"))
    shutil.rmtree(shop.disk("node-2"))
    shop.wait(90)
    shop.stop("node-0")
    shop.wait(POD_START_S)
    for name in NODES:
        shop.start_node(name, bootstrap=True, era=1)


def new_pods_are_not_admitted(name: str, shop: Shop) -> None:
    shop.declare(name, candidates={"serviceAccountNames": ["another"]})
    _replace_pods(shop)
    shop.lock_keys(max(shop.sidecars()))


def the_work_of_moving_shards_hangs(shop: Shop) -> None:
    async def work(shard: int, lease: Lease) -> None:
        while not shop.laptop.is_killed:
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.Event().wait()

    async def own(client: Client, identity: str) -> None:
        await client.shards(f"{NAMESPACE}/{EXPORTS}", identity, work)

    shop.declare(EXPORTS, shards=SHARD_COUNT)
    shop.start_program(own)
    shop.wait(POD_START_S)
    shop.start_program(own)
