"""The leader Service in a cluster with IPv6 Service addresses."""

from pathlib import Path

import msgspec
import pytest

from apiserver.conftest import install_crds
from leaderlease.controller.apply import Applier
from leaderlease.controller.kube.apiserver import Api, load_configuration
from leaderlease.controller.kube.resource import ENDPOINT_SLICE, LEASE, SERVICE
from leaderlease.controller.kube.specs import lease_spec
from leaderlease.controller.leases.observed import Observed
from leaderlease.controller.metrics import Metrics
from support.apiserver import ApiServer
from support.controller import empty_cache
from support.mirror import World
from support.observations import SERVICE_SPEC, ended, held, observed, plan, pod

SERVICES = "fd00:96::/112"
LEADER = pod(ip="2001:db8::1", ips=("2001:db8::1", "10.0.0.1"))

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]


async def test_leader_service_gets_ipv6_endpoint_in_ipv6_cluster(api: ApiServer, tmp_path: Path) -> None:
    """The EndpointSlice is created before there is a leader, and its address type is immutable."""
    server = ApiServer(tmp_path, SERVICES)
    client = None
    try:
        server.start()
        install_crds(server)
        client = Api(await load_configuration(str(server.kubeconfig)))
        cache = empty_cache()
        applier = Applier(client, cache, watchers={}, leadership=None, metrics=Metrics(), instance="test")
        world = World(server, "default")
        seen = observed(ended(), {"leaderService": SERVICE_SPEC})
        body = world.apply(quorum="default", leaderService=SERVICE_SPEC)
        seen = msgspec.structs.replace(seen, body=body, spec=lease_spec(body))

        async def look(seen: Observed) -> Observed:
            for _ in range(2):
                for action in plan(seen):
                    await applier.carry_out(action)
                service = cache.get(SERVICE, "default", "billing-leader")
                endpoints = cache.get(ENDPOINT_SLICE, "default", "billing-leader-leader")
                mirror = cache.get(LEASE, "default", "billing")
                body = world.lease()
                seen = msgspec.structs.replace(seen, body=body, service=service, endpoints=endpoints, lease=mirror)
            return seen

        seen = await look(seen)
        assert isinstance(seen.endpoints, dict)
        assert (seen.endpoints["addressType"], seen.endpoints["endpoints"]) == ("IPv6", None)
        await look(msgspec.structs.replace(seen, history=held(), holder_pod=LEADER))
        assert world.addresses() == ["2001:db8::1"]
    finally:
        if client is not None:
            await client.close()
        server.stop()
