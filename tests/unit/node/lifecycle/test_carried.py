"""Tests for which registers are preserved during a recovery (F9, ``node/lifecycle/carried.py``)."""

import msgspec
from hypothesis import given
from hypothesis import strategies as st

from leaderlease.base.parsing.names import IDENTITY_CHARS_MAX
from leaderlease.node.engine.grants.carried_values import (
    LOCKS_KEY,
    UNCONFIRMED,
    is_carried_declaration,
    is_carried_lock,
)
from leaderlease.node.engine.requests.auth import KEYS_KEY
from leaderlease.node.lifecycle.carried import Carried, carry, first_records, merge
from leaderlease.paxos.ballot import ZERO, Ballot
from leaderlease.paxos.lease import Holder, Value, check_value
from leaderlease.paxos.membership import MEMBER_KEY, Configuration, configuration_value, first_configuration
from leaderlease.paxos.register import Record
from leaderlease.wire.session import Spec

ALICE = Holder("alice", "uid-1", "a" * 32)
LOCK = Value(4, ALICE, None)
WITHDRAWAL = Value(2, None, None)


def era(number: int) -> Configuration:
    return first_configuration("cluster", {"1": ("1", "1:7401")}, number)


def record(key: str, value: Value, counter: int = 5) -> Record:
    return Record(key, Ballot(counter, "1", 1), Ballot(counter, "1", 1), value)


def declaration(duration_ms: int | None) -> Value:
    return Value(1, None, None, body=msgspec.msgpack.encode(Spec(duration_ms)))


def first_values(*disks: list[Record]) -> dict[str, Value | None]:
    return {one.key: one.value for one in first_records(merge(carry(disk, 0) for disk in disks), era(1))}


def test_recovery_keeps_only_declarations_held_locks_and_token_verification_keys() -> None:
    kept = {KEYS_KEY: Value(1, None, None, body=b"{}"), "l/held": LOCK, "s/a": declaration(1_000), "s/b": WITHDRAWAL}
    dropped = {
        "l/timed": Value(1, ALICE),
        "l/free": Value(1, None, None),
        MEMBER_KEY: WITHDRAWAL,
        LOCKS_KEY: WITHDRAWAL,
    }
    disk = [Record("s/promised", ZERO, ZERO, None), *(record(*item) for item in (dropped | kept).items())]
    carried = carry(disk, 3)
    assert [(one.key, one.era, one.value) for one in carried] == [(key, 3, value) for key, value in kept.items()]
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(carried), type=tuple[Carried, ...]) == carried
    assert first_values(disk)[KEYS_KEY] == kept[KEYS_KEY]


def test_merging_registers_keeps_the_most_recent_value() -> None:
    old, new = carry([record("s/a", declaration(1_000), 9)], 0), carry([record("s/a", declaration(2_000), 2)], 1)
    newest = carry([record("s/a", declaration(500), 3)], 1)
    assert merge([new, old]) == new
    assert merge([newest, new, old]) == newest


COPIES = st.lists(
    st.builds(
        Carried,
        st.sampled_from(["s/a", "s/b"]),
        st.integers(0, 1),
        st.builds(Ballot, st.integers(1, 2), st.just("1"), st.just(1)),
        st.sampled_from([WITHDRAWAL, declaration(None), declaration(1_000)]),
    ),
    max_size=4,
)


@given(COPIES, COPIES, COPIES)
def test_merging_registers_is_commutative_associative_and_idempotent(
    a: list[Carried], b: list[Carried], c: list[Carried]
) -> None:
    merged = merge([a, b, c])
    assert merged == merge([c[::-1], merge([b, a])]) == merge([merged, a, merged])
    assert [one.key for one in merged] == sorted({one.key for one in a + b + c})


def test_merge_of_conflicting_values_with_same_ballot_is_order_independent() -> None:
    a, b = carry([record("s/a", declaration(1_000))], 1), carry([record("s/a", declaration(2_000))], 1)
    assert merge([a, b]) == merge([b, a])


def test_permanent_locks_are_blocked_after_recovery_but_not_after_first_bootstrap() -> None:
    assert first_records((), era(0)) == []
    assert first_values() == {LOCKS_KEY: UNCONFIRMED}


def test_recovered_records_are_valid_and_use_initial_ballot() -> None:
    carried = carry([record("l/a", LOCK), record("s/b", declaration(None)), record("s/c", WITHDRAWAL)], 0)
    records, (ballot, _) = first_records(carried, era(1)), configuration_value(era(1))
    assert [one.key for one in records] == [LOCKS_KEY, "l/a", "l/b", "s/b", "s/c"]
    for one in records:
        assert one.value is not None
        assert (one.promised, one.accepted) == (ballot, ballot)
        assert is_carried_declaration(one.value) == one.key.startswith("s/")
        check_value(one.value)


def test_recovered_lock_does_not_keep_original_holder_identity_or_term() -> None:
    lock = first_values([record("l/a", LOCK), record("s/a", declaration(None))])["l/a"]
    assert lock is not None
    assert lock.holder is not None
    assert (lock.is_permanent, is_carried_lock(lock), lock.term) == (True, True, era(1).floor)
    assert (lock.holder.name, lock.holder.pod_uid) == ("alice (era 0)", "")


def test_recovery_truncates_a_holder_name_that_would_be_too_long() -> None:
    holder = Holder("x" * IDENTITY_CHARS_MAX, "", ALICE.nonce)
    lock = first_values([record("l/a", Value(1, holder, None))])["l/a"]
    assert (len(lock.holder.name), lock.holder.name[-9:]) == (IDENTITY_CHARS_MAX, "x (era 0)")


def test_lock_survives_recovery_even_if_another_disk_shows_its_release() -> None:
    assert is_carried_lock(first_values([record("l/a", LOCK)], [record("l/a", Value(4, None, None), 6)])["l/a"])


def test_recovery_creates_lock_only_if_lease_was_last_declared_as_permanent() -> None:
    old = [record(f"s/{name}", declaration(None)) for name in "abcd"]
    unreadable = Value(2, None, None, body=b"\xc1")
    new = [record("s/b", declaration(1_000), 6), record("s/c", WITHDRAWAL, 6), record("s/d", unreadable, 6)]
    assert [key for key, value in first_values(old, new).items() if is_carried_lock(value)] == ["l/a"]


def test_permanent_lock_survives_two_consecutive_recoveries() -> None:
    disk = first_records(carry([record("l/a", LOCK)], 0), era(1))
    _, lock = first_records(carry(disk, 1), era(2))
    assert (lock.value.holder.name, lock.value.term) == ("alice (era 0)", era(2).floor)
