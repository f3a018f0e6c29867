"""Keeps the name of a successor with its release, however that release travels.

Only the holder's node knows the name at first. A ballot or a read that finds a member without the release sends it a
copy, which can arrive before the original. Without the name, that member would propose its own candidate.
"""

from collections import OrderedDict
from typing import Final, NamedTuple

from msgspec.structs import replace

from leaderlease.node.engine.lease.vacancy import SUCCESSOR_GRACE_MS
from leaderlease.paxos.messages import Release

SUCCESSORS_MAX: Final = 4_096
"""Maximum number of leases whose successor is remembered. A forgotten one may lose its turn to another candidate."""


class _Successor(NamedTuple):
    digest: bytes
    name: str
    until_ms: int


class Successors:
    """The successor that the latest release of each lease has named."""

    def __init__(self) -> None:
        self._by_key: OrderedDict[str, _Successor] = OrderedDict()

    def named(self, release: Release, now_ms: int) -> Release:
        """Remember the successor of a release, or add the one that the same release has named recently."""
        known = self._by_key.get(release.key)
        if known is not None and known.digest == release.digest:
            return replace(release, successor=known.name) if now_ms < known.until_ms else release
        if release.successor:
            self._by_key[release.key] = _Successor(release.digest, release.successor, now_ms + SUCCESSOR_GRACE_MS)
            self._by_key.move_to_end(release.key)
            if len(self._by_key) > SUCCESSORS_MAX:
                self._by_key.popitem(last=False)
        return release
