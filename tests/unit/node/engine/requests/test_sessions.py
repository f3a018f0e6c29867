"""Tests for client requests and their replies."""

from typing import Any

import pytest

from leaderlease.node.engine.core.driver import ATTEMPT_TIMEOUT_MS
from leaderlease.node.engine.grants import declarations as specs
from leaderlease.node.engine.requests import admission, queries
from leaderlease.node.engine.requests.auth import Principal
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Holder
from leaderlease.paxos.messages import Accept, Peeked, Renew, Renewed, SyncPage
from leaderlease.wire.session import (
    AcquireRequest,
    DeclareRequest,
    Done,
    Failed,
    GetRequest,
    GoAway,
    Granted,
    KeepAlive,
    ListRequest,
    Spec,
    StepDownRequest,
    Transition,
    Verified,
    VerifyRequest,
    WatchRequest,
)
from leaderlease.wire.session import Leases as LeasesAnswer
from support.core import ALICE, BOB, CHARLIE
from support.nodes import KEY, NAME, Client, Cluster, between, holding, nowhere, of_kind, reacquire


def _declare(cluster: Cluster, spec: Spec | None, member: int = 1) -> list[tuple[int, str]]:
    ends: list[tuple[int, str]] = []
    cluster[member].sessions.declarations.declare(NAME, spec, lambda term, code, text: ends.append((term, code)))
    cluster.run(100)
    return ends


def _codes(client: Client) -> list[str]:
    return [answer.code for answer in client.got(Failed)]


def _strict(cluster: Cluster) -> None:
    """Disable automatic declarations on all nodes."""
    for member in (1, 2, 3):
        cluster[member].sessions.declarations.is_automatic = False


# --- tokens and reads --------------------------------------------------------------------------------------------


def _verify(cluster: Cluster, member: int, term: int) -> list[Any]:
    asker = cluster[member].client("resource")
    asker.tell(VerifyRequest(1, NAME, term))
    cluster.run(1_000)
    return asker.inbox


def test_h21_term_that_only_one_of_the_answering_members_can_get_is_neither_confirmed_nor_denied() -> None:
    cluster = Cluster()
    cluster.loses = of_kind(Accept, SyncPage, source="1", target="2")
    holding(cluster)
    cluster.crash(3)
    (answer,) = _verify(cluster, 1, 1)
    assert (type(answer), answer.code) == (Failed, "quorum")
    assert _verify(cluster, 1, 2) == [Verified(1, False, 1)]


@pytest.mark.parametrize("duration_ms", [60_000, None])
def test_s19_verify_and_get_confirm_a_holder_whose_node_is_out_of_reach(duration_ms: int | None) -> None:
    cluster = Cluster()
    cluster.loses = between("13")
    cluster[1].driver.peer_changed("3", False)
    cluster[3].driver.peer_changed("1", False)
    for name, request in (("shop/a", VerifyRequest(1, "shop/a", 1)), ("shop/b", GetRequest(1, "shop/b"))):
        holding(cluster, duration_ms=duration_ms, name=name)
        asker = cluster[3].client("resource")
        asker.tell(request)
        cluster.run(100)
        (answer,) = asker.inbox
        assert answer.is_current if name == "shop/a" else answer.items[0].state == "held"


def test_s19_verify_confirms_a_holder_whose_new_ballot_has_reached_only_one_member() -> None:
    cluster = Cluster()
    holding(cluster)
    cluster.crash(3)
    cluster.loses = of_kind(Accept, source="1")
    reacquire(cluster)
    cluster.run()
    assert _verify(cluster, 2, 1) == [Verified(1, True, 1)]


def test_h21_verify_retries_while_members_disagree() -> None:
    """The first read finds the holder's new ballot only partially accepted, so the reply is based on a later read."""
    cluster = Cluster()
    holding(cluster)
    cluster.holds = of_kind(Accept)
    reacquire(cluster)
    cluster.run(10)
    held, cluster.held = cluster.held, []
    for source, target, message in held[:1]:
        cluster[target].driver.on_message(source, message)
    asker = cluster[3].client("resource")
    cluster.holds = lambda source, target, message: isinstance(message, Peeked) and source in "12" and source != target
    asker.tell(VerifyRequest(1, NAME, 1))
    cluster.run(1)
    answers, cluster.held = cluster.held, []
    cluster.holds = nowhere
    # The first read sees the old ballot on node 3 and the new one on another node. Then the other Accepts arrive.
    cluster.held = [one for one in answers if one[2].accepted != cluster[3].register().accepted]
    assert cluster.held
    cluster[3].driver.peer_changed({"1": "2", "2": "1"}[cluster.held[0][0]], False)
    cluster.let_through()
    cluster.run(1)
    assert not asker.inbox
    cluster.held = held[1:]
    cluster.let_through()
    cluster.run(100)
    assert asker.inbox == [Verified(1, True, 1)]


def test_h21_term_of_released_lock_fails_verification() -> None:
    """The tombstone of a permanent lock still contains the term of the last holder (R7)."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=None)
    alice.release(ALICE)
    cluster.run(100)
    assert _verify(cluster, 2, 1) == [Verified(1, False, 1)]


def test_h21_verify_get_and_step_down_requests_fail_without_majority() -> None:
    """A node must not answer from its local register alone."""
    cluster = Cluster()
    holding(cluster)
    cluster.crash(1)
    cluster.crash(3)
    assert [answer.code for answer in _verify(cluster, 2, 1)] == ["quorum"]
    asker = cluster[2].client("somebody")
    asker.tell(GetRequest(1, NAME))
    asker.tell(StepDownRequest(2, NAME, ""))
    cluster.run(1_000)
    assert _codes(asker) == ["quorum", "quorum"]


def test_h21_get_request_reports_the_current_state_holder_and_term_of_a_lease() -> None:
    """A vacant lease has a term but no holder, so a step-down request for it fails."""
    cluster = Cluster()
    alice, asker = holding(cluster), cluster[3].client("somebody")

    def read() -> tuple[str, Holder | None, int]:
        asker.inbox.clear()
        asker.tell(GetRequest(1, NAME))
        cluster.run(1_000)
        ((info,),) = (answer.items for answer in asker.got(LeasesAnswer))
        return info.state, info.holder, info.term

    assert read() == ("held", ALICE, 1)
    value = cluster[1].register().value
    assert value is not None
    for member in ("2", "3"):
        cluster[member].driver.on_message(member, Accept(1, KEY, Ballot(20 + int(member), member, 1), value))
    cluster.run()
    assert read() == ("in transition", ALICE, 1)
    reacquire(cluster)
    cluster.run(1_000)
    assert read() == ("held", ALICE, 1)
    alice.release(ALICE)
    cluster.run()
    assert read() == ("vacant", None, 1)
    asker.tell(StepDownRequest(2, NAME, ""))
    cluster.run(1_000)
    assert _codes(asker) == ["not_holder"]


def test_h19_holder_nonce_is_hidden_from_other_pods() -> None:
    """Only the nonce identifies the holder, so replies, lists and watches must omit it."""
    cluster = Cluster()
    alice = holding(cluster)
    pod = Client(cluster[2], "pod")
    pod.session.principal = Principal(False, "shop", "sa", "pod-1", "uid-1")
    pod.tell(GetRequest(1, NAME))
    pod.tell(ListRequest(2, "shop/"))
    pod.tell(WatchRequest(3, NAME, True))
    pod.tell(AcquireRequest(4, 1, NAME, Holder("pod-1", "uid-1", "f" * 32), 60_000, False))
    cluster.run(1_000)
    alice.release(ALICE)
    alice.acquire(BOB)
    cluster.run(1_000)
    answers = [one.holder for answer in pod.got(LeasesAnswer) for one in answer.items]
    events = [one.holder for one in pod.got(Transition) if one.holder is not None]
    denied = [one.holder for one in pod.inbox if type(one).__name__ == "Denied"]
    assert [len(answers), len(events), len(denied)] == [2, 2, 1]
    assert {(holder.name in ("alice", "bob"), holder.nonce) for holder in answers + events + denied} == {(True, "")}


# --- admission ---


def test_request_to_acquire_an_undeclared_lease_is_rejected() -> None:
    """The second request is rejected based on the cached result of the first lookup."""
    cluster = Cluster()
    _strict(cluster)
    alice = cluster[1].client("alice")
    for _ in range(2):
        alice.acquire(ALICE)
        cluster.run(100)
    assert _codes(alice) == ["refused", "refused"]
    assert not alice.got(Granted)


def test_declaring_a_lease_reports_unknown_outcome_if_no_majority_accepts_it() -> None:
    """The Accept messages are lost, so the node must not report success (R6, H21)."""
    cluster = Cluster()
    _strict(cluster)
    cluster.loses = of_kind(Accept)
    ends: list[str] = []
    cluster[1].sessions.declarations.declare(NAME, Spec(1_000), lambda term, code, text: ends.append(code))
    cluster.run(ATTEMPT_TIMEOUT_MS + 10)
    assert ends == []
    cluster.run(60_000)
    assert ends == ["unknown"]


def test_r3_concurrent_declaration_of_same_lease_is_rejected() -> None:
    """A node runs one attempt per register at a time, and starts none without a majority."""
    cluster = Cluster()
    ends: list[tuple[int, str]] = []
    for duration_ms in (1_000, 2_000):
        cluster[1].sessions.declarations.declare(
            NAME, Spec(duration_ms), lambda term, code, text: ends.append((term, code))
        )
    for body in (b"x", b"y"):
        cluster[1].sessions.declarations.write("a/other", body, lambda term, code, text: ends.append((term, code)))
    cluster.run(1_000)
    assert ends == [(0, "unknown"), (0, "unknown"), (1, ""), (1, "")]
    for member in "23":
        cluster[1].driver.peer_changed(member, False)
    assert _declare(cluster, Spec(2_000)) == [(0, "quorum")]


def test_withdrawn_lease_declaration_stays_withdrawn_on_all_nodes_after_a_restart() -> None:
    """A withdrawal writes a tombstone, so the generation keeps increasing and the old value cannot return (R7)."""
    cluster = Cluster()
    _strict(cluster)
    assert _declare(cluster, Spec(1_000)) == [(1, "")]
    cluster.restart(2)
    assert cluster[2].sessions.declarations.declared == {NAME: Spec(1_000)}
    assert _declare(cluster, None) == [(2, "")]
    cluster.restart(3)
    cluster.run(1_000)
    assert [cluster[n].sessions.declarations.declared for n in (1, 2, 3)] == [{}] * 3
    assert _declare(cluster, Spec(2_000)) == [(3, "")]


def test_declaring_lease_removes_it_from_cache_of_undeclared_names(monkeypatch: pytest.MonkeyPatch) -> None:
    """The test also checks that the cache never exceeds ``UNDECLARED_MAX`` entries."""
    monkeypatch.setattr(specs, "UNDECLARED_MAX", 2)
    cluster = Cluster()
    _strict(cluster)
    client = cluster[2].client()
    for number in range(5):
        client.acquire(ALICE, name=f"shop/lease-{number}")
        cluster.run(10)
        assert len(cluster[2].sessions.declarations._undeclared_until_ms) <= 2
    client.acquire(ALICE)
    cluster.run(10)
    _declare(cluster, Spec(1_000))
    assert NAME not in cluster[2].sessions.declarations._undeclared_until_ms
    client.inbox.clear()
    client.acquire(ALICE)
    cluster.run(100)
    assert client.got(Granted)


@pytest.mark.parametrize(
    ("spec", "is_admitted"),
    [
        (Spec(1_000), True),
        (Spec(1_000, identities=("bob",)), True),
        (Spec(1_000, identities=("alice", "charlie")), False),
        (Spec(1_000, mode="Paused"), False),
        (Spec(1_000, mode="ObserveOnly"), False),
    ],
)
def test_candidate_is_admitted_only_if_the_lease_declaration_allows_it(spec: Spec, is_admitted: bool) -> None:
    """The grant uses the declared duration instead of the requested one."""
    cluster = Cluster()
    _declare(cluster, spec)
    bob = cluster[1].client("bob")
    bob.acquire(BOB, duration_ms=77_000)
    cluster.run(100)
    assert [granted.duration_ms for granted in bob.got(Granted)] == ([1_000] if is_admitted else [])
    assert _codes(bob) == ([] if is_admitted else ["refused"])


def test_h19_only_current_holder_can_reacquire_paused_lease() -> None:
    """The holder is identified by its nonce, so another process with the same name is rejected."""
    cluster = Cluster()
    holding(cluster).cut()
    _declare(cluster, Spec(60_000, mode="Paused"))
    again, twin = cluster[2].client("alice, again"), cluster[2].client("alice's twin")
    again.acquire(ALICE, held_term=1)
    twin.acquire(Holder("alice", "", "9" * 32))
    cluster.run(100)
    assert [granted.term for granted in again.got(Granted)] == [1]
    assert _codes(twin) == ["refused"]


def test_new_lease_declaration_applies_to_waiting_candidates_but_not_to_holder() -> None:
    """One candidate is rejected, the other is granted the new duration, and the holder keeps its lease."""
    cluster = Cluster()
    _declare(cluster, Spec(60_000))
    alice = holding(cluster)
    bob, charlie, again = (cluster[1].client(name) for name in ("bob", "charlie", "alice, again"))
    bob.acquire(BOB)
    charlie.acquire(CHARLIE)
    cluster.holds = of_kind(Renew, Renewed)
    again.acquire(ALICE, held_term=1)
    _declare(cluster, Spec(2_000, 500, ("bob",)), member=2)
    assert _codes(charlie) == ["refused"]
    assert _codes(again) == []
    cluster.let_through()
    cluster.run(100)
    again.release(ALICE)
    alice.release(ALICE)
    cluster.run(100)
    assert not charlie.got(Granted)
    (granted,) = bob.got(Granted)
    assert granted.duration_ms == 2_000
    register = cluster[2].register()
    assert register.value is not None
    assert register.value.lock_delay_ms == 500


def test_node_reads_lease_declaration_from_majority_before_rejecting_candidate() -> None:
    """Node 3 missed the lease declaration that admits the candidate.

    Rejections are final, so they must not be based on stale data (H21).
    """
    cluster = Cluster()
    _declare(cluster, Spec(1_000, identities=("alice",)))
    cluster.loses = lambda source, target, message: target == "3"
    _declare(cluster, Spec(1_000, identities=("alice", "bob")))
    cluster.loses = of_kind(SyncPage, target="3")
    bob = cluster[3].client("bob")
    bob.acquire(BOB)
    cluster.run(200)
    assert _codes(bob) == []
    assert bob.got(Granted)


# --- bad input ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("change", "says"),
    [
        ({"name": "no-slash"}, "no-slash"),
        ({"holder": Holder("bob", "", "short")}, "nonce"),
        ({"holder": Holder("", "", "b" * 32)}, "identity"),
        ({"holder": Holder("bob", "u" * 65, "b" * 32)}, "pod_uid"),
        ({"duration_ms": 99}, "duration"),
        ({"duration_ms": -1}, "duration"),
        ({"priority": 1 << 40}, "priority"),
    ],
)
def test_invalid_acquire_request_is_rejected_without_a_ballot(change: dict[str, Any], says: str) -> None:
    """The error describes the problem and is returned before anything is written (R7, H19, H20)."""
    cluster = Cluster()
    client = cluster[1].client()
    fields = {"request": 1, "seq": 1, "name": NAME, "holder": BOB, "duration_ms": 1_000, "is_waiting": True}
    client.tell(AcquireRequest(**{**fields, **change}))
    cluster.run(1_000)
    (answer,) = client.inbox
    assert (answer.code, says in answer.text) == ("invalid", True)
    assert cluster[1].driver.stats.ballots_started == 0


@pytest.mark.parametrize(
    "spec",
    [
        Spec(99),
        Spec(1_000, lock_delay_ms=-1),
        Spec(1_000, lock_delay_ms=1 << 40),
        Spec(1_000, mode="Sometimes"),
        Spec(1_000, identities=("",)),
    ],
)
def test_invalid_lease_declaration_is_rejected(spec: Spec) -> None:
    """Settings are validated when they are declared, not when a candidate first needs them (H20)."""
    cluster = Cluster()
    client = cluster[1].client()
    client.tell(DeclareRequest(1, NAME, spec))
    cluster.run(1_000)
    assert _codes(client) == ["invalid"]
    assert not client.got(Done)


def test_requests_are_subject_to_per_session_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    """The limits apply to pending acquire requests, watches and the page size.

    A request is rejected, not queued, if it exceeds a limit or reuses the ID of a pending request.
    """
    monkeypatch.setattr(admission, "WAITS_MAX", 2)
    monkeypatch.setattr(queries, "WATCHES_MAX", 1)
    monkeypatch.setattr(queries, "PAGE_MAX", 2)
    cluster = Cluster()
    holding(cluster)
    client = cluster[1].client()
    first = client.acquire(BOB)
    cluster.run(10)
    client.tell(AcquireRequest(first, 9, NAME, CHARLIE, 1_000, True))
    client.acquire(CHARLIE)
    cluster.run(10)
    client.acquire(Holder("dave", "", "d" * 32))
    for number in (50, 51):
        client.tell(WatchRequest(number, "shop/", False))
    cluster.run(10)
    refused = [(answer.request, answer.code) for answer in client.got(Failed)]
    assert refused == [(1, "invalid"), (3, "invalid"), (51, "invalid")]
    other = cluster[1].client("other")
    for number in range(3):
        other.acquire(Holder("o", "", f"{number:032x}"), name=f"shop/other-{number}")
        cluster.run(10)
    other.tell(ListRequest(60, "shop/", "", 1_000))
    cluster.run()
    assert [(len(answer.items), answer.after) for answer in other.got(LeasesAnswer)] == [(2, "shop/other-0")]


def test_h35_acquire_request_is_dropped_if_client_disconnects_during_declaration_lookup() -> None:
    cluster = Cluster()
    cluster.holds = of_kind(Peeked)
    gone = cluster[1].client("gone")
    gone.acquire(ALICE)
    cluster.run(10)
    gone.cut()
    cluster.let_through()
    cluster.run(500)
    assert gone.session.waits == {}
    assert [cluster[member].holder() for member in (1, 2, 3)] == ["", "", ""]


def test_watches_are_removed_when_connection_closes() -> None:
    cluster = Cluster()
    client = cluster[1].client()
    client.tell(WatchRequest(1, NAME, True))
    client.cut()
    assert not cluster[1].chosen._watches


def test_h16_grant_acknowledges_the_highest_sequence_number_that_the_client_has_sent() -> None:
    """Keepalives and acquire requests advance the session's sequence number, which never decreases (R6)."""
    cluster = Cluster()
    client = cluster[1].client()
    client.tell(KeepAlive(7))
    client.tell(KeepAlive(3))
    assert client.session.last_seq == 7
    client.tell(AcquireRequest(1, 9, NAME, ALICE, 1_000, True))
    cluster.run()
    assert [granted.seq for granted in client.got(Granted)] == [9]
    client.tell(AcquireRequest(2, 5, "shop/other", BOB, 1_000, True))
    assert client.session.last_seq == 9


def test_session_is_not_redirected_during_its_first_second() -> None:
    """The test also checks that messages for a closed session are discarded (H35)."""
    cluster = Cluster()
    client = cluster[1].client()
    client.session.send_away(cluster.now_ms + 999)
    client.session.send_away(cluster.now_ms + 1_000)
    assert len(client.got(GoAway)) == 1
    client.cut()
    client.session.push(Done(1, 1))
    assert len(client.inbox) == 1
