"""The operator stops creating objects in a terminating namespace."""

import pytest

from leaderlease.client.blocking.client import connect
from leaderlease.controller.workers import WORKERS
from support.apiserver import ApiServer
from support.mirror import World, declared, holders
from support.operators import Replica
from support.processes import Quorum
from support.waiting import until

LEASES = 24
FORBIDDEN = 403
POLL_S = 0.2
REFUSALS_MAX = 10
"""The limit on failed reconciles per lease in a terminating namespace.

The deletion, the lease declaration and events from the quorum can each trigger a reconcile.
"""

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


def test_operator_stops_writing_to_terminating_namespace(
    world: World, api: ApiServer, own_operator: Replica, quorum: Quorum
) -> None:
    """The first 403 response stops all workers, so each worker has at most one write rejected."""

    def reconciles(result: str) -> float:
        return own_operator.count("leaderlease_reconcile_total", f'kind="lease",result="{result}"')

    names = [f"lease-{i}" for i in range(LEASES)]
    for name in names:
        world.apply(name)
    until("declared", lambda: all(declared(world, name) for name in names))
    with connect(quorum.endpoints) as client:
        held = [client.acquire(f"{world.namespace}/{name}", "alice") for name in names]
        until("told", lambda: holders(world) == ["alice"] * LEASES, poll_s=POLL_S)
        since, errors = api.audit_end(), reconciles("error")  # a slow write counts as an error
        api.request("DELETE", f"/api/v1/namespaces/{world.namespace}")
        for lease in held:
            lease.release()
        until("it has looked at all", lambda: not holders(world), poll_s=POLL_S)
        until("it has counted the refusal", lambda: reconciles("ending"))
    refused = [path for _, path, code in own_operator.writes(api, since) if code == FORBIDDEN]
    assert 1 <= len(refused) <= WORKERS
    assert reconciles("error") == errors
    assert reconciles("ending") < REFUSALS_MAX * LEASES
