"""Tests that a compaction removes only vacant leases and never causes a term to be reused (K9)."""

import pytest

from leaderlease.paxos.acceptor import Acceptor, Record
from leaderlease.paxos.ballot import Ballot, first_counter
from leaderlease.paxos.copies import Copy
from leaderlease.paxos.lease import Holder, Value
from leaderlease.paxos.membership import MEMBER_KEY
from leaderlease.paxos.messages import Accept, Copied, FollowRequest, Prepare, Renew
from leaderlease.paxos.reconfiguration import merged, plan
from leaderlease.wire.session import Granted, Spec, Transition, WatchRequest
from leaderlease.wire.session.members import MembersRequest
from support import acceptors
from support.core import ALICE, BOB, ballot_of
from support.nodes import KEY, NAME, Cluster, declare, holding, nowhere, of_kind, prepared_in_advance, renew_for


def _released(cluster: Cluster, who: Holder = ALICE, duration_ms: int | None = 60_000) -> None:
    holding(cluster, 1, duration_ms, who).release(who)
    cluster.run(10)


def _terms_for_bob(cluster: Cluster, member: int = 2) -> list[int]:
    bob = cluster[member].client("bob")
    bob.acquire(BOB, is_waiting=False)
    cluster.run(100)
    return [granted.term for granted in bob.got(Granted)]


def _keeping(cluster: Cluster) -> str:
    """Return the members that have the lease in memory or on the disk."""
    nodes = cluster.nodes.items()
    return "".join(name for name, node in nodes if KEY in node.disk.records or KEY in node.driver.acceptor.registers)


def _compacting(term: int) -> Acceptor:
    """Return an acceptor that stores one released lease and has started a compaction."""
    acceptor = Acceptor(1, [Record(KEY, ballot_of(13), ballot_of(13), Value(term, ALICE), released=True)], 0, 0)
    acceptor.open(2, {}, 0, is_compacting=True)
    return acceptor


@pytest.mark.parametrize("end", ["released", "expired", "unlocked"])
def test_k9_vacant_lease_is_dropped_and_its_term_is_not_reused(end: str) -> None:
    """The minimum term, the lease declaration and the membership register survive a restart of every member."""
    cluster = Cluster()
    if end == "expired":
        holding(cluster, 1, 1_000)
        cluster.run(1_100)
    else:
        _released(cluster, duration_ms=None if end == "unlocked" else 60_000)
    declare(cluster, Spec(1_000))
    assert cluster[1].changes.answer(MembersRequest(1)).vacant == 1
    done = cluster.compact()
    assert (done.epoch, done.step, done.vacant, done.floor, _keeping(cluster)) == (2, "", 0, 1, "")
    for member in "123":
        assert not cluster[member].chosen.views
        cluster.restart(member)
        assert cluster[member].driver.acceptor.registers.keys() == {MEMBER_KEY, f"s/{NAME}"}
    assert _terms_for_bob(cluster) == [2]


def test_k9_term_is_not_reused_after_compaction_even_if_phase_1_runs_in_advance() -> None:
    """Phase 1 finds no value after the compaction, so the new term must be derived from the cluster's minimum term."""
    cluster = Cluster()
    _released(cluster)
    cluster.compact()
    prepared_in_advance(cluster, 2)
    assert _terms_for_bob(cluster) == [2]


@pytest.mark.parametrize("duration_ms", [60_000, None])
def test_k9_compaction_keeps_held_lease(duration_ms: int | None) -> None:
    cluster = Cluster()
    holding(cluster, 1, duration_ms)
    assert cluster.compact().floor == 1
    assert _terms_for_bob(cluster) == []
    assert _keeping(cluster) == "123"


def test_k9_compaction_keeps_lease_that_has_expired_on_only_one_node() -> None:
    """State is copied from members 2 and 3. The lease is still held, but member 3 has missed its renewals."""
    cluster = Cluster()
    alice = holding(cluster, 1, 3_000)
    cluster.loses = of_kind(Renew, target="3")
    renew_for(cluster, alice, 3_300)
    assert (cluster[2].is_live(), cluster[3].is_live()) == (True, False)
    cluster.crash(1)
    assert cluster.compact(2).step == ""
    assert (cluster[2].is_live(), cluster[3].is_live()) == (True, True)
    held, expired = (
        Copied(KEY, ballot_of(13), Value(1, ALICE)),
        Copied(KEY, ballot_of(23), Value(1, ALICE), False, True),
    )
    assert not merged([held, expired], is_compacting=True).is_vacant


@pytest.mark.parametrize("by", ["renewal", "repeated accept"])
def test_k9_compaction_keeps_a_lease_that_expired_but_was_then_renewed(by: str) -> None:
    """The lease is renewed after its expired state has been copied.

    Of the members that supply the state for the new epoch, only member 2 has received that renewal.
    """
    cluster = Cluster()
    alice = holding(cluster, 1, 3_000)
    cluster.run(3_000)
    cluster.loses = of_kind(Prepare)
    item = alice.session.items[KEY]
    cluster.crash(1)
    cluster.run(100)
    cluster[3].driver.on_message("2", FollowRequest(1))
    cluster.run(10)
    register = cluster[2].register()
    assert register.value is not None
    assert not cluster[2].is_live()
    again = Renew(1, 1, "1", 1, (item,)) if by == "renewal" else Accept(1, KEY, register.accepted, register.value)
    cluster[2].driver.on_message("1", again)
    cluster.loses = nowhere
    assert cluster.compact(2).step == ""
    assert (cluster[2].is_live(), cluster[3].is_live()) == (True, True)


@pytest.mark.parametrize(("promised_for", "is_renewed"), [(ALICE, True), (BOB, False)])
def test_k9_expired_lease_can_be_renewed_during_compaction_unless_it_is_promised_to_a_rival(
    promised_for: Holder, is_renewed: bool
) -> None:
    acceptor = acceptors.holding(KEY)
    acceptor.ceiling = acceptors.HIGHER.counter
    acceptor.expire(KEY, 5_000)
    acceptor.handle("2", Prepare(1, KEY, acceptors.HIGHER, promised_for.nonce), 5_000)
    acceptor.open(2, {}, 5_000, is_compacting=True)
    assert acceptors.renews(acceptor, KEY, 5_000) == is_renewed
    assert acceptor.drop([KEY], floor=1) == ([] if is_renewed else [KEY])


def test_k9_compaction_keeps_a_released_lock_if_one_member_missed_the_release() -> None:
    """If the record of the release were deleted, a member with the older value would restore the lock."""
    locked, ended = Copied(KEY, ballot_of(13), Value(1, ALICE, None)), Copied(KEY, ballot_of(23), Value(1), False, True)
    acceptor = Acceptor(1, [], 0, 0)
    acceptor.open(2, {KEY: merged([locked, ended], is_compacting=True)}, 0, is_compacting=True)
    assert acceptor.drop([KEY], 1) == []


def test_k9_compaction_keeps_a_lease_whose_term_exceeds_the_new_minimum() -> None:
    """A lease's term can exceed the new minimum term if the lease was granted after the compaction was proposed."""
    assert _compacting(term=6).drop([KEY], 5) == []
    assert _compacting(term=5).drop([KEY], 5) == [KEY]


@pytest.mark.parametrize("is_durable", [True, False])
def test_k9_compaction_keeps_promise_made_in_new_epoch(is_durable: bool) -> None:
    acceptor = _compacting(term=1)
    acceptor.ceiling = first_counter(2) + 9 if is_durable else 0
    acceptor.handle("2", Prepare(2, KEY, Ballot(first_counter(2) + 1, "2", 1), BOB.nonce), 0)
    assert acceptor.drop([KEY], 1) == []


def test_k9_member_does_not_delete_leases_once_it_has_stopped_voting() -> None:
    """Once a member has stopped voting in an epoch, other members copy its registers, so none may be removed."""
    first = Cluster().configuration
    acceptor = _compacting(term=1)
    acceptor.close_epoch(first.next(first.members).next(first.members[:1]))
    assert acceptor.drop([KEY], 1) == []


def test_k9_member_compacts_only_if_the_peer_it_copies_from_is_still_compacting() -> None:
    """A node that has finished compacting reports its own lease timers, not those of the old epoch's majority."""
    first, source = Cluster().configuration, Copy()
    for source.is_compacting in (False, True):
        planned = plan(Acceptor(1, [], 0, 0), first.next(first.members), [source], 0, is_source=False)
        assert planned.is_compacting == source.is_compacting


def test_k9_removing_a_member_does_not_delete_expired_leases() -> None:
    cluster = Cluster()
    holding(cluster, 1, 3_000)
    cluster.run(3_100)
    cluster.change(1, remove="3")
    assert _keeping(cluster) == "123"


def test_k9_member_that_missed_compaction_discards_stale_value() -> None:
    """Member 3's disk holds a lock that was since released. It must not reappear, even after a second restart."""
    cluster = Cluster()
    alice = holding(cluster, 1, None)
    cluster.crash(3)
    alice.release(ALICE)
    cluster.run(10)
    cluster.compact()
    assert _keeping(cluster) == "3"
    for _ in range(2):
        cluster.restart(3)
        cluster.run(100)
    assert (cluster[3].driver.epoch, _keeping(cluster)) == (2, "")
    assert _terms_for_bob(cluster, 3) == [2]


def test_k9_next_compaction_removes_leases_left_over_by_interrupted_compaction() -> None:
    cluster = Cluster()
    _released(cluster)
    cluster.run(5_000)  # until the release is on disk
    assert cluster.compact(run_ms=400).step == "dropping"
    for member in "123":
        cluster.restart(member)
    cluster.run(2_000)
    assert _keeping(cluster) == "123"
    assert (cluster.compact().epoch, _keeping(cluster)) == (3, "")


def test_k9_learner_discards_compacted_lease_and_does_not_reuse_its_term() -> None:
    """The learner copies the lease before the compaction."""
    cluster = Cluster()
    _released(cluster)
    cluster.add_learner(4)
    cluster.compact()
    cluster.change(1, add="4", remove="3")
    assert _keeping(cluster) == ""
    assert _terms_for_bob(cluster, 4) == [2]


def test_k9_watcher_is_still_notified_of_changes_after_the_lease_is_compacted() -> None:
    """After a compaction, terms continue from the minimum term. Watchers must not see this as a gap in the history."""
    cluster = Cluster()
    _released(cluster)
    cluster.compact()
    watcher = cluster[3].client()
    watcher.tell(WatchRequest(request=1, prefix=NAME, is_exact=True, since=1))
    _terms_for_bob(cluster)
    seen = [(one.kind, one.term, one.holder is not None) for one in watcher.got(Transition)]
    assert seen == [("resync", 1, False), ("acquired", 2, True)]
