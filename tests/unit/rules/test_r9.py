"""Tests that a node leaves the quorum instead of retrying after a write, fsync or checksum failure (R9)."""

import contextlib
import sqlite3
from pathlib import Path

import pytest

from leaderlease.errors import CorruptRecord, RemoteProtocolError, StorageError
from leaderlease.node.storage.directory import DATABASE
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.membership import MEMBER_KEY
from leaderlease.paxos.messages import Accept, Accepted, Peek, Peeked, Ping, Prepare, Promise
from leaderlease.wire.codec import PEER
from leaderlease.wire.session import Granted
from support.core import ALICE, BOB, CHARLIE
from support.disks import Owner, record
from support.nodes import KEY, Cluster

VALUE = Value(1, ALICE, 1_000)


def _break(cluster: Cluster, member: int) -> list[StorageError]:
    failures: list[StorageError] = []
    storage = cluster[member].storage
    storage._on_failure = failures.append
    storage.fail()
    return failures


def test_h26_h27_failed_write_is_never_acknowledged() -> None:
    cluster = Cluster()
    failures = _break(cluster, 2)
    replies: list[object] = []
    cluster.holds = lambda source, target, message: bool(source == "2" and (replies.append(message) or True))
    ballot = Ballot(1, "1", 1)
    cluster[2].driver.on_message("1", Accept(1, KEY, ballot, VALUE))
    cluster[2].driver.on_message("1", Prepare(1, "l/shop/other", ballot, ALICE.nonce))
    cluster.run(1_000)
    assert len(failures) == 1
    assert not [reply for reply in replies if isinstance(reply, Accepted | Promise)]
    assert cluster[2].register().value is None
    assert KEY not in cluster[2].disk.records


def test_h26_nothing_is_written_after_failed_write() -> None:
    """A later fsync could report success even though the failed one discarded dirty pages."""
    cluster = Cluster()
    failures = _break(cluster, 2)
    for counter in (1, 2, 3):
        cluster[2].driver.on_message("1", Accept(1, f"l/shop/{counter}", Ballot(counter, "1", 1), VALUE))
        cluster.run(100)
    cluster[2].storage._will_fail = False
    cluster[2].driver.on_message("1", Accept(1, "l/shop/later", Ballot(9, "1", 1), VALUE))
    cluster.run(100)
    assert len(failures) == 1
    assert cluster[2].disk.records.keys() == {MEMBER_KEY}


def test_h26_election_succeeds_when_one_of_three_disks_fails() -> None:
    cluster = Cluster()
    _break(cluster, 2)
    alice = cluster[1].client("alice")
    alice.acquire(ALICE)
    cluster.run(100)
    assert alice.got(Granted)
    assert cluster[2].holder() == ""


def test_stopped_driver_sends_no_replies() -> None:
    """The driver must not reply even when a pending write completes after it has stopped."""
    cluster = Cluster()
    sent: list[object] = []
    driver = cluster[2].driver
    driver.on_message("1", Accept(1, KEY, Ballot(1, "1", 1), VALUE))
    driver.stop()
    cluster.holds = lambda source, target, message: bool(source == "2" and (sent.append(message) or True))
    driver.on_message("1", Ping(1, 1))
    driver.on_message("1", Prepare(1, KEY, Ballot(2, "1", 1), ALICE.nonce))
    cluster.run(100)
    assert sent == []


def test_h11_node_halts_when_it_receives_two_values_for_the_same_ballot() -> None:
    cluster = Cluster()
    ballot = Ballot(1, "1", 1)
    node = cluster[2]
    node.driver.on_message("1", Accept(1, KEY, ballot, VALUE))
    cluster.run()
    node.driver.on_message("1", Accept(1, KEY, ballot, Value(1, BOB, 1_000)))
    assert str(ballot) in node.ports.halted
    assert node.driver.is_stopped


def test_h27_failed_batch_is_not_reported_durable(tmp_path: Path) -> None:
    owner = Owner()
    with contextlib.closing(owner.open(tmp_path / "data")) as storage:
        storage._connection.execute("PRAGMA query_only=ON")
        storage.append(record("l/a", 1), lambda: pytest.fail("announced, and not durable"))
        owner.until(lambda: owner.failures)
        owner.run_rest()


@pytest.mark.parametrize("damage", ["crc = crc + 1", "body = (SELECT body FROM entry WHERE key = 'l/b')"])
def test_h25_storage_with_bad_record_checksum_fails_to_open(tmp_path: Path, damage: str) -> None:
    """A node that loaded only the readable records would forget promises and accepted values."""
    owner = Owner()
    storage = owner.open(tmp_path / "data")
    owner.store(storage, record("l/a", 1), record("l/b", 2))
    storage.close()
    connection = sqlite3.connect(tmp_path / "data" / DATABASE)
    with connection:
        connection.execute(f"UPDATE entry SET {damage} WHERE key = 'l/a'")
    connection.close()
    with pytest.raises(CorruptRecord):
        owner.open(tmp_path / "data")


def test_h25_frame_with_bad_checksum_raises_protocol_error() -> None:
    """Without the checksum, the corrupted frame would decode as a different valid message."""
    frame = bytearray(PEER.encode_many([Ping(1, 77)]))
    frame[frame.rindex(77)] ^= 1
    with pytest.raises(RemoteProtocolError):
        PEER.decoder().feed(bytes(frame))


def test_h26_stalled_disk_blocks_new_grants_but_not_renewals() -> None:
    cluster = Cluster()
    alice = cluster[1].client("alice")
    alice.acquire(ALICE)
    cluster.run()
    storage = cluster[1].storage
    storage.oldest_pending_ms = lambda: 60_000.0  # type: ignore[method-assign]
    alice.keepalive()
    cluster.run()
    assert cluster[1].register().remaining_ms(cluster.now_ms) == 1_001
    bob = cluster[1].client("bob")
    bob.acquire(BOB, name="shop/other")
    cluster.run(1_000)
    assert not bob.got(Granted)
    del storage.oldest_pending_ms  # type: ignore[attr-defined]
    cluster.run(1_000)
    assert bob.got(Granted)


def test_h26_node_does_not_propose_when_disk_stalls_during_quorum_read() -> None:
    """Node 1 has missed a term and reads from a majority. Its disk stalls before it learns that the lease is vacant."""
    cluster = Cluster()
    alice, charlie, bob = cluster[2].client("alice"), cluster[3].client("charlie"), cluster[1].client("bob")
    alice.acquire(ALICE)
    cluster.run()
    cluster.loses = lambda source, target, message: target == "1" != source
    alice.release(ALICE)
    cluster.run()
    charlie.acquire(CHARLIE)
    cluster.run()
    charlie.release(CHARLIE)
    cluster.run()
    assert cluster[1].holder() == "alice"
    assert cluster[1].is_live(), "node 1 must have missed the releases"
    looks: list[object] = []
    cluster.loses = lambda source, target, message: bool(isinstance(message, Peek) and looks.append(message))
    cluster.holds = lambda source, target, message: isinstance(message, Peeked) and message.key == KEY
    bob.acquire(BOB, is_waiting=False)
    cluster.run()
    assert looks
    storage = cluster[1].storage
    storage.oldest_pending_ms = lambda: 60_000.0  # type: ignore[method-assign]
    looks.clear()
    cluster.let_through()
    cluster.run(2_000)
    assert cluster[2].holder() == "charlie"
    assert len(looks) <= 20, "the node repeats the read in a tight loop"
    assert not bob.inbox
    del storage.oldest_pending_ms  # type: ignore[attr-defined]
    cluster.run(1_000)
    assert bob.got(Granted)
