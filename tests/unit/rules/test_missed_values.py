"""Tests that a restarted member stores every chosen value that it missed (R5).

This includes values with ballots that the member rejects after a restart because they are in its reserved range.
"""

import pytest

from leaderlease.node.engine.members.read_repair import READ_AFTER_MS, READING_MAX
from leaderlease.node.engine.views import corrections
from leaderlease.paxos.acceptor import Acceptor
from leaderlease.paxos.ballot import Ballot, first_counter
from leaderlease.paxos.lease import Holder, Value
from leaderlease.paxos.messages import Accept, Peek, Peeked
from leaderlease.paxos.register import MissedValue, Record
from leaderlease.wire.session import Spec, Transition, WatchRequest
from support import acceptors
from support.acceptors import BALLOT, EXPIRY_MS, HIGHER, SECOND, VALUE, renews
from support.core import ALICE, BOB
from support.nodes import KEY, NAME, Cluster, declare, holding, of_kind

PROMISED = Ballot(9, "2", 1)


def _with_3_down() -> Cluster:
    """Return a cluster in which member 3 has reserved a range of ballots on disk and then crashed."""
    cluster = Cluster()
    cluster[1].client().acquire(BOB, name="shop/other")
    cluster.run(2_000)
    cluster.crash(3)
    return cluster


def _return_3(cluster: Cluster) -> None:
    cluster.restart(3)
    cluster.run(READ_AFTER_MS + 10)


def _stored(cluster: Cluster, member: int, key: str = KEY) -> tuple[Ballot, Value | None] | None:
    record = cluster[member].disk.records.get(key)
    return record and (record.accepted, record.value)


def _repair(acceptor: Acceptor, missed: MissedValue, now_ms: int = 0) -> Record:
    record = acceptor.repair(missed)
    assert record is not None
    assert acceptor.persisted(record, now_ms) == []
    return record


def test_member_learns_of_a_permanent_lock_that_was_granted_while_it_was_down() -> None:
    cluster = _with_3_down()
    holding(cluster, 1, None).cut()
    _return_3(cluster)
    assert _stored(cluster, 3) == _stored(cluster, 1)
    assert cluster[3].register().remaining_ms(cluster.now_ms) is None
    assert cluster[3].driver.acceptor.digest == cluster[1].driver.acceptor.digest
    watcher = cluster[3].client()
    watcher.tell(WatchRequest(request=1, prefix=NAME, is_exact=True, since=0))
    cluster.run(2_000)
    assert [one.holder for one in watcher.got(Transition)] == [ALICE]


def test_member_learns_that_a_permanent_lock_was_released_while_it_was_down() -> None:
    cluster = Cluster()
    alice = holding(cluster, 1, None)
    cluster.crash(3)
    alice.release(ALICE)
    cluster.run(10)
    _return_3(cluster)
    assert (_stored(cluster, 3), cluster[3].is_live()) == (_stored(cluster, 1), False)


@pytest.mark.parametrize("spec", [Spec(5_000), None])
def test_member_learns_that_a_lease_declaration_changed_while_it_was_down(spec: Spec | None) -> None:
    cluster = _with_3_down()
    declare(cluster, spec)
    _return_3(cluster)
    assert _stored(cluster, 3, f"s/{NAME}") == _stored(cluster, 1, f"s/{NAME}") is not None


@pytest.mark.parametrize("end", ["held", "expired", "released"])
def test_member_learns_the_remaining_time_of_a_lease_granted_while_it_was_down(end: str) -> None:
    cluster = _with_3_down()
    alice = holding(cluster, 1, 10_000)
    if end == "released":
        alice.release(ALICE)
    cluster.run(11_000 if end == "expired" else 4_000)
    _return_3(cluster)
    theirs, mine = cluster[1].register(), cluster[3].register()
    assert _stored(cluster, 3) == _stored(cluster, 1)
    assert mine.remaining_ms(cluster.now_ms) == theirs.remaining_ms(cluster.now_ms)
    assert mine.is_released == cluster[3].disk.records[KEY].released == (end == "released")


def test_restarted_member_does_not_copy_a_value_that_only_a_minority_accepted() -> None:
    """Storing the value would make it appear chosen, although a higher ballot could still choose another value."""
    cluster = _with_3_down()
    cluster.loses = of_kind(Accept, target="2")
    cluster[1].client().acquire(ALICE, duration_ms=None)
    cluster.run(10)
    cluster.crash(2)
    cluster.restart(1)
    _return_3(cluster)
    assert (cluster[1].holder(), cluster[3].holder()) == ("alice", "")


def test_read_repair_limits_concurrency_and_prioritizes_permanent_locks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(corrections, "READS_MAX", 0)
    cluster = _with_3_down()
    client = cluster[1].client()
    for number in range(3 * READING_MAX):
        client.acquire(Holder("a", "", f"{number:032x}"), name=f"job/j{number}", duration_ms=60_000)
    cluster.run()
    holding(cluster, 1, None)
    cluster.holds = of_kind(Peeked, target="3")
    _return_3(cluster)
    assert len({answer.key for _, _, answer in cluster.held}) == READING_MAX
    asked: list[str] = []
    cluster.loses = lambda source, target, message: type(message) is Peek and bool(asked.append(message.key))
    cluster.let_through()
    cluster.run()
    assert asked[0] == KEY
    assert cluster[3].driver.acceptor.digest == cluster[1].driver.acceptor.digest


def test_read_repair_does_not_lower_the_promised_ballot() -> None:
    acceptor = Acceptor(1, [Record(KEY, PROMISED, Ballot(0, "1", 1), Value(0))], 0, 0)
    assert _repair(acceptor, MissedValue(KEY, BALLOT, VALUE, 500)) == Record(KEY, PROMISED, BALLOT, VALUE)
    assert (acceptor.registers[KEY].promised, renews(acceptor, KEY, 0)) == (PROMISED, False)


def test_previous_holder_cannot_renew_while_read_repair_is_storing_the_new_holder() -> None:
    acceptor = acceptors.holding(KEY)
    assert acceptor.repair(MissedValue(KEY, HIGHER, Value(2, BOB))) is not None
    assert not renews(acceptor, KEY, 0)


def test_read_repair_does_not_shorten_the_lease_timer_if_the_holder_is_unchanged() -> None:
    acceptor = acceptors.holding(KEY)
    _repair(acceptor, MissedValue(KEY, HIGHER, VALUE, 10))
    assert acceptor.registers[KEY].remaining_ms(0) == EXPIRY_MS


def test_read_repair_replaces_the_lease_timer_if_the_holder_has_changed() -> None:
    acceptor = acceptors.holding(KEY)
    _repair(acceptor, MissedValue(KEY, HIGHER, Value(2, BOB), 10))
    assert acceptor.registers[KEY].remaining_ms(0) == 10


def test_acceptor_ignores_a_read_repair_that_is_stale_or_unsafe_to_apply() -> None:
    acceptor, closed, writing = (acceptors.holding(KEY) for _ in range(3))
    closed.close_epoch(SECOND)
    writing.handle("2", Accept(1, KEY, PROMISED, VALUE), 0)
    assert acceptor.repair(MissedValue(KEY, BALLOT, VALUE)) is None
    assert acceptor.repair(MissedValue(KEY, Ballot(first_counter(2) + 1, "1", 1), VALUE)) is None
    assert closed.repair(MissedValue(KEY, HIGHER, VALUE)) is None
    assert writing.repair(MissedValue(KEY, HIGHER, VALUE)) is None
