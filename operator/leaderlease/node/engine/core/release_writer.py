"""Releases non-permanent leases in memory immediately, and records the releases on disk later (protocol, S7).

- No ballot or response waits for the disk write. If the node restarts before the write, it waits for the full lease
  duration again.
- The write is skipped if the lease has a new holder by the time it is due, which is the common case.
"""

from typing import Final

from leaderlease.node.engine.core.ports import Ports
from leaderlease.node.storage.base import Storage
from leaderlease.paxos.acceptor import Acceptor
from leaderlease.paxos.lease import Value
from leaderlease.paxos.messages import Release

NOTE_AFTER_MS: Final = 500
"""How long writing a release to disk may be delayed."""
NOTES_MAX: Final = 256
"""Maximum number of release records queued for writing at once, so that they do not delay Paxos writes."""


class ReleaseWriter:
    """Applies lease releases to an acceptor's in-memory state, and writes them to disk later."""

    def __init__(self, acceptor: Acceptor, storage: Storage, ports: Ports) -> None:
        self._acceptor = acceptor
        self._storage = storage
        self._ports = ports
        self._is_noting = False

    def take(self, message: Release) -> Value | None:
        """Apply a ``Release`` message to the acceptor, and return the released lease's value.

        Return None if the message does not match the value that the acceptor currently stores.
        """
        value = self._acceptor.release(message)
        self.note_soon()
        return value

    def note_soon(self) -> None:
        """Schedule a batched disk write of the pending lease releases."""
        if self._acceptor.unnoted and not self._is_noting:
            self._is_noting = True
            self._ports.call_later(NOTE_AFTER_MS, self._note)

    def note_all(self) -> None:
        """Write all pending lease releases to disk immediately. Called before the process exits."""
        for record in self._acceptor.notes(len(self._acceptor.unnoted)):
            self._storage.append(record, lambda: None)

    def _note(self) -> None:
        """Write one batch of lease releases to disk, and start the next batch when the write is durable."""
        records = self._acceptor.notes(NOTES_MAX)
        for record in records[:-1]:
            self._storage.append(record, lambda: None)
        if records:
            self._storage.append(records[-1], self._note)
        else:
            self._is_noting = False
            self.note_soon()
