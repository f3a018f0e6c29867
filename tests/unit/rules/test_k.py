"""Tests for membership changes (K1 to K8): closing an epoch, copying its registers, and opening the next epoch."""

from collections.abc import Iterable

import pytest

from leaderlease.errors import LeaseRefused
from leaderlease.node.engine.core.driver import ATTEMPT_MAX_MS
from leaderlease.node.engine.members.epochs import CHECK_MS
from leaderlease.paxos.acceptor import Acceptor, Persist, Record, Respond
from leaderlease.paxos.ballot import ZERO, Ballot, first_counter
from leaderlease.paxos.copies import Copy, copy_page
from leaderlease.paxos.lease import Value, digest
from leaderlease.paxos.membership import (
    MEMBER_KEY,
    Configuration,
    Member,
    encode_configuration,
    first_configuration,
)
from leaderlease.paxos.messages import (
    Accept,
    Accepted,
    Copied,
    CopyPage,
    CopyRequest,
    Guarded,
    Moved,
    Peek,
    Peeked,
    Prepare,
    Promise,
    Release,
    Renew,
    Renewed,
    RenewItem,
    WrongEpoch,
)
from leaderlease.paxos.proposer import Outcome
from leaderlease.paxos.reconfiguration import Plan, merged, plan, sources
from leaderlease.wire.session import Granted, Lost
from leaderlease.wire.session.members import MembersRequest
from support.core import ALICE, BOB, KEY, ballot_of
from support.nodes import Cluster, holding, nowhere, of_kind

VALUE, OTHER = Value(1, ALICE, 1_000), Value(2, BOB, 1_000)
CLUSTER = "6f1c1a52-6a3c-4b0f-8a0b-2f0c7d9e1a11"
FIRST = first_configuration(CLUSTER, {uuid: (f"n{uuid}", f"n{uuid}:7401") for uuid in "123"})
SECOND = FIRST.next([*FIRST.members[:2], Member("4", "n4", "n4:7401")])


def _holding(records: Iterable[Record] = ()) -> Acceptor:
    """Return an acceptor in epoch 1 that stores ``records``, by default one lease accepted under ballot 13."""
    records = list(records) or [Record(KEY, ballot_of(13), ballot_of(13), VALUE)]
    return Acceptor(1, records, 0, 0)


def _close_epoch(acceptor: Acceptor) -> None:
    (persist,) = acceptor.close_epoch(SECOND)
    assert isinstance(persist, Persist)
    assert acceptor.persisted(persist.record, 0) == []


def _copy(epoch: int, *entries: Copied, is_closed: bool = True) -> Copy:
    copy = Copy()
    copy.epoch, copy.is_closed, copy.has_ended = epoch, is_closed, True
    copy.reported.below = 0
    copy.reported.ends_ms = {entry.key: 2_500 for entry in entries if not entry.is_vacant}
    copy.entries = {entry.key: entry for entry in entries}
    return copy


# --- K1 -----------------------------------------------------------------------------------------------------------


def test_k1_one_of_two_concurrent_membership_changes_is_rejected() -> None:
    """The membership register can be written only once per epoch."""
    cluster = Cluster()
    cluster.add_learner(4)
    cluster.add_learner(5)
    one, two = MembersRequest(1, ("4",), ("3",)), MembersRequest(1, ("5",), ("3",))
    for node in "12":
        cluster[node].ping()
    cluster.run()
    cluster[1].changes.answer(one)
    cluster[2].changes.answer(two)
    cluster.run(3_000)
    members = {cluster[node].membership.known.epoch: cluster[node].driver.quorum.members for node in "12"}
    assert members in ({2: frozenset("124")}, {2: frozenset("125")})
    loser, request = (2, two) if "4" in members[2] else (1, one)
    with pytest.raises(LeaseRefused, match="epoch 2 are 1, 2, "):
        cluster[loser].changes.answer(request)


def test_k1_second_proposer_learns_configuration_already_chosen() -> None:
    """The first proposer crashes before broadcasting the result, so the second must read it from the register."""
    cluster = Cluster()
    first, second = (cluster.configuration.next(cluster.configuration.members[:size]) for size in (1, 2))
    cluster.loses = of_kind(Moved)
    cluster[1].membership.propose(encode_configuration(first), lambda chosen: None)
    cluster.run(10)
    cluster.crash(1)
    cluster.loses = nowhere
    told: list[Configuration | None] = []
    cluster[2].membership.propose(encode_configuration(second), told.append)
    cluster.run(10)
    assert told == [first]


# --- K2 -----------------------------------------------------------------------------------------------------------


def test_k2_acceptor_rejects_requests_for_an_epoch_that_it_has_closed() -> None:
    """The acceptor rejects ballots, renewals and reads immediately, and continues to do so after a restart."""
    acceptor = _holding()
    (persist,) = acceptor.close_epoch(SECOND)
    assert isinstance(persist, Persist)
    assert isinstance(persist.record, Record)
    restarted = Acceptor(1, [Record(KEY, ballot_of(13), ballot_of(13), VALUE), persist.record], 0, 0)
    assert restarted.is_closed
    for closed in (acceptor, restarted):
        for message in (
            Prepare(1, KEY, ballot_of(23), ALICE.nonce),
            Accept(1, KEY, ballot_of(23), VALUE),
            Peek(1, KEY, 7),
        ):
            (refused,) = closed.handle("2", message, 0)
            assert isinstance(refused, Respond)
            assert isinstance(refused.reply, WrongEpoch)
            assert refused.reply.epoch == 2
        renew = Renew(1, 5, "3", 1, (RenewItem(KEY, 1, digest(VALUE)),))
        assert closed.renew(renew, 0) == Renewed(5, epoch=2)


def test_k2_member_keeps_voting_if_only_a_minority_accepted_the_next_configuration() -> None:
    """Members keep granting leases until a majority confirms that the new configuration is chosen."""
    cluster = Cluster()
    ballot = Ballot(9, "1", 1)
    alone = cluster.configuration.next(cluster.configuration.members[:1])
    value = Value(2, None, None, body=encode_configuration(alone))
    cluster.loses = of_kind(Accept, Prepare)
    cluster[3].driver.on_message("1", Accept(1, MEMBER_KEY, ballot, value))
    cluster.crash(2)
    cluster.run(CHECK_MS + 1_000)
    assert cluster[3].register(MEMBER_KEY).value == value
    assert cluster[3].driver.acceptor.next is None
    cluster.loses = nowhere
    alice = cluster[3].client("alice")
    alice.acquire(ALICE)
    cluster.run(100)
    assert alice.got(Granted)


# --- K3 -----------------------------------------------------------------------------------------------------------


def test_k3_state_transfer_needs_a_majority_of_old_members_or_one_up_to_date_member() -> None:
    """A member is up to date if it has entered the new epoch.

    A member of the old epoch counts toward the majority only after it has stopped voting and all its registers have
    been read. A member that never entered the old epoch does not count.
    """
    closed, open_ = _copy(1), _copy(1, is_closed=False)
    half = _copy(1)
    half.has_ended = False
    assert sources(SECOND, {"1": closed, "2": closed}) == ("1", "2")
    assert sources(SECOND, {"1": closed}) == ()
    assert sources(SECOND, {"1": closed, "2": open_, "3": half, "4": _copy(0), "9": closed}) == ()
    assert sources(SECOND.next(SECOND.members), {"1": closed, "2": closed, "4": _copy(2)}) == ()
    assert sources(SECOND, {"1": closed, "4": _copy(2, is_closed=False)}) == ("4",)


def test_k3_state_transfer_replaces_the_local_value_with_the_newest_value_from_peers() -> None:
    """If the local value were kept, an unchosen value from an earlier epoch could override a value chosen later."""
    older, newer = Copied(KEY, ballot_of(13), VALUE), Copied(KEY, ballot_of(23), OTHER)
    assert merged([older, newer]) == merged([newer, older]) == newer
    leftover = Record(KEY, ballot_of(45), ballot_of(45), OTHER)
    acceptor = _holding([leftover, Record("l/b", ballot_of(15), ballot_of(15), VALUE)])
    _close_epoch(acceptor)
    acceptor.open(2, plan(acceptor, SECOND, [_copy(2, older, is_closed=False)], 0, is_source=False).copies, 0)
    assert (acceptor.registers[KEY].accepted, acceptor.registers[KEY].value) == (ballot_of(13), VALUE)
    assert "l/b" not in acceptor.registers


def test_k3_state_transfer_overwrites_a_concurrent_local_change() -> None:
    """The member accepts a newer value after comparing its registers with a peer's, so it must compare them again."""
    source, acceptor, copy = _holding(), _holding(), Copy()
    copy.take(copy_page(source, CopyRequest(1, -1), 0), acceptor, 0)
    assert (copy.compare(acceptor), copy.differing) == (True, {})
    (persist,) = acceptor.handle("2", Accept(1, KEY, ballot_of(23), Value(1)), 0)
    assert isinstance(persist, Persist)
    acceptor.persisted(persist.record, 0)
    assert plan(acceptor, SECOND, [copy], 0, is_source=False).copies == {KEY: Copied(KEY, ballot_of(13), VALUE)}


# --- K4 and K5 ----------------------------------------------------------------------------------------------------


def test_k4_lease_is_held_for_its_full_duration_if_it_is_copied_without_a_timer() -> None:
    """The timer restarts even if the value is unchanged, but a released lease stays released."""
    acceptor = _holding()
    _close_epoch(acceptor)
    acceptor.open(2, {KEY: Copied(KEY, ballot_of(13), VALUE)}, 900)
    assert acceptor.registers[KEY].remaining_ms(900) == 1_001
    released = _holding()
    _close_epoch(released)
    released.open(2, {KEY: Copied(KEY, ballot_of(13), VALUE, released=True)}, 900)
    assert not released.registers[KEY].is_live(900)


def test_k4_lease_released_during_membership_change_stays_released() -> None:
    """Only one member of the old epoch knows of the release, or the release arrives after the registers were copied.

    Losing the release would delay the next holder by a full lease duration.
    """
    held, released = Copied(KEY, ballot_of(13), VALUE), Copied(KEY, ballot_of(13), VALUE, released=True)
    assert merged([held, released]) == merged([released, held]) == released
    for copied, is_live in ((held, False), (Copied(KEY, ballot_of(23), OTHER), True)):
        acceptor = _holding()
        _close_epoch(acceptor)
        acceptor.release(Release(1, KEY, ballot_of(13), digest(VALUE)))
        acceptor.open(2, {KEY: copied}, 0)
        assert acceptor.registers[KEY].is_live(0) == is_live


def test_k4_epoch_change_updates_the_lease_timer_even_if_the_value_is_unchanged() -> None:
    """The local timer expires while the copied state is written to disk. The old epoch's promise is discarded (K5)."""
    acceptor = _holding([Record(KEY, ballot_of(45), ballot_of(13), VALUE)])
    _close_epoch(acceptor)
    planned = plan(acceptor, SECOND, [_copy(1, Copied(KEY, ballot_of(13), VALUE))], 0, is_source=True)
    assert planned.copies == {}
    acceptor.expire(KEY, 2_000)
    acceptor.open(2, planned.copies, 2_000)
    acceptor.carry_timers(planned.unchanged, 2_000)
    assert [(key, register.remaining_ms(2_000)) for key, register in acceptor.live(2_000)] == [(KEY, 500)]
    assert acceptor.renew(Renew(2, 6, "3", 1, (RenewItem(KEY, 1, digest(VALUE)),)), 2_000) == Renewed(6)


def test_k4_member_opens_new_epoch_only_after_copied_state_is_durable() -> None:
    """If the member crashes before the copied state is durable, it copies the state again after restarting."""
    cluster = Cluster()
    holding(cluster, 1)
    learner = cluster.add_learner(4)
    learner.storage.append = lambda record, on_durable: None  # type: ignore[method-assign]
    learner.storage.configure = lambda configuration, on_durable, dropped=(): None  # type: ignore[method-assign]
    cluster.change(1, add="4", remove="3")
    assert (cluster[1].driver.epoch, learner.driver.epoch) == (2, 0)
    cluster.restart(4)
    cluster.run(2_000)
    assert (cluster[4].driver.epoch, cluster[4].holder()) == (2, "alice")


def test_k5_promise_from_earlier_epoch_does_not_block_renewal() -> None:
    acceptor = _holding([Record(KEY, ballot_of(45), ballot_of(13), VALUE)])
    renew = RenewItem(KEY, 1, digest(VALUE))
    assert acceptor.renew(Renew(1, 5, "3", 1, (renew,)), 0).nacked == (0,)
    _close_epoch(acceptor)
    acceptor.open(2, {KEY: Copied(KEY, ballot_of(13), VALUE)}, 0)
    assert acceptor.renew(Renew(2, 6, "3", 1, (renew,)), 0) == Renewed(6)
    again = Acceptor(2, [Record(KEY, ballot_of(45), ballot_of(13), VALUE)], 65_536, 0)
    assert again.renew(Renew(2, 7, "3", 1, (renew,)), 0) == Renewed(7)


# --- K6 and K7 ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("first", "duration_ms", "winner"), [("1", 60_000, "1"), ("3", 60_000, "1"), ("3", None, "3")])
def test_k5_only_one_candidate_wins_when_an_epoch_change_interrupts_an_election(
    first: str, duration_ms: int | None, winner: str
) -> None:
    """Two candidates compete for term 1, and the members enter the new epoch with different values.

    Two members store the grant to Alice, and the third stores the grant to Bob under a higher ballot. That lifts
    their guards only if they never end.
    """
    cluster = Cluster()
    clients = {"1": cluster[1].client("alice"), "3": cluster[3].client("bob")}
    cluster.loses = lambda source, target, message: isinstance(message, Accept) or {source, target} == {"1", "3"}
    clients["1"].acquire(ALICE, duration_ms=duration_ms)
    cluster.run()
    clients["3"].acquire(BOB, duration_ms=duration_ms)
    cluster.run()

    def is_lost(source: str, target: str, message: object) -> bool:
        if isinstance(message, CopyPage):
            # Members 1 and 3 each copy from themselves and member 2, which then copies from member 1.
            is_wanted = source == "2" or (source + target == "12" and cluster[3].driver.epoch == 2)
            return (message.is_sealed or message.epoch == 2) and not is_wanted
        return isinstance(message, Prepare | Accept) and message.key == KEY and source != may_propose

    may_propose, cluster.loses = "", is_lost
    cluster.compact(2, run_ms=3_000)
    assert [cluster[node].driver.epoch for node in "123"] == [2, 2, 2]
    assert [cluster[node].holder() for node in "123"] == ["alice", "alice", "bob"]
    assert not any(client.got(Granted) for client in clients.values())
    may_propose = first
    cluster.run(2_000)
    cluster.loses = nowhere
    cluster.run(ATTEMPT_MAX_MS)
    (grant,) = (grant for client in clients.values() for grant in client.got(Granted))
    assert clients[winner].got(Granted)
    values = [cluster[node].register().value for node in "123"]
    assert {(value.term, value.nonce) for value in values} == {(grant.term, grant.nonce)}


def test_k6_ballots_of_new_epoch_exceed_all_earlier_ballots() -> None:
    cluster = Cluster()
    cluster[1].driver.proposer.counter = 1_000_000
    holding(cluster, 1)
    cluster.add_learner(4)
    cluster.change(2, add="4", remove="3")
    for member in "124":
        assert cluster[member].driver.proposer.next_ballot() > Ballot(first_counter(2), "~", 1)
    cluster.restart(2)
    assert cluster[2].driver.proposer.next_ballot().epoch == 2


def test_k7_replies_from_previous_epoch_are_ignored() -> None:
    """A read and a ballot are in progress when the epoch changes. Both are retried in the new epoch."""
    cluster = Cluster()
    cluster.add_learner(4)
    bob = cluster[1].client("bob")
    cluster.loses = of_kind(Promise)
    bob.acquire(BOB)
    cluster.run(10)
    before = cluster[1].driver.attempts[KEY].attempt
    cluster.loses = of_kind(Promise, Peeked)
    read: list[object] = []
    cluster[1].sessions.queries.read_lease("shop/lock", read.append)
    number = max(cluster[1].sessions.reads._reads)
    cluster.loses = nowhere
    cluster[1].driver.open(SECOND, Plan({}))
    cluster[1].driver.on_message("2", Promise(KEY, before.ballot, ZERO, None))
    cluster[1].driver.on_message("2", Peeked(KEY, number, ZERO, ballot_of(13), VALUE, 0))
    assert (before.promises, before.outcome) == ({"1"}, Outcome.PREEMPTED)
    cluster.run(100)
    assert cluster[1].driver.attempts[KEY].attempt.ballot.epoch == 2
    assert number not in cluster[1].sessions.reads._reads
    assert read == []


# --- K8 -----------------------------------------------------------------------------------------------------------


def test_k8_removed_member_can_neither_vote_nor_rejoin() -> None:
    """Node 2 was down when node 3 was removed, and still sends it a Prepare. Node 3 replies with the new membership."""
    cluster = Cluster()
    alice = holding(cluster, 3)
    cluster.add_learner(4)
    cluster.crash(2)
    cluster.change(1, add="4", remove="3")
    seen: list[object] = []
    cluster.restart(2)
    cluster.loses = lambda source, target, message: bool(seen.append(message)) if source + target == "32" else False
    cluster[2].driver.send("3", Prepare(1, KEY, Ballot(99, "2", 2), ""))
    cluster.run(1_000)
    assert seen
    assert Moved(cluster[1].driver.configuration) in seen
    assert not any(isinstance(message, Promise | Accepted | Guarded | Peeked) for message in seen)
    assert cluster[2].driver.epoch == 2
    assert cluster[3].membership.is_member is False
    assert not alice.got(Lost)
    cluster[1].changes.introduce(Member("3", "3", "3:7401"))
    with pytest.raises(LeaseRefused, match="is a former member"):
        cluster.change(1, add="3", remove="2")
