"""Sums of hashes, by which two members compare their registers without sending them (V3).

- A register's hash covers everything that a copy would transfer, including whether the lease is vacant.
- Equal sums stand in for a copy (K3), so the hash is a cryptographic one. Hashes are added, and not combined with XOR,
  because a set of entries whose XOR is zero is easy to construct.
- Members of different releases compare these sums, so the hash and the assignment to buckets must never change.

A hash of the name selects the bucket, because sums over ranges of names would need a scan for every comparison. Members
rarely differ, so the disk has no index for buckets: it would change the format, and add a page to every write.
"""

import zlib
from collections import defaultdict
from collections.abc import Iterable
from hashlib import blake2b
from typing import Final

import msgspec

from leaderlease.paxos.messages import Copied

BUCKETS: Final = 4_096
"""Number of buckets. With a million leases, one differing register costs the transfer of about 250."""
SUM_BYTES: Final = 16
MODULUS: Final = 1 << 8 * SUM_BYTES
_HASHER: Final = blake2b(digest_size=SUM_BYTES)
"""Copying this is faster than creating a hash object."""

_encode = msgspec.msgpack.Encoder().encode


def bucket_of(key: str) -> int:
    """Return the bucket of a register."""
    return zlib.crc32(key.encode()) % BUCKETS


def hash_of(entry: Copied) -> int:
    """Return what a register adds to the sum of its bucket. A register without a value adds nothing."""
    if entry.value is None:
        return 0
    hasher = _HASHER.copy()
    hasher.update(_encode(entry))
    return int.from_bytes(hasher.digest())


def encode_sum(value: int) -> bytes:
    """Return a sum in the form in which members exchange it."""
    return (value % MODULUS).to_bytes(SUM_BYTES)


def encode_buckets(buckets: Iterable[int]) -> bytes:
    """Return a set of buckets with one byte for each bucket, which is 1 if it is in the set."""
    chosen = bytearray(BUCKETS)
    for bucket in buckets:
        chosen[bucket] = 1
    return bytes(chosen)


class Sums:
    """The sum of the hashes in each bucket.

    Attributes:
        total: The sum over all buckets.
    """

    def __init__(self) -> None:
        self.total = 0
        self._sums: defaultdict[int, int] = defaultdict(int)

    def add(self, key: str, amount: int) -> None:
        """Add ``amount``, which may be negative, to the bucket of a register."""
        self.total += amount
        self._sums[bucket_of(key)] += amount

    def __add__(self, other: Sums) -> Sums:
        both = Sums()
        both.total = self.total + other.total
        both._sums.update(self._sums)
        for bucket, amount in other._sums.items():
            both._sums[bucket] += amount
        return both

    def encode(self) -> bytes:
        """Return the sums of all buckets, in order."""
        return b"".join([encode_sum(self._sums.get(bucket, 0)) for bucket in range(BUCKETS)])

    def differences(self, encoded: bytes) -> dict[int, int]:
        """Return by how much another member's sums differ from these, for each bucket in which they do."""
        found = {}
        for bucket in range(BUCKETS):
            theirs = int.from_bytes(encoded[bucket * SUM_BYTES : (bucket + 1) * SUM_BYTES])
            if difference := (theirs - self._sums.get(bucket, 0)) % MODULUS:
                found[bucket] = difference
        return found
