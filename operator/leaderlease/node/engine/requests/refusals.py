"""Remembers the candidates that this node has recently refused, so that ``why`` can name them.

A refused candidate is in no queue. Without this record, it would look as if nobody had asked.
"""

from collections.abc import Callable
from typing import Final

from leaderlease.paxos.lease import Holder
from leaderlease.wire.session import CANDIDATES_SHOWN, Applicant

LEASES_MAX: Final = 256
"""Maximum number of leases with a record. The lease whose last refusal is the oldest is dropped first."""
KEPT_MS: Final = 60_000
"""How long a refusal is reported. A sidecar repeats its request every few seconds."""
TEXT_CHARS_MAX: Final = 512


class Refusals:
    """The latest refusal of each candidate, for at most ``CANDIDATES_SHOWN`` candidates of a lease."""

    def __init__(self, now_ms: Callable[[], int]) -> None:
        self._now_ms = now_ms
        self._leases: dict[str, dict[str, tuple[int, Applicant]]] = {}
        """The time and the refusal, by lease name and identity. Both levels are ordered from oldest to newest."""

    def add(self, name: str, holder: Holder, text: str) -> None:
        """Record that a request for the lease ``name`` was refused."""
        refused = self._leases[name] = self._leases.pop(name, {})
        refused.pop(holder.name, None)
        refused[holder.name] = (self._now_ms(), Applicant(holder.name, holder.pod_uid, refusal=text[:TEXT_CHARS_MAX]))
        if len(refused) > CANDIDATES_SHOWN:
            del refused[next(iter(refused))]
        if len(self._leases) > LEASES_MAX:
            del self._leases[next(iter(self._leases))]

    def discard(self, name: str, holder: Holder) -> None:
        """Forget the refusal of a candidate that has been admitted."""
        if name in self._leases:
            self._leases[name].pop(holder.name, None)

    def of(self, name: str) -> tuple[Applicant, ...]:
        """Return the recent refusals for a lease, oldest first."""
        since_ms = self._now_ms() - KEPT_MS
        return tuple(refusal for at_ms, refusal in self._leases.get(name, {}).values() if at_ms > since_ms)
