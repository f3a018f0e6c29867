"""The leases that the connected node says it renews for this session. The client extends only these.

Rule 1: only messages from the node change this copy. Even a release by this client does not.
Rule 2: a keepalive extends only the leases that its answer confirms. The answer's mark must equal the copy's mark at
        the same ordinal. Otherwise the client extends nothing, and asks the node for the list.
Rule 3: if the node renews a lease unknown to this client, the client disconnects, since it could never release it.
"""

from collections import deque
from collections.abc import Collection
from typing import Final

from leaderlease.wire.session import lease_mark

MARK_BYTES: Final = 8


class Tenures:
    """The client's copy of the leases that the node renews on one connection."""

    def __init__(self) -> None:
        self._ordinals: dict[str, int] = {}
        self._mark = 0
        self._changes: deque[tuple[int, int]] = deque()
        """(ordinal, mark) of each change that no answer to a keepalive has included yet."""

    def __contains__(self, nonce: str) -> bool:
        return nonce in self._ordinals

    def granted(self, nonce: str, ordinal: int) -> None:
        """Record that the node renews this nonce as of change ``ordinal``. A repeat only updates the ordinal."""
        if nonce not in self._ordinals:
            self._change(nonce, ordinal)
        self._ordinals[nonce] = ordinal

    def lost(self, nonce: str, ordinal: int) -> None:
        """Record that the node no longer renews this nonce."""
        if self._ordinals.pop(nonce, None) is not None:
            self._change(nonce, ordinal)

    def _change(self, nonce: str, ordinal: int) -> None:
        mark = lease_mark(nonce)
        self._mark ^= mark
        self._changes.append((ordinal, mark))

    def up_to(self, ordinal: int) -> list[str]:
        """Return the nonces that were part of a round with this ordinal."""
        return [nonce for nonce, number in self._ordinals.items() if number <= ordinal]

    def agrees(self, ordinal: int, mark: int) -> bool:
        """Return whether a round renewed exactly the leases in this copy (rule 2). Discard earlier changes."""
        while self._changes and self._changes[0][0] <= ordinal:
            self._changes.popleft()
        for _, change in self._changes:
            mark ^= change
        return mark == self._mark

    def correct(self, ordinal: int, listed: bytes) -> Collection[str] | None:
        """Correct the copy from the list of leases that a round renewed.

        Returns: The nonces missing from the round; None if the round renewed an unknown lease (rule 3).
        """
        marks = {int.from_bytes(listed[at : at + MARK_BYTES]) for at in range(0, len(listed), MARK_BYTES)}
        known = {lease_mark(nonce): nonce for nonce in self._ordinals}
        if not marks <= known.keys() | {change for _, change in self._changes}:
            return None
        missing = [nonce for mark, nonce in known.items() if mark not in marks and self._ordinals[nonce] <= ordinal]
        for nonce in missing:
            del self._ordinals[nonce]
            self._mark ^= lease_mark(nonce)
        return missing

    def forget(self, nonce: str) -> None:
        """Remove a nonce. Nodes of earlier versions never report that they have stopped renewing it."""
        self._ordinals.pop(nonce, None)

    def forget_changes(self) -> None:
        """Discard the recorded changes. Nodes of earlier versions send no marks to compare them with."""
        self._changes.clear()
