"""Keeps the checksum of every database row in 16 bytes of memory, whatever the length of its key.

So a new name needs no read, and a read proves that the disk has not lost or reverted the row. A Bloom filter could not
forget a name, and would verify nothing.

- Rows are told apart by 110 bits of a cryptographic hash, so two of them are never confused.
- One thread makes changes. Another thread may ask whether a row exists, because each change is a single operation on a
  ``bytearray``.
"""

from collections import defaultdict
from collections.abc import Sequence
from functools import lru_cache
from hashlib import blake2b
from typing import Final

GROUPS: Final = 16_384
"""Number of groups. A lookup searches one of them, which has 1 KiB if there are a million rows."""
TAG_BYTES: Final = 12
CRC_BYTES: Final = 4
PLACES_KEPT: Final = 1_024
"""Number of recently written rows whose hash is cached. A lease that is in use is written again and again."""
_HASHER: Final = blake2b(digest_size=TAG_BYTES + 2)
"""Copying this is faster than creating a hash object."""


class Checksums:
    """A mapping from the names of rows to their CRCs. It cannot list the names."""

    def __init__(self) -> None:
        self._groups: defaultdict[int, bytearray] = defaultdict(bytearray)

    def __contains__(self, name: bytes) -> bool:
        group, tag = _place(name)
        return tag in self._groups.get(group, b"")

    def get(self, name: bytes) -> int | None:
        """Return the CRC of a row, or None if there is no such row."""
        number, tag = _place(name)
        group = self._groups.get(number, b"")
        at = group.find(tag) + TAG_BYTES
        return int.from_bytes(group[at : at + CRC_BYTES]) if at >= TAG_BYTES else None

    def add(self, names: Sequence[bytes], crcs: Sequence[int]) -> None:
        """Store the CRCs of rows that have none yet."""
        groups = self._groups
        for (number, tag), crc in zip(map(_place, names), crcs, strict=True):
            groups[number] += tag + crc.to_bytes(CRC_BYTES)

    def replace(self, name: bytes, crc: int) -> int:
        """Store the CRC of a row, and return the previous one, or 0 if the row is new."""
        number, tag = _recent_place(name)
        group = self._groups[number]
        at = group.find(tag) + TAG_BYTES
        if at < TAG_BYTES:
            group += tag + crc.to_bytes(CRC_BYTES)
            return 0
        before = int.from_bytes(group[at : at + CRC_BYTES])
        group[at : at + CRC_BYTES] = crc.to_bytes(CRC_BYTES)
        return before

    def remove(self, name: bytes) -> int:
        """Remove a row, and return its CRC, or 0 if there is no such row."""
        number, tag = _place(name)
        group = self._groups[number]
        at = group.find(tag) + TAG_BYTES
        if at < TAG_BYTES:
            return 0
        before = int.from_bytes(group[at : at + CRC_BYTES])
        del group[at - TAG_BYTES : at + CRC_BYTES]
        return before


def _place(name: bytes) -> tuple[int, bytes]:
    """Return the group of a row, and the tag that identifies the row there."""
    hasher = _HASHER.copy()
    hasher.update(name)
    hashed = hasher.digest()
    return (hashed[-1] << 8 | hashed[-2]) % GROUPS, hashed[:TAG_BYTES]


_recent_place: Final = lru_cache(maxsize=PLACES_KEPT)(_place)
