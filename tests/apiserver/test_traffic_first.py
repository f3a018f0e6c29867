"""When many leases change holder at once, as after a host failure, EndpointSlices are written first."""

import os
import time

import pytest

from leaderlease.client.blocking.client import connect
from leaderlease.local.quorum import LocalQuorum
from support.apiserver import ApiServer
from support.mirror import SERVICE, World, declared, holders
from support.operators import Replica
from support.waiting import until

MOVED = int(os.environ.get("LEADERLEASE_MOVED", "40"))
"""The number of leases that change holder. Use 200 for measurements."""
REPORTS = 4
"""The writes that report one change: the mirror, two Events and the status."""
POLL_S = 0.2

pytestmark = [pytest.mark.apiserver, pytest.mark.timeout(400)]


def test_endpoint_updates_take_priority_when_many_leases_change_holder(
    world: World, api: ApiServer, own_operator: Replica, quorum: LocalQuorum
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


def addresses(world: World) -> list[str]:
    """Return the endpoint addresses of all leader Services in the namespace."""
    path = f"/apis/discovery.k8s.io/v1/namespaces/{world.namespace}/endpointslices"
    items = world.api.request("GET", path)["items"]
    return [address for item in items for one in item.get("endpoints") or () for address in one["addresses"]]
