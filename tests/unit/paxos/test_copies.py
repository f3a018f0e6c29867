"""Tests for copying registers between members: paging, comparison and the required writes (K3)."""

import pytest

from leaderlease.paxos.acceptor import Acceptor
from leaderlease.paxos.ballot import ZERO
from leaderlease.paxos.copies import COPY_BYTES_MAX, COPY_PAGE_MAX, Copy, copy_page
from leaderlease.paxos.lease import Value
from leaderlease.paxos.messages import Copied, CopyPage, CopyRequest
from leaderlease.paxos.reconfiguration import to_write
from leaderlease.paxos.register import Record
from support.acceptors import BALLOT, HIGHER, VALUE, accept, holding
from support.core import KEY


def _read_page(copy: Copy, source: Acceptor, own: Acceptor) -> CopyPage:
    page = copy_page(source, CopyRequest(1, copy.after), 0)
    copy.take(page, own, 0)
    return page


@pytest.mark.parametrize(("excess", "is_full"), [(0, False), (1, True)])
def test_page_is_full_once_keys_and_bodies_exceed_byte_limit(excess: int, is_full: bool) -> None:
    half = COPY_BYTES_MAX // 2
    entries = (
        Copied("s/a", ZERO, None),
        Copied("s/b", BALLOT, Value(1, body=bytes(half))),
        Copied("s/c", BALLOT, Value(1, body=bytes(half - 3 * len("s/a") + excess))),
        Copied("s/d", BALLOT, Value(1)),
    )
    source = holding()
    source.open(2, {entry.key: entry for entry in entries}, 0)
    page = copy_page(source, CopyRequest(1, 0), 0)
    assert (page.entries, page.is_end) == ((entries[:3], False) if is_full else (entries, True))


def test_only_the_first_page_from_an_empty_peer_is_marked_as_the_start() -> None:
    copy, source, own = Copy(), holding(), holding()
    assert [_read_page(copy, source, own).is_from_start for _ in range(2)] == [True, False]


@pytest.mark.parametrize("is_compacting", [False, True])
def test_k9_member_learns_whether_the_peer_it_copies_from_is_compacting(is_compacting: bool) -> None:
    copy, source = Copy(), holding()
    source.open(2, {}, 0, is_compacting=is_compacting)
    _read_page(copy, source, holding())
    assert copy.is_compacting is is_compacting


def test_copy_progress_is_updated_after_each_page() -> None:
    count = COPY_PAGE_MAX + 1
    copy, source, own = Copy(), holding(*(f"l/{number}" for number in range(count))), holding()
    assert (copy.registers, copy.has_ended) == (0, False)
    _read_page(copy, source, own)
    assert (copy.registers, copy.has_ended, copy.is_first_pass) == (count, False, True)
    _read_page(copy, source, own)
    assert (copy.registers, copy.has_ended, copy.is_first_pass) == (count, True, False)


def test_local_registers_are_compared_with_those_of_a_peer_in_batches() -> None:
    keys = ["l/a", "l/b", "l/c"]
    copy, own = Copy(), Acceptor(1, [Record(key, BALLOT, BALLOT, VALUE) for key in keys], 0, 0)
    _read_page(copy, holding(), own)
    assert (copy.compare(own, 2), list(copy.differing)) == (False, keys[:2])
    assert (copy.compare(own, 2), list(copy.differing)) == (True, keys)


def test_comparison_with_a_peer_finds_no_difference_once_both_have_the_same_value() -> None:
    copy, own = Copy(), holding()
    _read_page(copy, holding(KEY), own)
    assert list(copy.differing) == [KEY]
    accept(own, KEY, BALLOT)
    assert copy.compare(own)
    assert not copy.differing


def test_copied_register_is_discarded_when_the_peer_deletes_the_original() -> None:
    copy, source, own = Copy(), holding(KEY), holding(KEY)
    _read_page(copy, source, own)
    source.open(2, {KEY: Copied(KEY, ZERO, None)}, 0)
    _read_page(copy, source, own)
    assert (copy.entries, list(copy.differing)) == ({}, [KEY])


def test_k4_copied_registers_are_written_to_disk_only_if_they_are_new_or_changed() -> None:
    copies = [
        Copied("l/gone", ZERO, None),
        Copied("l/same", BALLOT, VALUE),
        Copied("l/higher", HIGHER, VALUE),
        Copied("l/new", BALLOT, VALUE),
    ]
    records = to_write(holding("l/gone", "l/same", "l/higher"), {copy.key: copy for copy in copies})
    assert list(records) == [Record("l/higher", HIGHER, HIGHER, VALUE), Record("l/new", BALLOT, BALLOT, VALUE)]
