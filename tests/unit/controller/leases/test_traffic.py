"""Routing to the leader: address families, named ports, Service name conflicts, and the order of writes."""

import msgspec
import pytest

from leaderlease.controller.actions import Delete, Label, PatchStatus
from leaderlease.controller.kube.pods import pod_of
from leaderlease.controller.kube.resource import ENDPOINT_SLICE, SERVICE, Json
from leaderlease.controller.leases.observed import Foreign, Observed
from leaderlease.controller.leases.plan import is_traffic
from support.observations import (
    HEALTHY,
    SERVICE_SPEC,
    condition,
    done,
    ended,
    held,
    observed,
    of,
    plan,
    pod,
    served,
    status,
)
from support.refusals import names

ROUTED = {"leaderService": SERVICE_SPEC}
BOTH = pod(ip="10.0.0.1", ips=("10.0.0.1", "2001:db8::1"))


def test_missing_service_is_created_before_any_other_write() -> None:
    """The address family is unknown until the API server has created the Service."""
    (action,) = plan(observed(held(), ROUTED, pods=(BOTH,)))
    assert action.kind is SERVICE  # type: ignore[union-attr]


@pytest.mark.parametrize(("family", "address"), [("IPv4", "10.0.0.1"), ("IPv6", "2001:db8::1")])
def test_endpoint_slice_uses_address_family_of_service(family: str, address: str) -> None:
    """The address type of an EndpointSlice is immutable, so it must be correct even before there is a leader."""
    for history, addresses in ((ended(), []), (held(), [[address]])):
        (one,) = of(ENDPOINT_SLICE, plan(served(observed(history, ROUTED, pods=(BOTH,)), family, "IPv9")))
        assert one.body["addressType"] == family
        assert [endpoint["addresses"] for endpoint in one.body["endpoints"]] == addresses


def test_endpoint_slice_with_wrong_address_family_is_recreated() -> None:
    """An older operator may have created the EndpointSlice as IPv4 while there was no leader."""
    seen = done(served(observed(ended(), ROUTED, pods=(BOTH,)), "IPv6"))
    assert isinstance(seen.endpoints, dict)
    metadata = {**seen.endpoints["metadata"], "uid": "of-before"}
    wrong = {**seen.endpoints, "addressType": "IPv4", "metadata": metadata}
    first, second = plan(msgspec.structs.replace(seen, endpoints=wrong))
    assert first == Delete(ENDPOINT_SLICE, "shop", "billing-leader-leader", "of-before")
    assert second in of(ENDPOINT_SLICE, [second])


def test_losing_one_node_does_not_trigger_a_lease_status_write() -> None:
    """Otherwise every lease would be written at once, and twice for each restart of a node."""
    seen = done(observed(held(), pods=(pod(),)))
    degraded = msgspec.structs.replace(HEALTHY, healthy=2, can_lose=0)
    assert plan(msgspec.structs.replace(seen, quorum=degraded)) == []
    assert status(msgspec.structs.replace(seen, quorum=degraded, history=ended()))["quorum"]["summary"] == "2/3"


def test_node_count_that_lasts_is_written() -> None:
    """Otherwise a lease with a stable leader would report a healthy quorum for as long as a node is down."""
    seen = msgspec.structs.replace(done(observed(held(), pods=(pod(),))), is_quorum_steady=True)
    assert plan(seen) == []
    degraded = msgspec.structs.replace(HEALTHY, healthy=2, can_lose=0)
    assert status(msgspec.structs.replace(seen, quorum=degraded))["quorum"]["summary"] == "2/3"


def test_majority_loss_updates_labels_and_status_only_once() -> None:
    """A standby operator replica may make these writes. Nothing more is written when the lease later expires."""
    seen = done(observed(held(), ROUTED, pods=(pod(), pod("billing-1"))))
    lost = msgspec.structs.replace(seen, quorum=msgspec.structs.replace(HEALTHY, healthy=1, is_available=False))
    assert condition(lost, "Ready") == ("False", "NoMajority")
    actions = plan(lost)
    assert [type(action) for action in actions] == [Label, Label, PatchStatus]
    assert {action.role for action in of(Label, actions)} == {"unknown"}
    after = done(lost)
    assert plan(after) == []
    gone = msgspec.structs.replace(lost.quorum, healthy=0)
    assert plan(msgspec.structs.replace(after, history=ended("Expired"), holder_pod=None, quorum=gone)) == []


def test_service_owned_by_another_lease_is_reported_and_left_unchanged() -> None:
    seen = observed(held(), ROUTED, service=Foreign("orders"), endpoints=Foreign("orders"), pods=(pod(),))
    assert condition(seen, "Stalled") == ("True", "NameTaken")
    assert "'orders'" in next(c["message"] for c in status(seen)["conditions"] if c["type"] == "Stalled")
    assert [action for action in plan(seen) if is_traffic(action)] == []


NAMED = {
    "leaderService": {
        "name": "billing-leader",
        "ports": [{"name": "web", "port": 80, "targetPort": "http"}, {"name": "admin", "port": 81}],
    }
}
HTTP = {"name": "http", "containerPort": 8080}


def led_by(spec: Json, **lease: str) -> Observed:
    """Return an observation of a Service with a named target port, whose leader's pod has this spec."""
    found = pod_of({"metadata": {"namespace": "shop", "name": "billing-0", "uid": "uid-billing-0"}, "spec": spec})
    seen = observed(held(), NAMED | lease, pods=(pod(ports=found.ports),))
    return seen if lease else served(seen)


def slice_ports(seen: Observed) -> dict[str, int]:
    """Return the planned ports of the EndpointSlice."""
    (action,) = of(ENDPOINT_SLICE, plan(seen))
    return {port["name"]: port["port"] for port in action.body["ports"]}


@pytest.mark.parametrize(
    "spec",
    [
        {"containers": [{"name": "a", "ports": [{"containerPort": 1}]}, {"name": "b", "ports": [HTTP]}]},
        {"containers": [{"name": "a", "ports": [{**HTTP, "containerPort": 1, "protocol": "UDP"}, HTTP]}]},
        {"initContainers": [{"name": "proxy", "restartPolicy": "Always", "ports": [HTTP]}]},
        {
            "initContainers": [{"name": "proxy", "restartPolicy": "Always", "ports": [{**HTTP, "containerPort": 1}]}],
            "containers": [{"name": "a", "ports": [HTTP]}],
        },
    ],
    ids=["second container", "two protocols", "sidecar", "container before sidecar"],
)
def test_named_target_port_is_looked_up_in_the_pod_of_the_leader(spec: Json) -> None:
    seen = led_by(spec)
    assert slice_ports(seen) == {"web": 8080, "admin": 81}
    assert condition(seen, "Ready") == ("True", "LeaderElected")


@pytest.mark.parametrize(
    "spec",
    [
        {"containers": [{"name": "a"}]},
        {"containers": [{"name": "a", "ports": [{**HTTP, "protocol": "UDP"}]}]},
        {"initContainers": [{"name": "migrate", "ports": [HTTP]}]},
    ],
    ids=["no ports", "other protocol", "init container"],
)
def test_port_name_that_the_leader_lacks_is_reported_and_the_other_ports_work(spec: Json) -> None:
    seen = led_by(spec)
    assert slice_ports(seen) == {"admin": 81}
    assert condition(seen, "Ready") == ("False", "PortNotFound")
    assert condition(seen, "Stalled") == ("", ""), "a rollout may be about to bring the port"
    names(next(one["message"] for one in status(seen)["conditions"] if one["type"] == "Ready"), "billing-0", "'http'")


def test_port_name_is_not_reported_if_no_traffic_is_routed() -> None:
    assert condition(served(observed(ended(), NAMED)), "Ready")[1] == "NoLeader"
    assert condition(led_by({}, mode="ObserveOnly"), "Ready")[0] == "True"
