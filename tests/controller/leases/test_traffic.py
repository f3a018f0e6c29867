"""Where requests to the leader go: address families, Services that two want, and what is written first."""

import msgspec
import pytest

from leaderlease.controller.actions import Delete, Label, PatchStatus
from leaderlease.controller.kube.resource import ENDPOINT_SLICE, SERVICE
from leaderlease.controller.leases.observed import Foreign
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

ROUTED = {"leaderService": SERVICE_SPEC}
BOTH = pod(ip="10.0.0.1", ips=("10.0.0.1", "2001:db8::1"))


def test_a_new_service_comes_alone() -> None:
    """Only the API server knows which address family it gets."""
    (action,) = plan(observed(held(), ROUTED, pods=(BOTH,)))
    assert action.kind is SERVICE  # type: ignore[union-attr]


@pytest.mark.parametrize(("family", "address"), [("IPv4", "10.0.0.1"), ("IPv6", "2001:db8::1")])
def test_the_slice_has_the_family_of_the_service(family: str, address: str) -> None:
    """Also before there is a leader: the type of a slice can never be changed."""
    for history, addresses in ((ended(), []), (held(), [[address]])):
        (one,) = of(ENDPOINT_SLICE, plan(served(observed(history, ROUTED, pods=(BOTH,)), family, "IPv9")))
        assert one.body["addressType"] == family
        assert [endpoint["addresses"] for endpoint in one.body["endpoints"]] == addresses


def test_a_slice_of_the_wrong_family_is_made_anew() -> None:
    """An operator of before made it as IPv4 when nobody led."""
    seen = done(served(observed(ended(), ROUTED, pods=(BOTH,)), "IPv6"))
    assert isinstance(seen.endpoints, dict)
    metadata = {**seen.endpoints["metadata"], "uid": "of-before"}
    wrong = {**seen.endpoints, "addressType": "IPv4", "metadata": metadata}
    first, second = plan(msgspec.structs.replace(seen, endpoints=wrong))
    assert first == Delete(ENDPOINT_SLICE, "shop", "billing-leader-leader", "of-before")
    assert second in of(ENDPOINT_SLICE, [second])


def test_how_many_nodes_answer_is_written_with_the_next_change() -> None:
    """A node that goes is no reason to write every lease."""
    seen = done(observed(held(), pods=(pod(),)))
    degraded = msgspec.structs.replace(HEALTHY, healthy=2, can_lose=0)
    assert plan(msgspec.structs.replace(seen, quorum=degraded)) == []
    assert status(msgspec.structs.replace(seen, quorum=degraded, history=ended()))["quorum"]["summary"] == "2/3"


def test_a_lost_majority_is_told_once_in_full() -> None:
    """Labels and one status, which a replica that does not lead may write, and nothing more when terms run out."""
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


def test_a_service_of_another_lease_is_named() -> None:
    """The sentence says whose it is; nothing of it is written or deleted."""
    seen = observed(held(), ROUTED, service=Foreign("orders"), endpoints=Foreign("orders"), pods=(pod(),))
    assert condition(seen, "Stalled") == ("True", "NameTaken")
    assert "'orders'" in next(c["message"] for c in status(seen)["conditions"] if c["type"] == "Stalled")
    assert [action for action in plan(seen) if is_traffic(action)] == []
