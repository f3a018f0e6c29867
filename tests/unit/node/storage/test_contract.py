"""The storage contract (``node/storage/base.py``), tested against the SQLite and in-memory implementations."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from leaderlease.errors import InvariantViolated, StorageError, WrongDirectory
from leaderlease.node.storage.base import BOOT_HISTORY_MAX, Boot, Storage
from leaderlease.paxos.acceptor import Ceiling, Record
from leaderlease.paxos.ballot import ZERO, Ballot
from leaderlease.paxos.lease import Value
from support import messages as said
from support.disks import CLUSTER, MEMBERS, OTHER_CLUSTER, Owner, configuration, record
from support.memory import MemoryDisk, MemoryStorage


class Bench:
    """A harness that opens one disk, runs its callbacks and injects failures."""

    failures: list[StorageError]

    def open(self) -> Storage:
        raise NotImplementedError

    def until(self, condition: Callable[[], object]) -> None:
        """Process writes and callbacks until the condition holds."""
        raise NotImplementedError

    def run_rest(self) -> None:
        """Run the callbacks that are already queued."""
        raise NotImplementedError

    def fail(self, storage: Storage) -> None:
        """Make every later write fail."""
        raise NotImplementedError


class SqliteBench(Bench):
    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._owner = Owner()
        self.failures = self._owner.failures
        self.opened: list[Storage] = []

    def open(self) -> Storage:
        self.opened.append(self._owner.open(self._directory))
        return self.opened[-1]

    def until(self, condition: Callable[[], object]) -> None:
        self._owner.until(condition)

    def run_rest(self) -> None:
        self._owner.run_rest()

    def fail(self, storage: Storage) -> None:
        storage._connection.execute("PRAGMA query_only=ON")


class MemoryBench(Bench):
    def __init__(self) -> None:
        self._disk = MemoryDisk(MEMBERS[0])
        self.failures = []
        self.opened: list[Storage] = []

    def open(self) -> Storage:
        self.opened.append(MemoryStorage(self._disk, None, self.failures.append))
        return self.opened[-1]

    def until(self, condition: Callable[[], object]) -> None:
        for _ in range(100):
            if condition():
                return
            for storage in self.opened:
                storage.flush()
        pytest.fail("the condition never holds")

    def run_rest(self) -> None:
        for storage in self.opened:
            storage.deliver()

    def fail(self, storage: Storage) -> None:
        storage.fail()


@pytest.fixture(params=["sqlite", "memory"])
def bench(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Bench]:
    made = SqliteBench(tmp_path / "data") if request.param == "sqlite" else MemoryBench()
    yield made
    for storage in made.opened:
        storage.close()


def _reopen(bench: Bench, storage: Storage) -> Storage:
    storage.close()
    return bench.open()


def test_new_disk_is_empty_and_has_a_member_id(bench: Bench) -> None:
    """A newly formatted disk has a member UUID, a restart counter of 1 and no promises."""
    storage = bench.open()
    assert storage.identity.member
    assert storage.identity.boot.boot_nonce
    assert (storage.identity.cluster, storage.identity.boot.incarnation) == ("", 1)
    loaded = storage.load()
    assert (loaded.records, loaded.ceiling, loaded.configuration) == ((), 0, None)
    assert storage.peers() == {}


def test_reopening_a_disk_increments_its_restart_counter(bench: Bench) -> None:
    """Each startup also generates a new nonce. A limited number of earlier nonces is stored (R3, H12, H24)."""
    storage = bench.open()
    identities = [storage.identity]
    for _ in range(BOOT_HISTORY_MAX + 2):
        storage = _reopen(bench, storage)
        identities.append(storage.identity)
    lives = [identity.boot for identity in identities]
    nonces = [boot.boot_nonce for boot in lives]
    assert [boot.incarnation for boot in lives] == list(range(1, BOOT_HISTORY_MAX + 4))
    assert len(set(nonces)) == BOOT_HISTORY_MAX + 3
    assert [boot.earlier for boot in lives[:3]] == [(), (nonces[0],), (nonces[1], nonces[0])]
    assert lives[-1].earlier == tuple(reversed(nonces[2:-1]))
    assert len({identity.member for identity in identities}) == 1


def test_callbacks_run_in_order_and_never_inside_append(bench: Bench) -> None:
    """A callback confirms durability, so it cannot run before ``append`` returns.

    The order is also preserved across batches.
    """
    storage = bench.open()
    done: list[int] = []
    for number in range(3000):
        storage.append(record(f"l/{number % 7}", number + 1), lambda number=number: done.append(number))
    assert done == []
    bench.until(lambda: len(done) == 3000)
    assert done == list(range(3000))


def test_acknowledged_write_is_durable(bench: Bench) -> None:
    """Once the callback has run, ``load`` returns the record, even after a restart."""
    storage = bench.open()
    done: list[int] = []
    storage.append(record("l/a", 1), lambda: done.append(1))
    bench.until(lambda: done)
    assert storage.load().records == (record("l/a", 1),)
    assert _reopen(bench, storage).load().records == (record("l/a", 1),)


@pytest.mark.parametrize(
    "sample",
    [
        record("l/default/web", 7),
        Record("l/promised-only", Ballot(2**63 - 1, MEMBERS[1], 2**40), ZERO, None),
        Record("l/ünï \0 'quoted\"", Ballot(1, MEMBERS[0], 1), ZERO, None),
        Record("m/body", Ballot(3, MEMBERS[0], 1), Ballot(2, MEMBERS[0], 1), Value(2, body=b"\0\xff" * 5000)),
        Record("l/never", Ballot(4, MEMBERS[0], 1), Ballot(4, MEMBERS[0], 1), Value(1, duration_ms=None)),
    ],
    ids=lambda sample: sample.key.split()[0],
)
def test_record_is_unchanged_after_reopening(bench: Bench, sample: Record) -> None:
    """Every field must round-trip, including extreme values."""
    storage = bench.open()
    storage.append(sample, lambda: None)
    assert _reopen(bench, storage).load().records == (sample,)


def test_last_write_to_a_register_wins(bench: Bench) -> None:
    """The last write wins whether the writes are in the same batch or in different batches."""
    storage = bench.open()
    for counter in range(1, 6):
        storage.append(record("l/a", counter), lambda: None)
    storage.append(Ceiling(100), lambda: None)
    storage.append(Ceiling(200), lambda: None)
    storage = _reopen(bench, storage)
    storage.append(record("l/a", 9), lambda: None)
    loaded = _reopen(bench, storage).load()
    assert loaded.records == (record("l/a", 9),)
    assert loaded.ceiling == 200


def test_records_spanning_several_batches_survive_reopening(bench: Bench) -> None:
    storage = bench.open()
    samples = [record(f"l/{number:05}", number + 1) for number in range(2500)]
    for sample in samples:
        storage.append(sample, lambda: None)
    loaded = _reopen(bench, storage).load()
    assert {one.key: one for one in loaded.records} == {one.key: one for one in samples}


def test_cluster_id_is_set_once_configuration_is_durable(bench: Bench) -> None:
    storage = bench.open()
    done: list[str] = []
    storage.configure(configuration(), lambda: done.append(storage.identity.cluster))
    assert storage.identity.cluster == ""
    bench.until(lambda: done)
    assert done == [CLUSTER]
    storage = _reopen(bench, storage)
    assert storage.identity.cluster == CLUSTER
    assert storage.load().configuration == configuration()


def test_configuration_of_another_cluster_is_rejected(bench: Bench) -> None:
    """A member never changes its cluster, so such a configuration indicates a bug."""
    storage = bench.open()
    done: list[int] = []
    storage.configure(configuration(), lambda: done.append(1))
    bench.until(lambda: done)
    with pytest.raises(InvariantViolated, match=OTHER_CLUSTER):
        storage.configure(configuration(OTHER_CLUSTER), lambda: None)


def test_latest_restart_counter_of_each_peer_is_persisted(bench: Bench) -> None:
    """``peers()`` returns a peer's new restart counter only after it has been written to disk (H24)."""
    storage = bench.open()
    done: list[int] = []
    storage.remember_peer(MEMBERS[1], Boot(3, "x"), lambda: done.append(1))
    storage.remember_peer(MEMBERS[2], Boot(1, "y"), lambda: done.append(2))
    storage.remember_peer(MEMBERS[1], Boot(4, "z", ("x",)), lambda: done.append(3))
    assert storage.peers() == {}
    bench.until(lambda: len(done) == 3)
    expected = {MEMBERS[1]: Boot(4, "z", ("x",)), MEMBERS[2]: Boot(1, "y")}
    assert storage.peers() == expected
    assert _reopen(bench, storage).peers() == expected


def test_failed_batch_is_never_acknowledged(bench: Bench) -> None:
    """No callback runs for the failed batch or later ones, and the failure is reported once (R9, H26, H27)."""
    storage = bench.open()
    done: list[str] = []
    storage.append(record("l/before", 1), lambda: done.append("before"))
    bench.until(lambda: done)
    bench.fail(storage)
    storage.append(record("l/failed", 2), lambda: done.append("failed"))
    bench.until(lambda: bench.failures)
    storage.append(record("l/after", 3), lambda: done.append("after"))
    storage.configure(configuration(), lambda: done.append("configured"))
    storage.close()
    bench.run_rest()
    assert done == ["before"]
    assert len(bench.failures) == 1
    assert isinstance(bench.failures[0], StorageError)


def test_nothing_is_written_after_a_failure(bench: Bench) -> None:
    """After a restart, the acknowledged records exist, but those appended after the failure do not."""
    storage = bench.open()
    done: list[int] = []
    storage.append(record("l/before", 1), lambda: done.append(1))
    bench.until(lambda: done)
    bench.fail(storage)
    storage.append(record("l/failed", 2), lambda: None)
    bench.until(lambda: bench.failures)
    storage.append(record("l/after", 3), lambda: None)
    keys = {one.key for one in _reopen(bench, storage).load().records}
    assert "l/before" in keys
    assert "l/after" not in keys


def test_close_flushes_queued_writes_without_running_their_callbacks(bench: Bench) -> None:
    storage = bench.open()
    done: list[int] = []
    storage.append(record("l/a", 1), lambda: done.append(1))
    storage.close()
    storage.close()
    bench.run_rest()
    assert done == []
    storage.append(record("l/late", 2), lambda: done.append(2))
    assert bench.open().load().records == (record("l/a", 1),)


def test_disk_in_use_cannot_be_opened_until_closed(bench: Bench) -> None:
    storage = bench.open()
    with pytest.raises(WrongDirectory, match=said.LOCKED):
        bench.open()
    assert _reopen(bench, storage).identity.boot.incarnation == 2


def test_age_of_oldest_pending_write_is_zero_when_storage_is_idle(bench: Bench) -> None:
    """Each fsync duration is also reported only once (H26)."""
    storage = bench.open()
    assert storage.oldest_pending_ms() == 0.0
    done: list[int] = []
    storage.append(record("l/a", 1), lambda: done.append(1))
    bench.until(lambda: done)
    storage.close()
    assert storage.oldest_pending_ms() == 0.0
    assert all(seconds >= 0 for seconds in storage.fsync_seconds())
    assert storage.fsync_seconds() == []


def test_record_deletions_and_appends_are_applied_in_order(bench: Bench) -> None:
    """Records can be deleted on their own or together with a configuration change. Unknown keys are ignored (K9)."""
    storage = bench.open()
    keys = [f"l/{number}" for number in range(1_500)]
    for key in keys:
        storage.append(record(key, 1), lambda: None)
    storage.drop([*keys[2:], "l/unknown"], lambda: None)
    storage.append(record("l/2", 2), lambda: None)
    storage.configure(configuration(), lambda: None, ["l/1"])
    loaded = _reopen(bench, storage).load()
    assert (loaded.records, loaded.configuration) == ((record("l/0", 1), record("l/2", 2)), configuration())
