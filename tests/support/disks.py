"""Helpers for the storage tests: sample records, and a queue that replaces the event loop."""

from collections.abc import Callable
from pathlib import Path
from queue import SimpleQueue

from leaderlease.errors import StorageError
from leaderlease.node.storage.ownership import PROOF_S
from leaderlease.node.storage.sqlite import SqliteStorage, open_storage
from leaderlease.paxos.acceptor import Record
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Holder, Value
from leaderlease.paxos.membership import Configuration, first_configuration

CLUSTER = "c0c0c0c0-0000-4000-8000-000000000001"
OTHER_CLUSTER = "c0c0c0c0-0000-4000-8000-000000000002"
MEMBERS = [f"aaaaaaaa-0000-4000-8000-00000000000{digit}" for digit in range(3)]
PATIENCE_SECONDS = 60.0
"""A timeout that keeps a lost callback from hanging a test. It is not a performance limit."""


def record(key: str, counter: int) -> Record:
    """Return an acceptor's record of a held lease."""
    ballot = Ballot(counter, MEMBERS[0], 1)
    holder = Holder(f"pod-{counter}", "", f"{counter:032x}")
    return Record(key, ballot, ballot, Value(counter, holder, 3000, 0, 1_700_000_000_000 + counter))


def configuration(cluster: str = CLUSTER) -> Configuration:
    """Return a configuration of three members in epoch 1."""
    return first_configuration(cluster, {uuid: (f"node-{uuid[-1]}", "127.0.0.1:1") for uuid in MEMBERS})


class Owner:
    """A stand-in for the thread and event loop that own a storage instance. It runs callbacks only on request."""

    def __init__(self) -> None:
        self.closures: SimpleQueue[Callable[[], None]] = SimpleQueue()
        self.failures: list[StorageError] = []

    def open(self, directory: Path, expected_cluster: str | None = None, timeout_s: float = PROOF_S) -> SqliteStorage:
        """Open the storage in a directory. Its callbacks are queued for ``until`` to run."""
        return open_storage(
            directory, self.closures.put, self.failures.append, expected_cluster=expected_cluster, timeout_s=timeout_s
        )

    def until(self, condition: Callable[[], object]) -> None:
        """Run the queued callbacks in order until ``condition`` is true."""
        while not condition():
            self.closures.get(timeout=PATIENCE_SECONDS)()

    def run_rest(self) -> None:
        """Run all queued callbacks."""
        while not self.closures.empty():
            self.closures.get()()

    def settle(self, storage: SqliteStorage) -> None:
        """Take ownership of the disk immediately, skipping the startup delay."""
        done: list[bool] = []
        storage.settle(lambda: done.append(True))
        self.until(lambda: done)

    def store(self, storage: SqliteStorage, *records: Record) -> None:
        """Persist each record in a separate batch."""
        for one in records:
            done: list[str] = []
            storage.append(one, lambda done=done, key=one.key: done.append(key))
            self.until(lambda done=done: done)
