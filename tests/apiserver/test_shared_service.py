"""Two LeaderLeases that want one Service: whoever has it keeps it, and requests go on."""

import pytest

from leaderlease.client.blocking.client import Client
from support.apiserver import ApiServer
from support.mirror import SERVICE, SLICES, World, declared
from support.operators import Replica, condition
from support.waiting import until

pytestmark = [pytest.mark.apiserver, pytest.mark.timeout(180)]


def test_the_second_lease_of_a_service_says_so(world: World, api: ApiServer, operator: Replica, client: Client) -> None:
    """It is not ready; nothing of the first one's is written again; and when the first goes, it gets the name."""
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
