"""Tests for resume requests, which let a holder renew its leases through any node (S11)."""

import pytest

from leaderlease.node.engine.grants import renewals
from leaderlease.node.engine.requests.auth import Principal
from leaderlease.paxos.lease import Holder
from leaderlease.paxos.messages import Accept, Chosen, Renew
from leaderlease.wire.session import Failed, Resumed, ResumeRequest
from support.core import ALICE, BOB
from support.nodes import NAME, Client, Cluster, holding, of_kind, refuse_renewals_at

REQUEST = ResumeRequest(7, ((NAME, ALICE.nonce, 1),))


def _resume(cluster: Cluster, request: ResumeRequest = REQUEST, pod: Principal | None = None) -> Client:
    client = cluster[2].client()
    client.session.principal = pod or client.session.principal
    client.tell(request)
    cluster.run()
    return client


def test_resume_request_renews_the_lease_without_writing_to_disk() -> None:
    cluster = Cluster()
    holding(cluster, duration_ms=3_000)
    cluster.run(2_000)
    records = [dict(node.disk.records) for node in cluster.nodes.values()]
    client = _resume(cluster)
    assert client.inbox == [Resumed(7, True)]
    assert [node.register().remaining_ms(cluster.now_ms) for node in cluster.nodes.values()] == [3_001] * 3
    assert (client.session.tenures, cluster[2].leases.states) == ({}, {})
    assert [node.disk.records for node in cluster.nodes.values()] == records


@pytest.mark.parametrize("lease", [(NAME, BOB.nonce, 1), (NAME, ALICE.nonce, 2), ("shop/other", ALICE.nonce, 1)])
def test_resume_request_with_wrong_name_nonce_or_term_does_not_renew_lease(lease: tuple[str, str, int]) -> None:
    cluster = Cluster()
    holding(cluster, duration_ms=3_000)
    cluster.run(2_000)
    assert _resume(cluster, ResumeRequest(7, (lease,))).inbox == [Resumed(7, True, (lease[0],))]
    assert cluster[2].register().remaining_ms(cluster.now_ms) == 1_001


def test_unknown_lease_in_a_resume_request_does_not_prevent_renewal_of_the_others() -> None:
    cluster = Cluster()
    holding(cluster, duration_ms=3_000)
    cluster.loses = of_kind(Accept, Chosen, target="2")
    holding(cluster, name="shop/other")
    cluster.run(100)
    request = ResumeRequest(7, (("shop/other", ALICE.nonce, 1), *REQUEST.leases))
    assert _resume(cluster, request).inbox == [Resumed(7, True, ("shop/other",))]
    assert [node.register().remaining_ms(cluster.now_ms) for node in cluster.nodes.values()] == [3_001] * 3


@pytest.mark.parametrize("end", ["expired", "released", "promised to another"])
def test_resume_request_does_not_restore_expired_released_or_preempted_lease(end: str) -> None:
    cluster = Cluster()
    alice = holding(cluster, duration_ms=3_000)
    if end == "released":
        alice.release(ALICE)
    elif end == "promised to another":
        refuse_renewals_at(cluster, 1, 3)
    else:
        cluster.crash(1)
    cluster.run(3_001 if end == "expired" else 1)
    assert _resume(cluster).inbox == [Resumed(7, True, (NAME,))]


@pytest.mark.parametrize("request_", [REQUEST, ResumeRequest(7, (("shop/other", ALICE.nonce, 1),))])
def test_resume_request_fails_immediately_without_majority(request_: ResumeRequest) -> None:
    cluster = Cluster()
    holding(cluster)
    cluster.crash(1)
    cluster.crash(3)
    assert _resume(cluster, request_).inbox == [Resumed(7, False, (request_.leases[0][0],))]


def test_resume_during_undetected_partition_fails_within_a_third_of_lease_duration() -> None:
    cluster = Cluster()
    holding(cluster, duration_ms=3_000)
    cluster.loses = of_kind(Renew)
    client = _resume(cluster)
    cluster.run(1_000)
    assert client.inbox == [Resumed(7, False, (NAME,))]


def test_pod_can_resume_only_its_own_leases() -> None:
    cluster = Cluster()
    holding(cluster, who=Holder("alice", "uid-1", ALICE.nonce))
    assert _resume(cluster).inbox == [Resumed(7, True)], "an administrator has no pod"
    assert _resume(cluster, pod=Principal(False, "shop", pod_uid="uid-1")).inbox == [Resumed(7, True)]
    assert _resume(cluster, pod=Principal(False, "shop", pod_uid="uid-2")).inbox == [Resumed(7, True, (NAME,))]
    (refusal,) = _resume(cluster, pod=Principal(False, "bank", pod_uid="uid-1")).got(Failed)
    assert refusal.code == "refused"


def test_pending_resume_requests_are_limited_per_session(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(renewals, "RESUMES_MAX", 2)
    monkeypatch.setattr(renewals, "RESUMED_MAX", len(REQUEST.leases))
    cluster = Cluster()
    holding(cluster)
    client = cluster[2].client()
    for _ in range(2):
        for request in (7, 8, 9):
            client.tell(ResumeRequest(request, REQUEST.leases))
        cluster.run()
    assert [(type(one), one.request) for one in client.inbox] == [(Failed, 9), (Resumed, 7), (Resumed, 8)] * 2
