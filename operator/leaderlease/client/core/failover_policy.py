"""The part of a session that says when it should ask other nodes, and when it should leave its own.

Two things can be at stake: the held leases (see ``renewal_health``) and the calls that wait (see ``calls``). This
module combines both into times and reasons, and ``transport.failover`` acts on them. It sends nothing, and changes no
lease.

Asking others costs little, and leaving may cost a lease or a place in a queue. So a session doubts its node early, and
a holder leaves only when it has found another node.
"""

import math
from collections.abc import Iterator

from leaderlease.base.net.reasons import DISK_STALLED, NO_MAJORITY
from leaderlease.client.core.calls import CHECK_PERIOD_MS, Calls
from leaderlease.client.core.campaigns import Campaigns
from leaderlease.client.core.clock import Instant, elapsed_ms
from leaderlease.client.core.confirmations import HURRY_MS, SEARCH_MS
from leaderlease.client.core.exchange import Exchange
from leaderlease.client.core.hello import SILENT
from leaderlease.client.core.keepalive import IDLE, KeepAlives, Pace
from leaderlease.client.core.renewal_health import RenewalHealth
from leaderlease.client.core.renewer import Renewer
from leaderlease.client.core.resumes import Resumes


class FailoverPolicy:
    """A session's judgement of the node that it is connected to."""

    def __init__(
        self,
        renewer: Renewer,
        campaigns: Campaigns,
        exchange: Exchange,
        keepalives: KeepAlives,
        calls: Calls,
        renewal_health: RenewalHealth,
    ) -> None:
        self._renewer = renewer
        self._campaigns = campaigns
        self._confirmations = campaigns.confirmations
        self._exchange = exchange
        self._keepalives = keepalives
        self._calls = calls
        self._renewal_health = renewal_health

    # --- asking other nodes ----------------------------------------------------------------------------------

    def doubt_ms(self, now: Instant) -> float:
        """Return the milliseconds until the client should ask other nodes as well."""
        if not self._exchange.is_ready:
            return 0.0
        doubt_ms = self.calls_doubt_ms(now)
        if not self._campaigns.is_holder:
            return doubt_ms
        if self._renewer.has_gaps:
            return 0.0
        waited_ms = self._renewer.waited_ms(now)
        if self._confirmations.waiting and waited_ms is not None:
            doubt_ms = min(doubt_ms, max(0.0, HURRY_MS - waited_ms))
        return min(doubt_ms, self._renewal_health.doubt_ms(waited_ms, self._campaigns.pace, now))

    def calls_doubt_ms(self, now: Instant) -> float:
        """Return the milliseconds until the calls should move to any node that has a majority and a working disk."""
        return self._calls.doubt_ms(now, timeout_ms=self._campaigns.pace.answer_ms, is_holder=self._campaigns.is_holder)

    def obstacle(self, now: Instant) -> str:
        """Return why the connected node does not serve the session now, or an empty string."""
        if text := self._calls.obstacle or self._renewal_health.sent_away:
            return text
        return SILENT if self._exchange.is_ready and self.calls_doubt_ms(now) <= 0 else ""

    def is_late(self, now: Instant) -> bool:
        """Return whether the connected node's response to a keepalive is overdue."""
        since = self._keepalives.waiting_since
        return (
            since is not None and self._renewal_health.late_ms(elapsed_ms(since, now), self._campaigns.pace, now) <= 0
        )

    def patience_ms(self, now: Instant) -> Iterator[float]:
        """Yield the milliseconds left until each deadline for a pending lease renewal.

        At the first deadline, the node's response is considered late. At the second, the request times out.
        """
        yield self.calls_doubt_ms(now)
        if (since := self._keepalives.waiting_since) is not None:
            yield self._renewal_health.late_ms(elapsed_ms(since, now), self._campaigns.pace, now)
        if (waited_ms := self._renewer.waited_ms(now)) is not None:
            yield self._campaigns.pace.answer_ms - waited_ms

    def search_ms(self, now: Instant) -> float:
        """Return the milliseconds within which a holder that doubts its node should have tried every other node."""
        spare_ms = self._renewal_health.spare_ms(self._campaigns.pace, now)
        return min(spare_ms, SEARCH_MS) if self._confirmations.waiting else spare_ms

    def resume_due_ms(self, resumes: Resumes, now: Instant) -> float:
        """Return the milliseconds until another node must be asked again."""
        period_ms = min(self._campaigns.pace.period_ms, CHECK_PERIOD_MS if self._calls.waiting else math.inf)
        due_ms = resumes.due_ms(period_ms, now)
        if self._confirmations.waiting:
            return min(due_ms, resumes.hurried_ms(self._confirmations.newest, HURRY_MS, now))
        return due_ms

    # --- leaving the node ------------------------------------------------------------------------------------

    def on_go_away(self, reason: str) -> bool:
        """Record a node's request to disconnect, and return whether the session should do so at once.

        A holder stays connected until it has found another node. So do calls, if the next node may have the same
        obstacle.
        """
        if reason in (NO_MAJORITY, DISK_STALLED) and self._calls.may_move and not self._campaigns.is_holder:
            self._calls.obstacle = reason
            return False
        self._renewal_health.sent_away = reason or "it gave no reason"
        return not self._campaigns.is_holder

    def reason_to_leave(self, now: Instant) -> str:
        """Return why the client should switch to another node, or an empty string if it should stay."""
        if not self._exchange.is_ready:
            return ""
        return self._renewal_health.reason_to_leave(self._renewer.waited_ms(now), self._leaving_pace)

    def leave_ms(self, now: Instant) -> float:
        """Return the milliseconds until there is a ``reason_to_leave``, or infinity if no answer is awaited."""
        if self._renewal_health.sent_away:
            return 0.0
        waited_ms = self._renewer.waited_ms(now)
        return math.inf if waited_ms is None else self._leaving_pace.answer_ms - waited_ms

    @property
    def _leaving_pace(self) -> Pace:
        # Calls move when they find a better node. Until then, a new connection would only lose their place in a queue.
        return IDLE if self._calls.may_move and not self._campaigns.is_holder else self._campaigns.pace
