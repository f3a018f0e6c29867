"""Tests that a released lease becomes free despite slow disks, restarts and lost messages (S7)."""

from leaderlease.paxos.acceptor import Acceptor, Ceiling, Persist, Record, Respond
from leaderlease.paxos.lease import Value, digest
from leaderlease.paxos.messages import Accept, Accepted, Prepare, Promise, Release, Renew, Renewed, RenewItem
from leaderlease.paxos.proposer import Decision, Vacate, decide
from leaderlease.wire.session import GetRequest, Granted, Leases
from support.core import ALICE, BOB, ballot_of
from support.nodes import KEY, NAME, Cluster, holding, nowhere, of_kind

HELD = Value(1, ALICE, 600_000)


def _release(number: int, value: Value) -> Release:
    return Release(1, KEY, ballot_of(number), digest(value))


def test_lease_can_be_released_before_its_grant_is_persisted() -> None:
    """Two grants and both of their releases arrive before the first write completes."""
    first, second = Value(1, ALICE, 60_000), Value(2, BOB, 60_000)
    acceptor = Acceptor(1, [], 0, 0)
    (persist,) = acceptor.handle("3", Accept(1, KEY, ballot_of(13), first), 0)
    assert isinstance(persist, Persist)
    assert acceptor.release(_release(13, first)) == first
    assert acceptor.handle("3", Accept(1, KEY, ballot_of(14), second), 0) == []
    assert acceptor.release(_release(14, second)) == second

    effects = acceptor.persisted(persist.record, 0)
    (later,) = (effect for effect in effects if isinstance(effect, Persist))
    assert not acceptor.registers[KEY].is_live(0), "the first was released"
    acceptor.persisted(later.record, 0)
    assert acceptor.registers[KEY].value == second
    assert not acceptor.registers[KEY].is_live(0), "the second was released while it waited"


def test_release_of_earlier_grant_does_not_free_later_grant() -> None:
    """A release applies to only one ballot, so a lease accepted under a later ballot remains held."""
    first, second = Value(1, ALICE, 60_000), Value(2, BOB, 60_000)
    acceptor = Acceptor(1, [], 0, 0)
    (persist,) = acceptor.handle("3", Accept(1, KEY, ballot_of(13), first), 0)
    assert isinstance(persist, Persist)
    acceptor.handle("3", Accept(1, KEY, ballot_of(14), second), 0)
    acceptor.release(_release(13, first))
    for effect in acceptor.persisted(persist.record, 0):
        if isinstance(effect, Persist):
            acceptor.persisted(effect.record, 0)
    assert acceptor.registers[KEY].is_live(0)


def test_lease_can_be_released_while_a_promise_is_being_written_to_disk() -> None:
    value = Value(1, ALICE, 60_000)
    acceptor = Acceptor(1, [], 0, 0)
    (persist,) = acceptor.handle("3", Accept(1, KEY, ballot_of(13), value), 0)
    assert isinstance(persist, Persist)
    acceptor.persisted(persist.record, 0)
    asked = acceptor.handle("3", Prepare(1, KEY, ballot_of(14), ALICE.nonce), 0)
    assert acceptor.release(_release(13, value)) == value
    (reply,) = acceptor.persisted(asked[0].record, 0)  # type: ignore[union-attr]
    assert isinstance(reply, Respond)
    assert isinstance(reply.reply, Promise)
    assert not acceptor.registers[KEY].is_live(0)


def _released() -> Acceptor:
    """Return an acceptor on which a ten-minute lease is released in memory but not yet on disk."""
    acceptor = Acceptor(1, [], 0, 0)
    (persist,) = acceptor.handle("3", Accept(1, KEY, ballot_of(13), HELD), 0)
    assert isinstance(persist, Persist)
    acceptor.persisted(persist.record, 0)
    assert acceptor.release(_release(13, HELD)) == HELD
    return acceptor


def test_s7_lease_stays_free_after_restart_if_release_was_persisted() -> None:
    (note,) = _released().notes(10)
    assert note == Record(KEY, ballot_of(13), ballot_of(13), HELD, released=True)
    restarted = Acceptor(1, [note], 0, 5_000)
    assert restarted.registers[KEY].remaining_ms(5_000) == 0
    assert restarted.notes(10) == [], "it is on the disk already"
    (persist, _) = restarted.handle("4", Prepare(1, KEY, ballot_of(24), BOB.nonce), 5_000)
    assert persist == Persist(Record(KEY, ballot_of(24), ballot_of(13), HELD, released=True)), (
        "the released flag must be kept"
    )


def test_s7_released_lease_cannot_be_renewed_after_restart() -> None:
    """A renewal that was in flight during the release can arrive after the restart."""
    restarted = Acceptor(1, _released().notes(10), 0, 5_000)
    renew = Renew(1, 9, "3", 1, (RenewItem(KEY, 1, digest(HELD)),))
    assert restarted.renew(renew, 5_000) == Renewed(9, nacked=(0,))
    assert not restarted.registers[KEY].is_live(5_000)


def test_s7_permanent_lock_stays_held_even_if_its_record_is_marked_as_released() -> None:
    """Only a durable value without a holder releases a permanent lock."""
    never = Value(1, ALICE, None)
    restarted = Acceptor(1, [Record(KEY, ballot_of(13), ballot_of(13), never, released=True)], 0, 5_000)
    assert restarted.registers[KEY].is_live(5_000)


def test_s7_release_record_never_overwrites_newer_value() -> None:
    """The new holder's value is being written. A release record written after it would restore the old value."""
    acceptor = _released()
    (persist,) = acceptor.handle("4", Accept(1, KEY, ballot_of(24), Value(2, BOB, 1_000)), 0)
    assert acceptor.notes(10) == []
    assert isinstance(persist, Persist)
    acceptor.persisted(persist.record, 0)
    assert acceptor.notes(10) == [], "the release is obsolete once Bob's value is durable"
    assert acceptor.unnoted == {}


def test_s7_acceptor_stores_a_released_lease_as_held_when_it_accepts_it_again() -> None:
    """The Accept restarts the lease timer, so the lease must still be considered held after a node restart."""
    acceptor = _released()
    assert acceptor.notes(10)
    (persist,) = acceptor.handle("3", Accept(1, KEY, ballot_of(13), HELD), 0)
    assert persist == Persist(Record(KEY, ballot_of(13), ballot_of(13), HELD))
    assert isinstance(persist, Persist)
    assert acceptor.persisted(persist.record, 0) == [Respond("3", Accepted(KEY, ballot_of(13)))]
    assert acceptor.registers[KEY].is_live(0)
    renew = Renew(1, 9, "3", 1, (RenewItem(KEY, 1, digest(HELD)),))
    assert acceptor.renew(renew, 0) == Renewed(9, nacked=(0,)), "a released ballot must not be renewed"


def test_s20_acceptor_reports_a_release_to_every_ballot_of_its_nonce() -> None:
    acceptor = _released()
    acceptor.persisted(Ceiling(100), 0)
    for ballot in (ballot_of(24), ballot_of(34)):
        answer, *_ = acceptor.handle("4", Prepare(1, KEY, ballot, ALICE.nonce), 0)
        assert answer == Respond("4", Promise(KEY, ballot, ballot_of(13), HELD, released=True))


def test_s7_released_lease_is_available_immediately_after_all_nodes_restart() -> None:
    cluster = Cluster()
    holding(cluster, duration_ms=600_000).release(ALICE)
    cluster.run(1_000)
    for member in (1, 2, 3):
        cluster.crash(member)
    for member in (1, 2, 3):
        cluster.restart(member)
    bob = cluster[2].client("bob")
    bob.acquire(BOB)
    cluster.run(100)
    assert [granted.term for granted in bob.got(Granted)] == [2]


def test_s7_release_is_not_persisted_when_lease_is_quickly_reacquired() -> None:
    cluster = Cluster()
    holding(cluster).release(ALICE)
    cluster.run(10)
    holding(cluster, member=2, who=BOB)
    cluster.run(1_000)
    assert [cluster[member].disk.records[KEY].released for member in (1, 2, 3)] == [False] * 3
    cluster.restart(1)
    assert cluster[1].is_live()


def _missed_by_two() -> Cluster:
    """Return a cluster in which node 1 knows that the lease was released, node 2 does not, and node 3 is down."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=600_000)
    cluster.loses = of_kind(Release)
    alice.release(ALICE)
    cluster.run(1_000)
    cluster.loses = nowhere
    cluster.crash(3)
    assert [cluster[member].is_live() for member in (1, 2)] == [False, True]
    return cluster


def test_s7_node_learns_of_a_missed_release_during_the_next_election() -> None:
    """Node 1's promise reports the release, so node 2 immediately stops treating the lease as held."""
    cluster = _missed_by_two()
    # With the next ballot, the election would have no phase 1.
    cluster[1].leases.next_ballots.clear()
    bob = cluster[1].client("bob")
    bob.acquire(BOB)
    cluster.run(100)
    assert [granted.term for granted in bob.got(Granted)] == [2]


def test_s7_node_learns_of_a_missed_release_during_the_next_quorum_read() -> None:
    cluster = _missed_by_two()
    watcher = cluster[1].client("watcher")
    watcher.tell(GetRequest(7, NAME))
    cluster.run(100)
    ((info,),) = [answer.items for answer in watcher.got(Leases)]
    assert (info.state, info.term) == ("vacant", 1)
    assert not cluster[2].is_live()


def test_s7_restarted_node_learns_of_a_missed_release_from_its_peers() -> None:
    """Node 3 has the grant on disk, so it considers the lease held until it syncs with a peer."""
    cluster = Cluster()
    alice = holding(cluster, duration_ms=600_000)
    cluster.crash(3)
    alice.release(ALICE)
    cluster.run(10)
    cluster.restart(3)
    cluster.run(10)
    assert cluster[3].holder() == "alice"
    assert not cluster[3].is_live()


def test_h23_non_holder_can_free_permanent_lock_but_not_timed_lease() -> None:
    """A lease with a duration must expire instead, so that its holder has time to stop (S7)."""
    intent = Vacate(ALICE.nonce, is_holder=False)
    assert decide(intent, Value(1, ALICE, 1_000)) is None
    assert decide(intent, Value(1, ALICE, None)) == Decision(Value(1, None, None), True)
