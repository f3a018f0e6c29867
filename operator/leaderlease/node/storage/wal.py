"""Checks the write-ahead log for corruption before SQLite reads it.

SQLite stops recovery at the first frame with a bad checksum, and treats the remaining frames as an unfinished write.
After a bit flip in the middle of the log, SQLite would silently drop acknowledged writes (H25).

- A transaction is appended only after the previous transaction was fsynced, so a crash can tear only the last
  transaction. If frames with this log's salts follow the commit frame of a damaged transaction, the disk has lost
  durable data.
- Nothing is written, so the files are preserved for diagnosis.

Three kinds of corruption cannot be detected:

- Damage confined to the last transaction looks like a torn write.
- Multi-bit damage that also erases the immediately preceding commits looks like a torn write too.
- A truncated log looks like a log to which nothing more was written.

Source: sqlite.org/fileformat2.html, section 4 "The Write-Ahead Log".
"""

import struct
from pathlib import Path
from typing import Final

import msgspec

HEADER_BYTES: Final = 32
FRAME_HEADER_BYTES: Final = 24
MAGIC: Final = 0x377F0682
"""The magic number in a WAL header. If the header also sets the lowest bit, checksums use big-endian words."""


class Wal(msgspec.Struct, frozen=True):
    """The state of a write-ahead log.

    Attributes:
        committed: The number of frames that belong to committed transactions.
        problem: A description of any corruption that lost committed data, or an empty string.
    """

    committed: int
    problem: str = ""


def read_wal(path: Path) -> Wal:
    """Read and verify a write-ahead log. A log that is missing, or all zeros after its header, is treated as empty."""
    data = path.read_bytes() if path.exists() else b""
    frames = data[HEADER_BYTES:]
    if frames == bytes(len(frames)):
        return Wal(0)
    magic, _, page_bytes, _, _, _, sum1, sum2 = struct.unpack(">8I", data[:HEADER_BYTES])
    order = ">" if magic & 1 else "<"
    running = _checksum(data[:24], order, (0, 0))
    if magic & ~1 != MAGIC or running != (sum1, sum2):
        # SQLite fsyncs the header before the first frame, so if there are frames, the header was once intact.
        return Wal(0, "the header of the write-ahead log is damaged")
    salts = data[16:24]
    frame_bytes = FRAME_HEADER_BYTES + page_bytes
    starts = range(HEADER_BYTES, len(data) - frame_bytes + 1, frame_bytes)
    committed = 0
    damaged_commit = None
    for index, start in enumerate(starts):
        _, size = struct.unpack_from(">2I", data, start)
        page = data[start + FRAME_HEADER_BYTES : start + frame_bytes]
        expected = _checksum(page, order, _checksum(data[start : start + 8], order, running))
        if data[start + 8 : start + 16] != salts or expected != struct.unpack_from(">2I", data, start + 16):
            if _was_written_as_commit(data[start : start + frame_bytes], order, running):
                damaged_commit = start
            break
        running = expected
        if size:
            committed = index + 1
    if _continues_behind_a_commit(data, starts[committed:], salts, damaged_commit):
        return Wal(committed, "the write-ahead log is damaged before its end")
    return Wal(committed)


def _was_written_as_commit(frame: bytes, order: str, before: tuple[int, int]) -> bool:
    """Return whether a log frame with a corrupt header was originally a commit frame, judging by its checksum.

    Corrupt salts do not affect the checksum. A commit frame stores a nonzero database size, so if the stored size is 0,
    every size that differs from 0 by one bit is tried.
    """
    number, size = struct.unpack_from(">2I", frame)
    stored = struct.unpack_from(">2I", frame, 16)
    page = frame[FRAME_HEADER_BYTES:]
    sizes = [size] if size else [1 << bit for bit in range(32)]
    return any(_checksum(struct.pack(">2I", number, written) + page, order, before) == stored for written in sizes)


def _continues_behind_a_commit(data: bytes, starts: range, salts: bytes, damaged_commit: int | None) -> bool:
    """Return whether the write-ahead log has frames after the transaction that recovery would discard."""
    is_behind_commit = False
    for start in starts:
        if start == damaged_commit:
            is_behind_commit = True
            continue
        # A frame with other salts predates the last restart of the log, and is already in the database.
        if data[start + 8 : start + 16] != salts:
            continue
        if is_behind_commit:
            return True
        is_behind_commit = data[start + 4 : start + 8] != b"\0\0\0\0"
    return False


def _checksum(data: bytes, order: str, before: tuple[int, int]) -> tuple[int, int]:
    first, second = before
    words = struct.unpack(f"{order}{len(data) // 4}I", data)
    for even, odd in zip(words[::2], words[1::2], strict=True):
        first = (first + even + second) & 0xFFFFFFFF
        second = (second + odd + first) & 0xFFFFFFFF
    return first, second
