"""Tests for how the remaining time of a lease is preserved when a membership change starts a new epoch (F10)."""

import pytest
from msgspec.structs import replace

from leaderlease.paxos.acceptor import Acceptor, Persist
from leaderlease.paxos.copies import COPY_PAGE_MAX, Copy, copy_page
from leaderlease.paxos.lease import Holder, Value
from leaderlease.paxos.membership import first_configuration
from leaderlease.paxos.messages import CopyPage, Timers
from leaderlease.paxos.reconfiguration import DISPUTE_MS, own_state, plan, sources
from leaderlease.paxos.register import Record, closing_record
from leaderlease.paxos.timers import TIMERS_PAGE_MAX
from support.acceptors import BALLOT, EXPIRY_MS, FIRST, HIGHER, SECOND, VALUE, accept, holding, release, renews
from support.core import ALICE, BOB, KEY


def _closed(acceptor: Acceptor) -> Acceptor:
    (persist,) = acceptor.close_epoch(SECOND)
    assert isinstance(persist, Persist)
    acceptor.persisted(persist.record, 0)
    return acceptor


def _renewed_at(now_ms: int) -> Acceptor:
    acceptor = holding(KEY)
    assert renews(acceptor, KEY, now_ms)
    return _closed(acceptor)


def _page(copy: Copy, source: Acceptor, own: Acceptor, now_ms: int = 0, epoch: int = 2) -> CopyPage:
    page = copy_page(source, copy.request(1, epoch), now_ms)
    copy.take(page, own, now_ms)
    return page


def _read(source: Acceptor, own: Acceptor, now_ms: int) -> Copy:
    copy = Copy()
    _page(copy, source, own, now_ms)
    return copy


def _open(own: Acceptor, others: list[Copy], now_ms: int) -> int | None:
    """Start the second epoch, and return the time left on the lease."""
    planned = plan(own, SECOND, others, now_ms, is_source=own.is_closed and all(one.is_closed for one in others))
    planned = planned.at(now_ms)
    own.open(2, planned.copies, now_ms, ends_ms=planned.ends_ms)
    own.carry_timers(planned.unchanged, now_ms)
    return own.registers[KEY].remaining_ms(now_ms)


def _learner() -> Acceptor:
    return Acceptor(0, [], 0, 0)


@pytest.mark.parametrize(("own_ms", "other_ms", "end_ms"), [(100, 400, 1_402), (400, 100, 1_401)])
def test_new_epoch_uses_the_later_lease_expiry_when_two_members_disagree(
    own_ms: int, other_ms: int, end_ms: int
) -> None:
    own = _renewed_at(own_ms)
    assert _open(own, [_read(_renewed_at(other_ms), own, 500)], 600) == end_ms - 600


def test_new_member_counts_down_a_copied_lease_timer_from_the_moment_it_arrives() -> None:
    own, copies = _learner(), [Copy(), Copy()]
    for copy, renewed_ms in zip(copies, (100, 400), strict=True):
        copy.take(copy_page(_renewed_at(renewed_ms), copy.request(1, 2), 500), own, 70_000)
    assert _open(own, copies, 70_300) == 902 - 300


def test_lease_timer_copied_from_a_peer_includes_the_lock_delay() -> None:
    own = _learner()
    records = [Record(KEY, BALLOT, BALLOT, Value(1, ALICE, 1_000, lock_delay_ms=5_000))]
    assert _open(own, [_read(_closed(Acceptor(1, records, 0, 0)), own, 2_000) for _ in "12"], 2_000) == 4_002


def test_new_epoch_uses_the_median_lease_expiry_when_three_members_disagree() -> None:
    own = _renewed_at(100)
    copies = [_read(_renewed_at(renewed_ms), own, 900) for renewed_ms in (900, 300)]
    assert _open(own, copies, 900) == 402


def test_new_epoch_uses_the_latest_lease_expiry_when_only_three_of_five_members_reply() -> None:
    """The last renewal may have reached only one of these three members, plus the two that did not reply."""
    five = first_configuration("cluster", {uuid: (f"node-{uuid}", "") for uuid in "12345"})
    own = _renewed_at(100)
    copies = [_read(_renewed_at(renewed_ms), own, 900) for renewed_ms in (900, 300)]
    assert plan(own, five.next(five.members[:4]), copies, 900, is_source=True).unchanged == {KEY: 1_902}


@pytest.mark.parametrize(("later_ms", "is_disputed"), [(DISPUTE_MS - 1, False), (DISPUTE_MS, True)])
def test_small_difference_in_lease_expiry_between_members_is_not_treated_as_a_conflict(
    later_ms: int, is_disputed: bool
) -> None:
    own = _renewed_at(0)
    assert plan(own, SECOND, [_read(_renewed_at(later_ms), own, 500)], 500, is_source=True).is_disputed is is_disputed


@pytest.mark.parametrize(("left_ms", "is_disputed"), [(DISPUTE_MS, False), (DISPUTE_MS + 1, True)])
def test_differing_timers_are_not_treated_as_a_conflict_if_the_lease_expires_soon(
    left_ms: int, is_disputed: bool
) -> None:
    own = _renewed_at(0)
    copies = [_read(_renewed_at(500), own, 500)]
    assert plan(own, SECOND, copies, 1_502 - left_ms, is_source=True).is_disputed is is_disputed


def test_differing_timers_are_not_treated_as_a_conflict_if_the_lease_was_released() -> None:
    own, other = _renewed_at(0), _renewed_at(0)
    release(other, KEY)
    assert not plan(own, SECOND, [_read(other, own, 500)], 500, is_source=True).is_disputed


def test_new_member_honors_a_renewal_made_after_it_copied_the_lease() -> None:
    own, sources_, copies = _learner(), [holding(KEY), holding(KEY)], [Copy(), Copy()]
    for copy, source in zip(copies, sources_, strict=True):
        _page(copy, source, own, 100)
        assert renews(source, KEY, 800)
        assert _page(copy, _closed(source), own, 900).entries == ()
    assert _open(own, copies, 900) == 902


def test_epoch_change_waits_until_a_majority_has_reported_its_lease_timers() -> None:
    """The first request for registers is sent before the peer stops voting in the old epoch, but is handled later."""
    own, source, copy = _closed(holding(KEY)), _renewed_at(0), Copy()
    _page(copy, source, own, epoch=0)
    assert (sources(SECOND, {"1": own_state(own), "2": copy}), copy.lacks_timers(2)) == ((), True)
    _page(copy, source, own)
    assert (sources(SECOND, {"1": own_state(own), "2": copy}), copy.lacks_timers(2)) == (("1", "2"), False)


def test_lease_timers_are_copied_again_for_each_membership_change() -> None:
    """The peer renews the lease between the two membership changes, so the time that was copied first is outdated."""
    own, source, copy = _learner(), holding(KEY), Copy()
    source.open(2, {}, 0)
    _page(copy, source, own)
    assert renews(source, KEY, 700)
    (persist,) = source.close_epoch(SECOND.next(SECOND.members))
    assert isinstance(persist, Persist)
    source.persisted(persist.record, 700)
    _page(copy, source, own, 700, epoch=3)
    assert copy.lacks_timers(3)
    _page(copy, source, own, 700, epoch=3)
    assert (copy.below, copy.reported.ends_ms) == (0, {KEY: 1_702})


def test_no_timer_is_skipped_when_leases_are_released_during_a_paginated_copy() -> None:
    keys = [f"l/{number}" for number in range(2 * TIMERS_PAGE_MAX + 10)]
    own, source, copy = _learner(), _closed(holding(*keys)), Copy()
    pages = [_page(copy, source, own)]
    while copy.lacks_timers(2):
        release(source, keys.pop(0))
        release(source, keys.pop())
        pages.append(_page(copy, source, own))
    assert copy.reported.ends_ms == dict.fromkeys(keys, EXPIRY_MS + 1)
    assert max(len(page.timers.keys) for page in pages if page.timers) == TIMERS_PAGE_MAX > COPY_PAGE_MAX
    assert _page(copy, source, own).timers == Timers((), (), 0, is_first=False)


@pytest.mark.parametrize("is_noticed", [False, True])
def test_lease_that_expired_on_all_old_members_stays_vacant_in_new_epoch(is_noticed: bool) -> None:
    own, copies = _learner(), []
    for source in (_renewed_at(0), _renewed_at(0)):
        if is_noticed:
            source.expire(KEY, 5_000)
        copies.append(_read(source, own, 5_000))
    assert _open(own, copies, 5_000) == 0
    assert own.is_vacant(KEY)


def test_page_without_timers_makes_no_source() -> None:
    own, source, copy = _closed(holding(KEY)), _renewed_at(0), Copy()
    copy.take(replace(copy_page(source, copy.request(1, 2), 0), timers=None), own, 0)
    assert sources(SECOND, {"1": own_state(own), "2": copy}) == ()


def test_epoch_change_keeps_the_lease_timer_when_the_same_holder_has_a_newer_ballot() -> None:
    own, other = _renewed_at(900), holding(KEY)
    accept(other, KEY, HIGHER)
    assert _open(own, [_read(_closed(other), own, 1_100)], 1_100) == 801


def test_epoch_change_discards_the_lease_timer_of_a_previous_holder() -> None:
    own, other = _renewed_at(900), holding(KEY)
    accept(other, KEY, HIGHER, Value(2, BOB, 1_000))
    assert _open(own, [_read(_closed(other), own, 1_100)], 1_100) == 0


@pytest.mark.parametrize("is_new", [False, True])
def test_permanent_lock_stays_permanent_in_new_epoch(is_new: bool) -> None:
    def locked() -> Acceptor:
        return _closed(Acceptor(1, [Record(KEY, BALLOT, BALLOT, Value(1, Holder("a", "", "a" * 32), None))], 0, 0))

    own = _learner() if is_new else locked()
    copies = [_read(locked(), own, 500) for _ in range(1 + is_new)]
    assert not plan(own, SECOND, copies, 500, is_source=not is_new).is_disputed
    assert _open(own, copies, 500) is None


@pytest.mark.parametrize("is_new", [False, True])
def test_lagging_member_starts_a_copied_timer_only_when_it_enters_the_new_epoch(is_new: bool) -> None:
    """The peer is already in the new epoch and may renew the lease while the lagging member writes to disk."""
    own, source = _learner() if is_new else _renewed_at(0), holding(KEY)
    source.open(2, {}, 0)
    assert _open(own, [_read(source, own, 400)], 9_000) == 602


@pytest.mark.parametrize("is_compacting", [False, True])
@pytest.mark.parametrize("is_expired_locally", [False, True])
def test_lagging_member_does_not_revive_an_expired_lease_when_it_catches_up(
    is_compacting: bool, is_expired_locally: bool
) -> None:
    """The member copies the lease from a peer that is already in the new epoch.

    A peer that is compacting sends no timer for the expired lease, and does not mark the lease as vacant.
    """
    own, source = _renewed_at(0), holding(KEY)
    source.open(2, {}, 0, is_compacting=is_compacting)
    source.carry_timers({KEY: EXPIRY_MS}, 0)
    source.expire(KEY, 5_000)
    if is_expired_locally:
        own.expire(KEY, 5_000)
    assert _open(own, [_read(source, own, 5_000)], 5_000) == 0


def test_epoch_change_discards_a_promise_made_for_an_expired_lease() -> None:
    own = _closed(Acceptor(1, [Record(KEY, HIGHER, BALLOT, VALUE)], 0, 0))
    own.expire(KEY, 5_000)
    assert _open(own, [], 5_000) == 0
    assert (own.registers[KEY].promised, own.is_vacant(KEY)) == (BALLOT, True)


@pytest.mark.parametrize(("cluster", "is_closed"), [(FIRST.cluster, True), ("the next era", False)])
def test_acceptor_ignores_a_stored_epoch_change_that_belongs_to_another_cluster(cluster: str, is_closed: bool) -> None:
    own = first_configuration(cluster, {"1": ("node-1", "")})
    acceptor = Acceptor(own.epoch, [closing_record(SECOND)], 0, 0, cluster=own.cluster)
    assert (acceptor.is_closed, acceptor.next is not None) == (is_closed, is_closed)
