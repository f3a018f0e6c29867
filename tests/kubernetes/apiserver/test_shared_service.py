"""When two LeaderLeases name the same Service, the first keeps it and its traffic is not interrupted."""

import pytest

from leaderlease.client.blocking.client import Client
from support.apiserver import ApiServer
from support.mirror import SERVICE, SLICES, World, declared
from support.operators import Replica, condition
from support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]


def test_second_lease_with_same_service_name_reports_name_conflict(
    world: World, api: ApiServer, operator: Replica, client: Client
) -> None:
    """The first lease's objects are not modified. The second lease gets the Service once the first is deleted."""
    world.pod("billing-0", "10.0.0.10")
    world.apply(leaderService=SERVICE)
    until("declared", lambda: declared(world))
    held = client.acquire(f"{world.namespace}/billing", "billing-0")
    until("traffic", lambda: world.addresses() == ["10.0.0.10"])
    until("ready", lambda: condition(world.lease(), "Ready")[0] == "True")
    services = f"/api/v1/namespaces/{world.namespace}/services/billing-leader"
    one_slice = f"{SLICES.format(world.namespace)}/billing-leader-leader"
    before = [api.get(path)["metadata"] for path in (services, one_slice)]
    world.apply("orders", leaderService=SERVICE)
    until("told", lambda: condition(world.lease("orders"), "Ready") == ("False", "NameTaken"))
    after = [api.get(path)["metadata"] for path in (services, one_slice)]
    assert [(one["uid"], one["resourceVersion"]) for one in after] == [
        (one["uid"], one["resourceVersion"]) for one in before
    ]
    assert condition(world.lease(), "Ready")[0] == "True"
    held.release()
    world.delete()
    until("the other has it", lambda: (api.get(services) or {}).get("metadata", before[0])["uid"] != before[0]["uid"])
    until("and says so", lambda: condition(world.lease("orders"), "Ready") == ("False", "NoCandidate"))
