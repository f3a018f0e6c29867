"""Renews the held leases that a node does not renew by keepalives, because the client has only just come to it (S11).

Rule 1: an answer extends the leases of its own request, from before that was sent, except those that it names (R6).
Rule 2: the node keeps nothing. So any number of nodes may be asked, and the request is repeated once a period.
"""

import math
from collections.abc import Callable, Iterator, Sequence
from typing import Final, NamedTuple

from leaderlease.client.core.campaign import Campaign
from leaderlease.client.core.clock import Instant, elapsed_ms
from leaderlease.wire.session import RESUMED_MAX, Resumed, ResumeRequest

REQUEST_BYTES_MAX: Final = 1_000_000
"""A request must fit into one frame. That is room for over 10,000 leases with names of 50 characters."""
LEASE_BYTES: Final = 46
"""The most that a lease takes in a request, besides its name."""


class Asked(NamedTuple):
    """One request: its message number, the clock reading from before its send, and its leases."""

    seq: int
    basis: Instant
    campaigns: list[Campaign]


class Resumes:
    """The requests of one connection.

    Attributes:
        renewed: How many leases the node has renewed since they were last sent; None before the first answer.
        failed: How many of them it has not renewed.
    """

    def __init__(self) -> None:
        self.renewed: int | None = None
        self.failed = 0
        self._asked: dict[int, Asked] = {}
        self._sent: Instant | None = None

    def __contains__(self, request: int) -> bool:
        return request in self._asked

    @property
    def waiting_since(self) -> Instant | None:
        """When the oldest unanswered request was sent."""
        return next(iter(self._asked.values())).basis if self._asked else None

    @property
    def is_repeating(self) -> bool:
        """Whether the last period had leases to resume."""
        return self._sent is not None

    @property
    def has_renewed_all(self) -> bool:
        """Whether the node has renewed leases since they were last sent, and has failed for none."""
        return bool(self.renewed) and not self.failed

    def is_fresh(self, now: Instant) -> bool:
        """Return whether the requests were sent at this very reading."""
        return self._sent == now

    def due_ms(self, period_ms: float, now: Instant) -> float:
        """Return the milliseconds until the requests must be repeated, or infinity if there were none."""
        return math.inf if self._sent is None else period_ms - elapsed_ms(self._sent, now)

    def requests(
        self, campaigns: Sequence[Campaign], seq: int, now: Instant, next_request: Callable[[], int]
    ) -> list[ResumeRequest]:
        """Return what renews these leases: one request, unless they do not fit into it."""
        self._sent = now if campaigns else None
        self.renewed = None
        self.failed = 0
        requests = []
        for part in _parts(campaigns):
            leases = tuple((campaign.name, campaign.holder.nonce, campaign.term) for campaign in part)
            requests.append(ResumeRequest(next_request(), leases))
            self._asked[requests[-1].request] = Asked(seq, now, part)
        return requests

    def answered(self, answer: Resumed) -> tuple[Asked, list[Campaign]]:
        """Return a request with the leases that its answer extends (rule 1), and the leases that it does not."""
        asked = self._asked.pop(answer.request)
        names = frozenset(answer.failed)
        renewed = [campaign for campaign in asked.campaigns if campaign.name not in names]
        failed = [campaign for campaign in asked.campaigns if campaign.name in names]
        self.renewed = (self.renewed or 0) + len(renewed)
        self.failed += len(failed)
        return asked._replace(campaigns=renewed), failed

    def refusal(self, request: int) -> Resumed:
        """Return the answer that stands for a refused request: it renews nothing."""
        return Resumed(request, True, tuple(campaign.name for campaign in self._asked[request].campaigns))

    def stop(self) -> None:
        """Repeat nothing, and forget the result. Late answers still count."""
        self._sent = self.renewed = None
        self.failed = 0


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
    if part:
        yield part
