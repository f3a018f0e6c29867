"""Remembers the candidates that this node has recently refused, so that ``why`` can name them.

A refused candidate is in no queue. Without this record, it would look as if nobody had asked.
A Lease endpoint refuses some requests of its program by itself, and reports those.
All parts of a set share its record, so that many keys cannot displace the records of other leases.
A client whose connection is refused has named no lease, so those have a record of their own.
"""

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from leaderlease.base.parsing.names import split_part
from leaderlease.base.parsing.values import plain_line
from leaderlease.errors import Refusal
from leaderlease.node.engine.core.relayed_text import plain_name
from leaderlease.paxos.lease import Holder
from leaderlease.wire.session import CANDIDATES_SHOWN, Applicant, EndpointRefusal
from leaderlease.wire.session.queries import RefusedClient

LEASES_MAX: Final = 256
"""Maximum number of leases with a record. The lease whose last refusal is the oldest is dropped first."""
KEPT_MS: Final = 60_000
"""How long a refusal is reported. A sidecar repeats its request every few seconds."""
TEXT_CHARS_MAX: Final = 512
CLIENTS_MAX: Final = 16
"""Maximum number of refused connections that a node remembers, and that it logs within ``LOG_MS``."""
CLIENTS_KEPT_MS: Final = 600_000
"""How long a refused connection is reported. A program that exits may be restarted only every five minutes."""
LOG_MS: Final = 60_000


class Refusals:
    """The latest refusal of each candidate, for at most ``CANDIDATES_SHOWN`` candidates of a lease."""

    def __init__(self, now_ms: Callable[[], int]) -> None:
        self._now_ms = now_ms
        self._leases: dict[str, dict[str, tuple[int, Applicant | EndpointRefusal]]] = {}
        """The time and the refusal, by lease name and identity. Both levels are ordered from oldest to newest."""

    def add(self, name: str, holder: Holder, why: Refusal, *, is_job: bool = False) -> None:
        """Record that a request for the lease ``name`` was refused."""
        text = why.text[:TEXT_CHARS_MAX]
        refused = Applicant(
            holder.name, holder.pod_uid, refusal=text, cause=why.cause, field=why.field, name=name, is_job=is_job
        )
        self._keep(name, refused)

    def note(self, name: str, reported: EndpointRefusal) -> None:
        """Record the refusal that a Lease endpoint reports, or withdraw its previous one if there is no code."""
        refusal = EndpointRefusal(
            identity=plain_name(reported.identity),
            pod_uid=plain_name(reported.pod_uid),
            code=plain_name(reported.code),
            message=_plain_text(reported.message),
            serve_as=_plain_text(reported.serve_as),
            other_lease=_plain_text(reported.other_lease),
            least_duration_s=reported.least_duration_s,
        )
        if refusal.code:
            self._keep(name, refusal)
            return
        name, _ = split_part(name)
        _, previous = self._leases.get(name, {}).get(refusal.identity, (0, None))
        if isinstance(previous, EndpointRefusal) and previous.pod_uid == refusal.pod_uid:
            del self._leases[name][refusal.identity]

    def _keep(self, name: str, refusal: Applicant | EndpointRefusal) -> None:
        name, _ = split_part(name)
        refused = self._leases[name] = self._leases.pop(name, {})
        refused.pop(refusal.identity, None)
        refused[refusal.identity] = (self._now_ms(), refusal)
        if len(refused) > CANDIDATES_SHOWN:
            del refused[next(iter(refused))]
        if len(self._leases) > LEASES_MAX:
            del self._leases[next(iter(self._leases))]

    def discard(self, name: str, holder: Holder) -> None:
        """Forget the refusal of a candidate that has been admitted."""
        name, _ = split_part(name)
        if name in self._leases:
            self._leases[name].pop(holder.name, None)

    def of(self, name: str) -> tuple[Applicant, ...]:
        """Return this node's recent refusals for a lease, oldest first."""
        return tuple(one for one in self._recent(name) if isinstance(one, Applicant))

    def counts(self) -> dict[str, int]:
        """Return the number of recently refused candidates of each lease that has any."""
        return {name: count for name in self._leases if (count := len(self.of(name)))}

    def of_endpoints(self, name: str) -> tuple[EndpointRefusal, ...]:
        """Return the recent refusals of a lease's endpoints, oldest first."""
        return tuple(one for one in self._recent(name) if isinstance(one, EndpointRefusal))

    def _recent(self, name: str) -> tuple[Applicant | EndpointRefusal, ...]:
        name, _ = split_part(name)
        since_ms = self._now_ms() - KEPT_MS
        return tuple(refusal for at_ms, refusal in self._leases.get(name, {}).values() if at_ms > since_ms)


class RefusedClients:
    """The latest refusal of each kind for each host, for at most ``CLIENTS_MAX`` of them."""

    def __init__(self, now_ms: Callable[[], int]) -> None:
        self._now_ms = now_ms
        self._latest: dict[tuple[str, str], tuple[int, RefusedClient]] = {}
        self._logged_ms: dict[tuple[str, str], int] = {}

    def add(self, host: str, cause: str, reason: str) -> bool:
        """Record a refused connection. Return whether to log it: each kind is logged once within ``LOG_MS``."""
        now_ms = self._now_ms()
        refused = RefusedClient(host, cause, _plain_text(reason))
        kind = refused.kind
        self._latest.pop(kind, None)
        self._latest[kind] = (now_ms, refused)
        if len(self._latest) > CLIENTS_MAX:
            del self._latest[next(iter(self._latest))]
        self._logged_ms = {one: at_ms for one, at_ms in self._logged_ms.items() if now_ms - at_ms < LOG_MS}
        if kind in self._logged_ms or len(self._logged_ms) >= CLIENTS_MAX:
            return False
        self._logged_ms[kind] = now_ms
        return True

    def recent(self) -> tuple[RefusedClient, ...]:
        """Return the recent refusals, oldest first."""
        aged = (replace(one, age_ms=self._now_ms() - at_ms) for at_ms, one in self._latest.values())
        return tuple(one for one in aged if one.age_ms < CLIENTS_KEPT_MS)


def _plain_text(text: str) -> str:
    return plain_line(text[:TEXT_CHARS_MAX])[:TEXT_CHARS_MAX]
