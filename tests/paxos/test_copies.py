"""Tests for copying registers between members: paging, comparison and the required writes (K3)."""

import pytest

from leaderlease.paxos.acceptor import Acceptor
from leaderlease.paxos.ballot import ZERO
from leaderlease.paxos.lease import Value
from leaderlease.paxos.messages import Copied, CopyPage, CopyRequest
from leaderlease.paxos.reconfiguration import COPY_BYTES_MAX, COPY_PAGE_MAX, Copy, copy_page, to_write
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


def test_only_first_page_is_flagged_as_start_of_data_when_copying_from_empty_peer() -> None:
    copy, source, own = Copy(), holding(), holding()
    assert [_read_page(copy, source, own).is_from_start for _ in range(2)] == [True, False]


@pytest.mark.parametrize("is_compacting", [False, True])
def test_k9_copying_registers_from_peer_records_whether_peer_is_compacting(is_compacting: bool) -> None:
    copy, source = Copy(), holding()
    source.open(2, {}, 0, is_compacting=is_compacting)
    _read_page(copy, source, holding())
    assert copy.is_compacting is is_compacting


def test_progress_of_copying_registers_is_updated_after_each_page() -> None:
    count = COPY_PAGE_MAX + 1
    copy, source, own = Copy(), holding(*(f"l/{number}" for number in range(count))), holding()
    assert (copy.registers, copy.has_ended) == (0, False)
    _read_page(copy, source, own)
    assert (copy.registers, copy.has_ended, copy.is_first_pass) == (count, False, True)
    _read_page(copy, source, own)
    assert (copy.registers, copy.has_ended, copy.is_first_pass) == (count, True, False)


def test_local_registers_that_peer_lacks_are_detected_in_batches() -> None:
    keys = ["l/a", "l/b", "l/c"]
    copy, own = Copy(), Acceptor(1, [Record(key, BALLOT, BALLOT, VALUE) for key in keys], 0, 0)
    _read_page(copy, holding(), own)
    assert (copy.compare(own, 2), list(copy.differing)) == (False, keys[:2])
    assert (copy.compare(own, 2), list(copy.differing)) == (True, keys)


def test_register_no_longer_differs_from_peer_after_same_value_is_accepted_locally() -> None:
    copy, own = Copy(), holding()
    _read_page(copy, holding(KEY), own)
    assert list(copy.differing) == [KEY]
    accept(own, KEY, BALLOT)
    assert copy.compare(own)
    assert not copy.differing


def test_register_deleted_on_peer_is_removed_from_data_copied_from_that_peer() -> None:
    copy, source, own = Copy(), holding(KEY), holding(KEY)
    _read_page(copy, source, own)
    source.open(2, {KEY: Copied(KEY, ZERO, None)}, 0)
    _read_page(copy, source, own)
    assert (copy.entries, list(copy.differing)) == ({}, [KEY])


def test_k4_only_missing_values_and_ballots_are_written_before_new_epoch_starts() -> None:
    copies = [
        Copied("l/gone", ZERO, None),
        Copied("l/same", BALLOT, VALUE),
        Copied("l/higher", HIGHER, VALUE),
        Copied("l/new", BALLOT, VALUE),
    ]
    records = to_write(holding("l/gone", "l/same", "l/higher"), {copy.key: copy for copy in copies})
    assert list(records) == [Record("l/higher", HIGHER, HIGHER, VALUE), Record("l/new", BALLOT, BALLOT, VALUE)]
