"""When many leases change holder at once, as after a host failure, EndpointSlices are written first.

The other writes wait for a limited time.
"""

import itertools
import os
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest

from leaderlease.client.blocking.client import connect
from support.apiserver import ApiServer
from support.mirror import SERVICE, World, declared, holder, holders, series
from support.operators import Replica
from support.processes import Quorum
from support.waiting import until

MOVED = int(os.environ.get("LEADERLEASE_MOVED", "40"))
"""The number of leases that change holder. Use 200 for measurements."""
REPORTS = 4
"""The writes that report one change: the mirror, two Events and the status."""
CHANGING = 60
PODS = 7
"""With few pods, a lease would often be back at the pod in its EndpointSlice, and need no write."""
OVERLOADED_S = 180.0
"""The timeout for a status while the operator cannot keep up. It is not a performance limit."""
POLL_S = 0.2

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]


def test_endpoint_updates_take_priority_when_many_leases_change_holder(
    world: World, api: ApiServer, own_operator: Replica, quorum: Quorum
) -> None:
    """A worker finishes only its current request before it switches to another lease's pending endpoint update.

    Only writes after the last grant can be late. Before it, the operator is right to report whenever it has caught up.
    """
    names = [f"lease-{i}" for i in range(MOVED)]
    uids = [world.pod(name, ip) for name, ip in (("billing-0", "10.0.0.10"), ("billing-1", "10.0.0.11"))]
    for name in names:
        world.apply(name, leaderService={**SERVICE, "name": f"{name}-leader"})
    until("declared", lambda: all(declared(world, name) for name in names))
    with connect(quorum.endpoints, pod_uid=uids[0]) as first, connect(quorum.endpoints, pod_uid=uids[1]) as second:
        held = [first.acquire(f"{world.namespace}/{name}", "billing-0") for name in names]
        until("all is told", lambda: holders(world) == ["billing-0"] * MOVED, poll_s=POLL_S)
        until("all are served", lambda: addresses(world) == ["10.0.0.10"] * MOVED)
        began = time.monotonic()
        for lease in held:
            lease.release()
        taken = [second.acquire(f"{world.namespace}/{name}", "billing-1") for name in names]
        since, granted = api.audit_end(), time.monotonic()
        until("all are served again", lambda: addresses(world) == ["10.0.0.11"] * MOVED)
        moved = time.monotonic()
        until("all is told again", lambda: holders(world) == ["billing-1"] * MOVED, poll_s=POLL_S)
        paths = [path for _, path, _ in own_operator.writes(api, since) if f"/{world.namespace}/" in path]
        last = max((i for i, path in enumerate(paths) if "/endpointslices/" in path), default=0)
        early = [path for path in paths[:last] if "/endpointslices/" not in path]
        print(
            f"{MOVED} leases: granted within {granted - began:.1f} s, served after {moved - granted:.1f} s more, "
            f"told after {time.monotonic() - granted:.1f} s; {len(early)} of {len(paths)} writes came before traffic"
        )
        assert len(early) < REPORTS * MOVED / 3, "most other writes must follow the last EndpointSlice write"
        for lease in taken:
            lease.release()


def test_status_is_written_while_other_leases_of_the_namespace_keep_changing_holder(
    world: World, own_operator: Replica, quorum: Quorum
) -> None:
    names = [f"lease-{i}" for i in range(CHANGING)]
    uids = [world.pod(f"billing-{i}", f"10.0.0.{10 + i}") for i in range(PODS)]
    for name in names:
        world.apply(name, leaderService={**SERVICE, "name": f"{name}-leader"})
    world.apply("quiet")
    until("declared", lambda: declared(world, "quiet") and all(declared(world, name) for name in names))
    with changing_holders(quorum, [f"{world.namespace}/{name}" for name in names], uids):
        until("the operator is behind", lambda: queue_depth(own_operator) > CHANGING / 2, poll_s=POLL_S)
        with connect(quorum.endpoints) as client:
            lease = client.acquire(f"{world.namespace}/quiet", "quiet-0")
            began = time.monotonic()
            until("the status names the holder", lambda: holder(world, "quiet") == "quiet-0", OVERLOADED_S, POLL_S)
            print(f"beside {CHANGING} changing leases, the status followed after {time.monotonic() - began:.1f} s")
            lease.release()


@contextmanager
def changing_holders(quorum: Quorum, names: list[str], uids: list[str]) -> Iterator[None]:
    """Pass each lease from pod to pod as fast as the quorum allows."""
    stop = threading.Event()

    def change() -> None:
        with ExitStack() as stack:
            clients = [stack.enter_context(connect(quorum.endpoints, pod_uid=uid)) for uid in uids]
            held = {}
            for number, client in itertools.cycle(enumerate(clients)):
                for name in names:
                    if stop.is_set():
                        return
                    if name in held:
                        held[name].release()
                    held[name] = client.acquire(name, f"billing-{number}")

    with ThreadPoolExecutor(1) as pool:
        changes = pool.submit(change)
        try:
            yield
        finally:
            stop.set()
            changes.result()


def queue_depth(replica: Replica) -> float:
    return series(replica.http("/metrics"), "leaderlease_reconcile_queue_depth")


def addresses(world: World) -> list[str]:
    """Return the endpoint addresses of all leader Services in the namespace."""
    path = f"/apis/discovery.k8s.io/v1/namespaces/{world.namespace}/endpointslices"
    items = world.api.request("GET", path)["items"]
    return [address for item in items for one in item.get("endpoints") or () for address in one["addresses"]]
