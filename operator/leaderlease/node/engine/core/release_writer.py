"""Releases of leases with a duration take effect in memory at once, and reach the disk later (protocol, S7).

Rule 1: no ballot or answer waits for this write. A node that restarts before it runs the full timer again.
Rule 2: most leases have a new holder before their release is due to be written. The write is then skipped.
"""

from typing import Final

from leaderlease.node.engine.core.ports import Ports
from leaderlease.paxos.acceptor import Acceptor
from leaderlease.paxos.lease import Value
from leaderlease.paxos.messages import Release
from leaderlease.storage.base import Storage

NOTE_AFTER_MS: Final = 500
"""How long a release may wait for its record."""
NOTES_MAX: Final = 256
"""Maximum number of release notes queued for the disk, so that they do not delay the records of ballots."""


class ReleaseWriter:
    """Applies releases to one acceptor, and writes them to disk."""

    def __init__(self, acceptor: Acceptor, storage: Storage, ports: Ports) -> None:
        self._acceptor = acceptor
        self._storage = storage
        self._ports = ports
        self._is_noting = False

    def take(self, message: Release) -> Value | None:
        """Stop the timer of a released value, and return the value; None if another one is held here."""
        value = self._acceptor.release(message)
        self.note_soon()
        return value

    def note_soon(self) -> None:
        """Write all pending notes together, a moment later."""
        if self._acceptor.unnoted and not self._is_noting:
            self._is_noting = True
            self._ports.call_later(NOTE_AFTER_MS, self._note)

    def note_all(self) -> None:
        """Write all pending notes now, because the process is about to exit."""
        for record in self._acceptor.notes(len(self._acceptor.unnoted)):
            self._storage.append(record, lambda: None)

    def _note(self) -> None:
        """Write one batch of notes, and continue when it is durable."""
        records = self._acceptor.notes(NOTES_MAX)
        for record in records[:-1]:
            self._storage.append(record, lambda: None)
        if records:
            self._storage.append(records[-1], self._note)
        else:
            self._is_noting = False
            self.note_soon()
