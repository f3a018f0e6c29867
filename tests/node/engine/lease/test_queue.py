"""Grants and the queue of a node (``node/engine/lease/queue.py``): who is told that it holds."""

import pytest

from leaderlease.node.engine.core.driver import ATTEMPT_MAX_MS
from leaderlease.node.engine.core.reads import READ_MAX_MS
from leaderlease.node.engine.lease import queue, releases
from leaderlease.node.engine.lease.events import ReleaseQueued
from leaderlease.node.engine.lease.state import PendingRelease, ReleaseKind
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Holder, Value
from leaderlease.paxos.messages import Accept, Accepted, Chosen, Peek, Peeked, Prepare, Promise, Renew
from leaderlease.wire.session import CancelRequest, Denied, Failed, Granted, LeaseConfirmed, Lost
from support.core import ALICE, BOB, CHARLIE
from support.nodes import (
    KEY,
    NAME,
    Cluster,
    between,
    holding,
    lease_at,
    nowhere,
    of_kind,
    reacquire,
    refuse_renewals_at,
    wake,
)
from support.traffic import Traffic

# --- grants ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("is_waiting", [True, False])
def test_h13_nobody_is_granted_what_no_majority_has_accepted(is_waiting: bool) -> None:
    """R6, R7: the Accepts were sent and one member took them; the time ran out, and that is no yes."""
    cluster = Cluster()
    alice = cluster[1].client("alice")
    cluster.loses = of_kind(Accept, source="1")
    alice.acquire(ALICE, is_waiting=is_waiting, duration_ms=60_000)
    cluster.run(2 * ATTEMPT_MAX_MS)
    assert cluster[1].holder() == "alice"
    assert not alice.got(Granted)


def test_h16_a_grant_names_the_message_before_its_round_and_not_a_later_one() -> None:
    """R6: her keepalive came while the acceptances were under way: no round followed it."""
    cluster = Cluster()
    alice = cluster[1].client("alice")
    cluster.holds = of_kind(Accepted, target="1")
    alice.acquire(ALICE)
    cluster.run(100)
    assert alice.keepalive() == 2
    cluster.run(100)
    cluster.let_through()
    cluster.run()
    assert [granted.seq for granted in alice.got(Granted)] == [1]


def test_h16_a_take_over_that_succeeds_at_once_names_the_keepalive_that_it_followed() -> None:
    """R6: and none that the client never sent."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    refuse_renewals_at(cluster, 2, 3)
    cluster[1].driver.proposer.observe(Ballot(50, "3", 1))
    seq = alice.keepalive()
    cluster.run()
    assert [kept.seq for kept in alice.got(LeaseConfirmed)] == [seq]


def test_h18_a_node_that_is_asked_to_go_on_with_a_term_grants_no_other() -> None:
    """R6, R7: Alice believed term 1 until it ran out; whoever asks for her with that term gets no second one."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    alice.cut()
    cluster.run(2_000)
    bob = cluster[1].client("bob")
    bob.acquire(BOB)
    cluster.run(100)
    bob.release(BOB)
    cluster.run(100)
    late = cluster[2].client("alice, late")
    late.acquire(ALICE, held_term=1)
    cluster.run(100)
    assert not late.got(Granted)
    assert late.got(Denied), "and however long it would have waited, it hears so"


def test_h18_a_take_over_wins_no_other_term() -> None:
    """R6, R7: Alice's node was cut off while her term ended and Bob's began and ended; it goes on for nobody."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    cluster.loses = between("12", "13")
    cluster.run(1_500)
    bob = cluster[2].client("bob")
    bob.acquire(BOB)
    cluster.run(100)
    assert bob.got(Granted)[0].term == 2
    bob.release(BOB)
    cluster.run(100)
    cluster.loses = of_kind(Chosen)
    alice.keepalive()
    cluster.run(1_000)
    assert [lost.nonce for lost in alice.got(Lost)] == [ALICE.nonce]
    assert not [accepted for accepted in (cluster[n].holder() for n in (2, 3)) if accepted == "alice"]


def test_h35_who_asks_for_its_own_lease_is_not_held_up_by_the_guard_of_its_own_node() -> None:
    """R1: Alice's connection was cut, and she asks again at the same node: the guard there is her own."""
    cluster = Cluster()
    holding(cluster, duration_ms=1_000).cut()
    cluster[1].client("bob").acquire(BOB)
    again = cluster[1].client("alice, again")
    again.acquire(ALICE)
    cluster.run(10)
    assert [granted.term for granted in again.got(Granted)] == [1]


def test_h35_who_asks_for_its_own_lease_passes_guards_that_its_node_has_only_heard_of() -> None:
    """R1: node 2 lost the Accept and heard who was chosen; Bob waits there, held off, and Alice need not."""
    cluster = Cluster()
    cluster.loses = of_kind(Accept, target="2")
    holding(cluster, duration_ms=60_000).cut()
    bob = cluster[2].client("bob")
    bob.acquire(BOB)
    cluster.run(100)
    again = cluster[2].client("alice, again")
    cluster.loses = nowhere
    again.acquire(ALICE)
    cluster.run(10)
    assert [granted.term for granted in again.got(Granted)] == [1]
    assert not bob.got(Granted)


def test_the_holder_among_the_candidates_goes_first_when_a_majority_names_it_r1() -> None:
    """R1: its own node had not even heard of it: Bob's attempt there meets the guards, and names whom to ask for."""
    cluster = Cluster()
    cluster.loses = of_kind(Accept, Chosen, target="2")
    holding(cluster, duration_ms=60_000).cut()
    bob, again = cluster[2].client("bob"), cluster[2].client("alice, again")
    cluster.loses = nowhere
    bob.acquire(BOB)
    again.acquire(ALICE)
    cluster.run(500)
    assert [granted.term for granted in again.got(Granted)] == [1]
    assert not bob.got(Granted)


def test_one_attempt_of_a_lease_at_a_time_r3() -> None:
    """R3: a second candidate, a keepalive and a timer while the first attempt is under way start no ballot."""
    cluster = Cluster()
    alice, bob = cluster[1].client("alice"), cluster[1].client("bob")
    cluster.holds = of_kind(Promise, target="1")
    alice.acquire(ALICE)
    cluster.run(10)
    bob.acquire(BOB)
    wake(cluster)
    cluster.run(100)
    assert cluster[1].driver.stats.ballots_started == 1


def test_one_take_over_of_a_lease_at_a_time_r3() -> None:
    """R3: the second keepalive finds it under way."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    refuse_renewals_at(cluster, 2, 3)
    cluster[1].driver.proposer.observe(Ballot(50, "3", 1))
    cluster.holds = of_kind(Accepted, target="1")
    alice.keepalive()
    cluster.run(10)
    before = cluster[1].driver.stats.ballots_started
    reacquire(cluster)
    wake(cluster)
    cluster.run(10)
    assert cluster[1].driver.stats.ballots_started == before


# --- the queue ---------------------------------------------------------------------------------------------------


def test_h8_a_majority_that_guards_another_is_a_no() -> None:
    """R1: who takes no for an answer gets it from a majority, and no ballot is spent on it."""
    cluster = Cluster()
    holding(cluster, duration_ms=1_000)
    before = sum(cluster[n].driver.stats.ballots_started for n in (1, 2, 3))
    bob = cluster[2].client("bob")
    bob.acquire(BOB, is_waiting=False)
    cluster.run(100)
    (answer,) = bob.got(Denied)
    assert (answer.holder.name, answer.term) == ("alice", 1)
    assert 0 < answer.retry_after_ms <= 1_001
    assert sum(cluster[n].driver.stats.ballots_started for n in (1, 2, 3)) == before


def test_a_live_guard_of_the_own_node_spares_ballots() -> None:
    """H8: a candidate that waits behind a holder starts none; it would only be refused."""
    cluster = Cluster()
    holding(cluster, duration_ms=60_000)
    cluster[2].client("bob").acquire(BOB)
    cluster.run(5_000)
    assert cluster[2].driver.stats.ballots_started == 0


def test_guards_that_refused_an_attempt_are_waited_for() -> None:
    """H8: node 2 knew nothing of Alice; after one refusal it starts no ballot before her guards may have ended."""
    cluster = Cluster()
    cluster.loses = lambda source, target, message: target == "2"
    holding(cluster, duration_ms=5_000)
    cluster.loses = of_kind(Renew, Chosen, target="2")
    bob = cluster[2].client("bob")
    bob.acquire(BOB)
    cluster.run(4_000)
    assert cluster[2].driver.stats.ballots_started == 1
    cluster.run(3_000)
    assert bob.got(Granted)


def test_a_ballot_that_was_preempted_is_tried_again_after_a_pause() -> None:
    """R3: another's higher promise is no answer to the candidate, and no reason to ask without a pause."""
    cluster = Cluster()
    for member in (2, 3):
        cluster[member].driver.on_message("3", Prepare(1, KEY, Ballot(30, "3", 1), ""))
    cluster.run()
    alice = cluster[1].client("alice")
    alice.acquire(ALICE)
    cluster.run()
    assert not alice.got(Granted)
    cluster.run(100)
    assert [granted.term for granted in alice.got(Granted)] == [1]
    assert cluster[1].driver.stats.ballots_started == 2


@pytest.mark.parametrize("is_prepared", [True, False])
def test_a_refused_accept_does_not_wait_for_a_member_that_is_down(is_prepared: bool) -> None:
    """The next ballot follows after a short pause, and not after the limit for slow disks."""
    cluster = Cluster()
    if is_prepared:
        holding(cluster, duration_ms=1_000).release(ALICE)
        cluster.run(100)
    cluster.crash(3)
    cluster.holds = of_kind(Accept)
    bob = cluster[1].client("bob")
    bob.acquire(BOB)
    cluster.run()
    cluster[2].driver.on_message("2", Prepare(1, KEY, Ballot(30, "2", 1), ""))
    cluster.let_through()
    cluster.run(100)
    assert bob.got(Granted)


def test_h35_who_does_not_wait_hears_that_the_outcome_is_unknown() -> None:
    """R6: its Accepts may have been taken: neither yes nor no, and the queue forgets the request."""
    cluster = Cluster()
    alice = cluster[1].client("alice")
    cluster.loses = of_kind(Accepted, target="1")
    alice.acquire(ALICE, is_waiting=False)
    cluster.run(2 * ATTEMPT_MAX_MS)
    assert [answer.code for answer in alice.got(Failed)] == ["unknown"]
    assert alice.session.waits == {}


def test_without_a_majority_no_ballot_is_started_and_who_does_not_wait_hears_so() -> None:
    """R6: nobody could win it."""
    cluster = Cluster()
    for member in "23":
        cluster[1].driver.peer_changed(member, False)
    alice = cluster[1].client("alice")
    alice.acquire(ALICE, is_waiting=False)
    cluster.run(100)
    assert [answer.code for answer in alice.got(Failed)] == ["quorum"]
    assert cluster[1].driver.stats.ballots_started == 0


def test_a_lock_without_an_end_that_was_completed_is_announced_r7() -> None:
    """R7: the node that completes another node's grant announces it to all nodes, including that one."""
    cluster = Cluster()
    for member, who in (("1", ALICE), ("3", CHARLIE)):
        ballot = Ballot(int(member), member, 1)
        cluster[member].driver.on_message(member, Accept(1, KEY, ballot, Value(1, who, None)))
    cluster.run()
    heard = Traffic(cluster, of_kind(Chosen))
    bob = cluster[2].client("bob")
    bob.acquire(BOB, duration_ms=None)
    cluster.run(100)
    assert not bob.got(Granted)
    assert heard.targets == ["1", "3"]
    assert [chosen.value for chosen in heard.messages] == [Value(1, CHARLIE, None)] * 2
    assert cluster[2].driver.chosen.views[NAME].holder == CHARLIE


def test_candidates_of_one_lease_and_what_waits_for_its_attempt_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """R9: a stalled lease costs a bounded queue, and who is one too many hears so."""
    monkeypatch.setattr(queue, "WAITERS_MAX", 2)
    monkeypatch.setattr(releases, "PENDING_RELEASES_MAX", 1)
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    names = [cluster[1].client(f"candidate {number}") for number in range(3)]
    for number, client in enumerate(names):
        client.acquire(Holder(f"c{number}", "", f"{number:032x}"))
    cluster.run()
    assert [len(client.got(Failed)) for client in names] == [0, 0, 1]
    cluster.loses = of_kind(Prepare)
    told: list[str] = []
    for _ in range(3):
        caller = cluster[1].leases.caller(lambda term, code, text: told.append(code))
        cluster[1].leases.take(KEY, ReleaseQueued(PendingRelease(BOB.nonce, ReleaseKind.RELEASED, caller)))
    assert told == ["unknown"], "one has its ballot, one waits"
    assert not alice.got(Lost)


def test_a_candidate_that_left_is_not_asked_for() -> None:
    """H8: it cancelled while it waited: the next one gets the lease, and no term goes by."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    bob, charlie = cluster[1].client("bob"), cluster[1].client("charlie")
    request = bob.acquire(BOB)
    charlie.acquire(CHARLIE)
    bob.tell(CancelRequest(request))
    assert [who.holder.name for who in lease_at(cluster).queue] == ["charlie"]
    alice.release(ALICE)
    cluster.run(100)
    assert [granted.term for granted in charlie.got(Granted)] == [2]


def test_a_candidate_whose_connection_is_cut_does_not_wait_any_more() -> None:
    """H35: nobody would hear of the grant."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    bob, charlie = cluster[1].client("bob"), cluster[1].client("charlie")
    bob.acquire(BOB)
    charlie.acquire(CHARLIE)
    bob.cut()
    alice.release(ALICE)
    cluster.run(100)
    assert [granted.term for granted in charlie.got(Granted)] == [2]


def test_a_prepared_vacancy_that_another_ballot_overtook_is_dropped() -> None:
    """R3: its promises are worth nothing any more."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    alice.release(ALICE)
    cluster.run(100)
    assert lease_at(cluster).prepared is not None
    cluster[2].client("bob").acquire(BOB)
    cluster.run(100)
    assert lease_at(cluster).prepared is None


def test_no_peek_and_no_ballot_follows_an_answer_that_came_too_late() -> None:
    """H16: a read that was given up counts for nothing when its answers come."""
    cluster = Cluster()
    holding(cluster, duration_ms=1_000)
    bob = cluster[2].client("bob")
    cluster.holds = of_kind(Peeked, target="2")
    bob.acquire(BOB, is_waiting=False)
    cluster.run(READ_MAX_MS)
    assert [type(answer) for answer in bob.inbox] == [Failed]
    sent = Traffic(cluster, of_kind(Peek, Prepare, source="2"))
    cluster.let_through()
    cluster.run(10)
    assert [type(answer) for answer in bob.inbox] == [Failed]
    assert sent.messages == []


def test_a_candidate_that_is_tried_for_is_answered_by_that_attempt_alone() -> None:
    """A read that began before the release comes back after it: bob is the successor by then, and is not denied."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=1_000)
    bob = cluster[1].client("bob")
    cluster.holds = lambda source, target, message: isinstance(message, Peeked | Accepted)
    bob.acquire(BOB, is_waiting=False)
    cluster.run(1)
    alice.release(ALICE, successor="bob")
    cluster.run(1)
    cluster.let_through()
    cluster.run(10)
    assert [granted.term for granted in bob.got(Granted)] == [2]
    assert not bob.got(Denied)
