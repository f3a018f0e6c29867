"""Tests for request authorization."""

from typing import Any, get_args

import msgspec
import pytest

from leaderlease.errors import RemoteProtocolError
from leaderlease.node.engine.grants.carried_values import CARRIED_NONCE
from leaderlease.node.engine.requests.auth import ADMIN, Principal
from leaderlease.paxos.lease import Holder
from leaderlease.wire import session as wire
from leaderlease.wire.session.members import MembersRequest
from support.messages import ADMINISTRATOR, OWN_NAMESPACE
from support.nodes import Cluster

ISSUER = "https://kubernetes.default.svc.cluster.local"
POD = Principal(False, "shop", "billing", "billing-1", "uid-1")
ALICE = Holder("billing-1", "uid-1", "a" * 32)
REQUESTS = set(get_args(wire.ClientMessage)) - {wire.Hello, wire.Refused}
CASES = [
    (wire.AcquireRequest(1, 1, "shop/lock", ALICE, 0, True), ""),
    (wire.AcquireRequest(1, 1, "bank/lock", ALICE, 0, True), OWN_NAMESPACE),
    (wire.AcquireRequest(1, 1, "shopping/lock", ALICE, 0, True), OWN_NAMESPACE),
    (wire.AcquireRequest(1, 1, "shop/lock", Holder("x", "uid-2", "a" * 32), 0, True), "'uid-2'"),
    (wire.ResumeRequest(1, (("shop/lock", "a" * 32, 1),)), ""),
    (wire.ResumeRequest(1, (("shop/lock", "a" * 32, 1), ("bank/lock", "a" * 32, 1))), OWN_NAMESPACE),
    (wire.ReleaseRequest(1, "shop/lock", "a" * 32), ""),
    (wire.ReleaseRequest(1, "bank/lock", "a" * 32), OWN_NAMESPACE),
    (wire.GetRequest(1, "shop/lock"), ""),
    (wire.GetRequest(1, "bank/lock"), OWN_NAMESPACE),
    (wire.DetailsRequest(1, "shop/lock"), ""),
    (wire.DetailsRequest(1, "bank/lock"), OWN_NAMESPACE),
    (wire.NoteRefusalRequest(1, "shop/lock", wire.EndpointRefusal("x", ALICE.pod_uid)), ""),
    (wire.NoteRefusalRequest(1, "bank/lock", wire.EndpointRefusal("x", ALICE.pod_uid)), OWN_NAMESPACE),
    (wire.NoteRefusalRequest(1, "shop/lock", wire.EndpointRefusal("x", "uid-2")), "'uid-2'"),
    (wire.VerifyRequest(1, "bank/lock", 1), OWN_NAMESPACE),
    (wire.PeriodRequest(1, "shop/lock", 60, 1), ""),
    (wire.PeriodRequest(1, "bank/lock", 60, 1), OWN_NAMESPACE),
    (wire.PeriodRequest(1, "bank/lock"), OWN_NAMESPACE),
    (wire.JobsRequest(1, "shop/jobs/"), ""),
    (wire.JobsRequest(1, "bank/jobs/"), OWN_NAMESPACE),
    (wire.JobsRequest(1, "shop"), OWN_NAMESPACE),
    (wire.JobsRequest(1, "", after="shop/"), OWN_NAMESPACE),
    (wire.StepDownRequest(1, "bank/lock"), OWN_NAMESPACE),
    (wire.ListRequest(1, "shop/"), ""),
    (wire.ListRequest(1, ""), "shop/billing-1"),
    (wire.ListRequest(1, "shop"), OWN_NAMESPACE),
    (wire.WatchRequest(1, "shop/", False), ""),
    (wire.WatchRequest(1, "", False), OWN_NAMESPACE),
    (wire.DeclareRequest(1, "shop/lock", None), ADMINISTRATOR),
    (wire.RevokeRequest(1, "shop/lock", 1), ADMINISTRATOR),
    (wire.KeysRequest(1, ISSUER, "leaderlease", b""), ADMINISTRATOR),
    (wire.ConfirmLocksRequest(1, 1), ADMINISTRATOR),
    (wire.ReleaseRequest(1, "shop/lock", CARRIED_NONCE), ADMINISTRATOR),
    (wire.SpecsRequest(1, "shop/"), ADMINISTRATOR),
    (wire.SpecsRequest(1, "shop/lock"), ADMINISTRATOR),
    (wire.SpecsRequest(1, "shop/lock", is_exact=True), ""),
    (wire.SpecsRequest(1, "bank/lock", is_exact=True), OWN_NAMESPACE),
    (wire.SpecsRequest(1, "shopping/lock", is_exact=True), OWN_NAMESPACE),
    (wire.KeepAlive(1), ""),
    (wire.StatusRequest(1), ""),
    (wire.StatusRequest(1, ()), ADMINISTRATOR),
    (wire.VerifyRequest(1, "shop/lock", 1), ""),
    (wire.StepDownRequest(1, "shop/lock"), ""),
    (wire.CancelRequest(1), ""),
    (wire.UnwatchRequest(1), ""),
    (MembersRequest(1), ADMINISTRATOR),
]
"""Pairs of a pod's request and the expected rejection reason, which is empty if the request is allowed."""


class FutureRequest(msgspec.Struct):
    """A request type that is missing from the routing table."""

    request: int
    name: str


def send(principal: Principal, message: Any) -> tuple[bool, list[wire.Failed]]:
    """Return whether the request reached its handler, and any replies that the node sent."""
    node = Cluster()[1]
    client, handled = node.client(), []
    route = node.sessions.routes[type(message)]
    node.sessions.routes[type(message)] = route._replace(handler=lambda _, request: handled.append(request))
    node.sessions.receive(node.sessions.open(client, "client", principal), message)
    return handled == [message], client.inbox


def test_routing_table_covers_every_client_request_type() -> None:
    assert set(Cluster()[1].sessions.routes) == REQUESTS


def test_permission_cases_cover_every_request_type() -> None:
    assert {type(message) for message, _ in CASES} == REQUESTS


@pytest.mark.parametrize("principal", [POD, ADMIN], ids=["pod", "administrator"])
def test_request_missing_from_routing_table_is_rejected(principal: Principal) -> None:
    node = Cluster()[1]
    with pytest.raises(RemoteProtocolError, match="FutureRequest"):
        node.sessions.receive(node.sessions.open(node.client(), "client", principal), FutureRequest(1, "shop/lock"))


@pytest.mark.parametrize(("message", "why"), CASES)
def test_pod_may_send_requests_only_about_itself_or_its_own_namespace(message: Any, why: str) -> None:
    is_handled, answers = send(POD, message)
    assert is_handled == (not why)
    assert [(answer.code, why in answer.text) for answer in answers] == ([("refused", True)] if why else [])


@pytest.mark.parametrize("message", [message for message, _ in CASES])
def test_administrator_may_send_every_request(message: Any) -> None:
    assert send(ADMIN, message) == (True, [])
