"""The operator stops creating objects in a terminating namespace."""

import pytest

from leaderlease.client.blocking.client import connect
from leaderlease.controller.manager import WORKERS
from leaderlease.local.quorum import LocalQuorum
from support.apiserver import ApiServer
from support.mirror import World, declared, holder, series
from support.operators import Replica
from support.waiting import until

LEASES = 24
FORBIDDEN = 403
REFUSALS_MAX = 10
"""The limit on failed reconciles per lease in a terminating namespace.

The deletion, the lease declaration and events from the quorum can each trigger a reconcile.
"""

pytestmark = [pytest.mark.apiserver, pytest.mark.timeout(300)]


def test_operator_stops_writing_to_terminating_namespace(
    world: World, api: ApiServer, operator: Replica, quorum: LocalQuorum
) -> None:
    """The first 403 response stops all workers, so each worker has at most one write rejected."""
    names = [f"lease-{i}" for i in range(LEASES)]
    for name in names:
        world.apply(name)
    until("declared", lambda: all(declared(world, name) for name in names))
    with connect(quorum.endpoints) as client:
        held = [client.acquire(f"{world.namespace}/{name}", "alice") for name in names]
        until("told", lambda: all(holder(world, name) == "alice" for name in names))
        since = len(api.audit())
        api.request("DELETE", f"/api/v1/namespaces/{world.namespace}")
        for lease in held:
            lease.release()
        until("it has tried", lambda: any(code == FORBIDDEN for _, _, code in operator.writes(api, since)))
        ending = 'leaderlease_reconcile_total{kind="lease",result="ending"}'
        until("it has counted the refusal", lambda: ending in operator.http("/metrics"))
        until("it has looked at all", lambda: "queue_depth 0.0" in operator.http("/metrics"))
    refused = [path for _, path, code in operator.writes(api, since) if code == FORBIDDEN]
    assert len(refused) <= WORKERS
    metrics = operator.http("/metrics")
    assert 'kind="lease",result="error"' not in metrics
    assert series(metrics, ending) < REFUSALS_MAX * LEASES
