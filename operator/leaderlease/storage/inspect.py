"""Reads the data directory of a stopped node, for ``leaderlease node inspect``.

Rule 1: nothing is written, and the incarnation does not change. So a read-only copy can be inspected, too.
Rule 2: damage is reported and never repaired. The rest of the output may then be incomplete.
"""

from pathlib import Path

import msgspec

from leaderlease.paxos.acceptor import Record
from leaderlease.paxos.membership import Configuration
from leaderlease.storage.base import Boot, Identity
from leaderlease.storage.directory import DirectoryLock, read_image


class Inspection(msgspec.Struct, frozen=True):
    """What a data directory holds.

    Attributes:
        directory: Path of the directory.
        format: Version of the data format.
        identity: None if it cannot be read.
        configuration: None before the bootstrap.
        ceiling: Every ballot up to this counter counts as promised.
        registers: In order of their keys.
        peers: Member uuid -> its latest boot, as seen.
        checked: Rows whose checksum was compared.
        problems: One sentence each; empty if the data is intact.
        timeout_s: The disk timeout of a process that has not stopped cleanly; None if none is stored.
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
        """Number of the configuration; 0 before the bootstrap."""
        return self.configuration.epoch if self.configuration is not None else 0


def inspect(directory: Path) -> Inspection:
    """Read and check a data directory.

    Raises:
        WrongDirectory: It holds no data, a newer format, or a running node has locked it.
        CorruptRecord: Too damaged to show anything.
        StorageError: It cannot be read.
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
