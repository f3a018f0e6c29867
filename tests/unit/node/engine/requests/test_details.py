"""What a node remembers for ``why``: refused candidates, and the time without a leader."""

import msgspec

from leaderlease.errors import Refusal
from leaderlease.node.engine.requests.refusals import KEPT_MS, LEASES_MAX, TEXT_CHARS_MAX, Refusals
from leaderlease.paxos.lease import Holder
from leaderlease.wire import session as wire
from support.nodes import ALICE, NAME, Cluster, declare, holding, renew_for

BOB = Holder("bob", "uid-bob", "b" * 32)


def details(cluster: Cluster, member: int = 1) -> wire.Details:
    client = cluster[member].client()
    client.tell(wire.DetailsRequest(1, NAME))
    cluster.run(10)
    (answer,) = client.inbox
    return answer


def gaps(cluster: Cluster, member: int = 1) -> list[int | None]:
    return [one.leaderless_ms for one in details(cluster, member).transitions if one.holder is not None]


def test_refused_candidate_is_reported_until_it_is_admitted() -> None:
    cluster = Cluster()
    declare(cluster, wire.Spec(60_000, identities=(ALICE.name,)))
    holding(cluster)
    client = cluster[1].client()
    client.acquire(BOB)
    cluster.run(10)
    (refused,) = details(cluster).applicants
    assert (refused.identity, refused.pod_uid, refused.refusal) == ("bob", "uid-bob", client.got(wire.Failed)[0].text)
    declare(cluster, wire.Spec(60_000))
    client.acquire(BOB)
    cluster.run(10)
    assert details(cluster).applicants == (wire.Applicant("bob", "uid-bob"),)
    declare(cluster, wire.Spec(60_000, identities=(ALICE.name,)))
    assert [bool(one.refusal) for one in details(cluster).applicants] == [True]


NO = Refusal("NotAdmitted", "no")


def test_refusals_are_bounded_in_number_and_age() -> None:
    now_ms = 0
    refusals = Refusals(lambda: now_ms)
    for number in range(LEASES_MAX + 1):
        refusals.add(f"a/{number}", BOB, NO)
    assert (len(refusals.of("a/0")), len(refusals.of("a/1"))) == (0, 1)
    for number in range(100):
        refusals.add("a/1", Holder(str(number), "", BOB.nonce), NO)
    assert [one.identity for one in refusals.of("a/1")] == [str(n) for n in range(100 - wire.CANDIDATES_SHOWN, 100)]
    now_ms += KEPT_MS
    assert refusals.of("a/1") == ()


def test_refusal_of_an_endpoint_is_plain_and_bounded_until_its_own_pod_withdraws_it() -> None:
    cluster = Cluster()
    client = cluster[1].client()
    client.tell(wire.NoteRefusalRequest(1, NAME, wire.EndpointRefusal("web\x1b", "uid", *["a\n" * 9_000] * 4)))
    client.tell(wire.NoteRefusalRequest(2, NAME, wire.EndpointRefusal("web\x1b", "another-uid")))
    answer = details(cluster)
    (refusal,) = answer.endpoint_refusals
    *texts, _ = msgspec.structs.astuple(refusal)
    assert all(text.isprintable() and 0 < len(text) <= TEXT_CHARS_MAX for text in texts)
    assert answer.applicants == ()
    client.tell(wire.NoteRefusalRequest(3, NAME, wire.EndpointRefusal("web\x1b", "uid")))
    assert details(cluster).endpoint_refusals == ()


def test_refusals_of_endpoints_are_bounded_in_number_and_age() -> None:
    now_ms = 0
    refusals = Refusals(lambda: now_ms)
    for number in range(100):
        refusals.note(NAME, wire.EndpointRefusal(str(number), code="Malformed"))
    assert len(refusals.of_endpoints(NAME)) == wire.CANDIDATES_SHOWN
    now_ms += KEPT_MS
    assert refusals.of_endpoints(NAME) == ()


def test_details_need_a_majority() -> None:
    cluster = Cluster()
    cluster.crash(2)
    cluster.crash(3)
    client = cluster[1].client()
    client.tell(wire.DetailsRequest(1, NAME))
    cluster.run(1_000)
    assert [one.code for one in client.got(wire.Failed)] == ["quorum"]


def test_time_without_a_leader_counts_from_the_release() -> None:
    cluster = Cluster()
    holding(cluster).release(ALICE)
    cluster.run(700)
    holding(cluster, who=BOB)
    assert gaps(cluster) == [None, 700]


def test_time_without_a_leader_counts_from_the_last_renewal_of_an_expired_lease() -> None:
    cluster = Cluster()
    renew_for(cluster, holding(cluster, duration_ms=1_000), 900, period_ms=300)
    cluster.run(2_000)
    *_, expiry = details(cluster).transitions
    holding(cluster, who=BOB)
    *_, grant = details(cluster).transitions
    assert grant.at_ms - (expiry.at_ms - expiry.silent_ms) == grant.leaderless_ms
    assert gaps(cluster) == [None, 2_310]


def test_time_without_a_leader_is_unknown_to_a_node_that_has_restarted_since() -> None:
    cluster = Cluster()
    client = holding(cluster)
    client.release(ALICE)
    cluster.run(700)
    cluster.crash(2)
    cluster.restart(2)
    cluster.run(100)
    holding(cluster, who=BOB)
    assert (gaps(cluster, 1), gaps(cluster, 2)) == ([None, 800], [None])


def test_lock_delay_has_the_time_since_the_last_renewal_unless_a_restart_has_started_the_timer() -> None:
    def read(member: int) -> wire.LeaseInfo:
        client = cluster[member].client()
        client.tell(wire.GetRequest(1, NAME))
        cluster.run(10)
        (info,) = client.got(wire.Leases)[0].items
        return info

    cluster = Cluster()
    declare(cluster, wire.Spec(1_000, lock_delay_ms=20_000))
    renew_for(cluster, holding(cluster, duration_ms=1_000), 900, period_ms=300)
    assert read(1).silent_ms is None
    cluster.run(5_000)
    assert [read(member).silent_ms for member in (1, 2)] == [5_310, 5_320]

    for member in (2, 3):
        cluster.crash(member)
    cluster.run(25_000)
    for member in (2, 3):
        cluster.restart(member)
    cluster.run(8_000)
    assert [(read(member).is_in_lock_delay, read(member).silent_ms) for member in (1, 2)] == [(True, None)] * 2
