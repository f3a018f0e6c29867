"""Sends resume requests, which renew leases on a new connection until regular keepalives take over (S11).

- The client extends every lease named in a resume request, except the leases that the response lists as failed. The new
  validity period starts just before the request was sent (R6).
- Nodes store no state for resume requests. The client may therefore send them to any number of nodes, and must repeat
  them every keepalive interval.
- A request without leases only asks whether the node reaches a majority (S17).

A request costs as little as a keepalive. If it also registered the leases with the node, each would need a step of its
state machine, which is too slow for thousands.
"""

import math
from collections.abc import Callable, Iterator, Sequence
from typing import Final, NamedTuple

from leaderlease.client.core.campaign import Campaign
from leaderlease.client.core.clock import Instant, elapsed_ms
from leaderlease.wire.session import RESUMED_MAX, Resumed, ResumeRequest

REQUEST_BYTES_MAX: Final = 1_000_000
"""The size limit that keeps a request within one frame. It allows over 10,000 leases with 50-character names."""
LEASE_BYTES: Final = 46
"""The maximum size of one lease in a request, excluding its name."""
HURRIED_MAX: Final = 16
"""With this many unanswered requests on a connection, a call that waits for a renewal sends no further one."""


class Asked(NamedTuple):
    """A pending request to renew leases on a new connection.

    Attributes:
        seq: The request's sequence number.
        basis: A clock reading taken before the request was sent.
        campaigns: The leases to renew.
    """

    seq: int
    basis: Instant
    campaigns: list[Campaign]


class Resumes:
    """Tracks one connection's resume requests, which renew leases that keepalives do not cover yet.

    Attributes:
        renewed: The number of leases renewed since the latest requests were sent, or None before the first response.
        failed: The number of leases that the node failed to renew in the same period.
        can_grant: Whether the node has answered since the latest ``stop``, and its disk works.
    """

    def __init__(self) -> None:
        self.renewed: int | None = None
        self.failed = 0
        self.can_grant = False
        self._stopped_seq = 0
        self._asked: dict[int, Asked] = {}
        self._sent: Instant | None = None
        self._seq = 0

    def __contains__(self, request: int) -> bool:
        return request in self._asked

    @property
    def waiting_since(self) -> Instant | None:
        """The time at which the oldest pending resume request was sent."""
        return next(iter(self._asked.values())).basis if self._asked else None

    @property
    def is_repeating(self) -> bool:
        """Whether resume requests are currently being resent every keepalive interval."""
        return self._sent is not None

    @property
    def has_renewed_all(self) -> bool:
        """Whether at least one lease was renewed, and none failed, since the latest resume requests were sent."""
        return bool(self.renewed) and not self.failed

    def is_fresh(self, now: Instant) -> bool:
        """Return whether the latest lease renewal requests on this connection were sent exactly at ``now``."""
        return self._sent == now

    def due_ms(self, period_ms: float, now: Instant) -> float:
        """Return the milliseconds until the resume requests must be resent, or infinity if there are none."""
        return math.inf if self._sent is None else period_ms - elapsed_ms(self._sent, now)

    def hurried_ms(self, after: int, pause_ms: float, now: Instant) -> float:
        """Return the milliseconds until a request is due for a caller who needs a sequence number above ``after``.

        If such a request was already sent and has failed, the next one is due ``pause_ms`` after it.
        """
        if self._sent is None or self._seq <= after:
            return 0.0 if len(self._asked) < HURRIED_MAX else math.inf
        return math.inf if self._asked else pause_ms - elapsed_ms(self._sent, now)

    def requests(
        self, campaigns: Sequence[Campaign], seq: int, now: Instant, next_request: Callable[[], int]
    ) -> list[ResumeRequest]:
        """Build the requests that renew the given leases, or ask for a majority if there are none."""
        self._sent = now
        self._seq = seq
        self.renewed = None
        self.failed = 0
        requests = []
        for part in _parts(campaigns):
            leases = tuple((campaign.name, campaign.holder.nonce, campaign.term) for campaign in part)
            requests.append(ResumeRequest(next_request(), leases))
            self._asked[requests[-1].request] = Asked(seq, now, part)
        return requests

    def answered(self, answer: Resumed) -> tuple[Asked, list[Campaign]]:
        """Match a response to its resume request, and split the leases into renewed and failed.

        Returns:
            A copy of the request that lists only the renewed leases, and the leases that were not renewed.
        """
        asked = self._asked.pop(answer.request)
        names = frozenset(answer.failed)
        renewed = [campaign for campaign in asked.campaigns if campaign.name not in names]
        failed = [campaign for campaign in asked.campaigns if campaign.name in names]
        self.renewed = (self.renewed or 0) + len(renewed)
        self.failed += len(failed)
        self.can_grant = asked.seq > self._stopped_seq and not answer.is_stalled
        return asked._replace(campaigns=renewed), failed

    def refusal(self, request: int) -> Resumed:
        """Build a response that marks every lease in a rejected ``ResumeRequest`` as not renewed."""
        return Resumed(request, True, tuple(campaign.name for campaign in self._asked[request].campaigns))

    def stop(self) -> None:
        """Stop resending resume requests and reset the counters. Late responses are still applied."""
        self._sent = self.renewed = None
        self.failed = 0
        self.can_grant = False
        self._stopped_seq = self._seq


def _parts(campaigns: Sequence[Campaign]) -> Iterator[list[Campaign]]:
    part: list[Campaign] = []
    size = 0
    for campaign in campaigns:
        needed = len(campaign.name) + LEASE_BYTES
        if size + needed > REQUEST_BYTES_MAX or len(part) == RESUMED_MAX:
            yield part
            part = []
            size = 0
        part.append(campaign)
        size += needed
    yield part
