"""Reads a stopped node's data directory for ``leaderlease node inspect``.

- Nothing is written, not even the incarnation number, so a read-only copy can also be inspected.
- Corruption is reported but never repaired. If the data is corrupt, the rest of the output may be incomplete.
"""

from pathlib import Path

import msgspec

from leaderlease.node.storage.base import Boot, Identity
from leaderlease.node.storage.directory import DirectoryLock, read_image
from leaderlease.paxos.acceptor import Record
from leaderlease.paxos.membership import Configuration


class Inspection(msgspec.Struct, frozen=True):
    """The result of inspecting a data directory.

    Attributes:
        directory: The directory's path.
        format: The storage format version.
        identity: The member's identity, or None if it cannot be read.
        configuration: The cluster configuration, or None before bootstrap.
        ceiling: The upper bound on promised ballots. All ballots up to this counter are treated as promised.
        registers: The stored registers, sorted by key.
        peers: The latest known startup record for each peer, keyed by member UUID.
        checked: The number of rows whose checksums were checked.
        problems: A description of each problem found. Empty if the data is intact.
        timeout_s: The disk timeout left by a process that did not shut down cleanly, or None.
    """

    directory: str
    format: int
    identity: Identity | None
    configuration: Configuration | None
    ceiling: int
    registers: tuple[Record, ...]
    peers: dict[str, Boot]
    checked: int
    problems: tuple[str, ...]
    timeout_s: float | None = None

    @property
    def epoch(self) -> int:
        """The stored configuration's epoch, or 0 before bootstrap."""
        return self.configuration.epoch if self.configuration is not None else 0


def inspect(directory: Path) -> Inspection:
    """Read a data directory and check its integrity.

    Raises:
        WrongDirectory: The directory contains no data, has a newer format, or is locked by a running node.
        CorruptRecord: The data is too corrupt to inspect.
        StorageError: The directory cannot be read.
    """
    lock = DirectoryLock(directory, is_required=False)
    try:
        contents = read_image(directory)
    finally:
        lock.release()
    return Inspection(
        directory=str(directory),
        format=contents.format,
        identity=contents.identity if contents.mine is not None else None,
        configuration=contents.configuration,
        ceiling=contents.ceiling,
        registers=tuple(contents.records),
        peers=contents.peers,
        checked=contents.checked,
        problems=tuple(contents.problems),
        timeout_s=contents.timeout_s,
    )
