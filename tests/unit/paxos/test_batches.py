"""Tests that operations on multiple registers or sources process every one of them."""

from leaderlease.paxos.acceptor import Acceptor
from leaderlease.paxos.ballot import ZERO
from leaderlease.paxos.copies import Copy, copy_page
from leaderlease.paxos.lease import Value, digest
from leaderlease.paxos.messages import Copied, CopyRequest, Renew, Renewed, RenewItem
from leaderlease.paxos.reconfiguration import plan
from leaderlease.paxos.register import STALE_MAX, Changes, Record
from support.acceptors import BALLOT, HIGHER, SECOND, VALUE, holding
from support.core import BOB


def test_r2_every_failed_item_in_renewal_batch_is_reported() -> None:
    records = [Record("l/promised", HIGHER, BALLOT, VALUE), Record("l/taken", HIGHER, HIGHER, Value(2, BOB))]
    items = tuple(RenewItem(key, BALLOT.counter, digest(VALUE)) for key in ("l/new", "l/promised", "l/taken") * 2)
    assert Acceptor(1, records, 0, 0).renew(Renew(1, 7, "3", 1, items), 0) == Renewed(7, (1, 2, 4, 5), (0, 3))


def test_k3_new_epoch_merges_the_registers_copied_from_different_members() -> None:
    own, copies = holding(), {"l/a": Copy(), "l/b": Copy()}
    for key, copy in copies.items():
        copy.take(copy_page(holding(key), CopyRequest(1, 0), 0), own, 0)
    planned = plan(own, SECOND, list(copies.values()), 0, is_source=False)
    assert planned.copies == {key: Copied(key, BALLOT, VALUE) for key in copies}


def test_k3_acceptor_can_both_delete_and_add_registers_when_it_starts_an_epoch() -> None:
    acceptor = holding("l/a", "l/c")
    acceptor.open(2, {"l/a": Copied("l/a", ZERO, None), "l/b": Copied("l/b", BALLOT, VALUE)}, 0)
    assert (sorted(acceptor.registers), acceptor.digest) == (["l/b", "l/c"], holding("l/b", "l/c").digest)


def test_k3_change_log_keeps_order_when_stale_entries_are_pruned() -> None:
    changes = Changes(0)
    for key in ("a", "b", *"c" * 2 * STALE_MAX):
        changes.note(key)
    assert list(changes.after(1)) == [("b", 2), ("c", 2 + 2 * STALE_MAX)]
