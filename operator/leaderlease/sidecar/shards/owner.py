"""A sidecar's share of one set of shards. The balancer decides which shards it has, and a ``Shard`` ends each term.

The application must have its ``--app-port`` open to get shards. A candidate for a single lease displaces nobody, but a
pod that is still pulling its image would take shards from pods that work.

The operator reports a crash by asking for the seat (P17). Nobody reports the restart, so a sidecar that cannot see its
application waits until that asks for its shards again. An application that reads the file never asks, so the wait ends.
"""

import math
from collections.abc import Callable
from typing import Any, Final

from leaderlease.client.core.clock import Clock, elapsed_ms
from leaderlease.client.lease import Lease
from leaderlease.client.sdk import Client
from leaderlease.client.shards.balancer import STEP_PERIOD_S, Balancer
from leaderlease.client.shards.slow_drains import SlowDrains
from leaderlease.conventions.sets import shard_name
from leaderlease.conventions.sidecar import shortened_reason
from leaderlease.errors import CauseCode, ConfigError
from leaderlease.pod.client import Trouble, trouble_of
from leaderlease.sidecar.config import SidecarConfig
from leaderlease.sidecar.driver import TOLD_TO_STOP, UNCHECKED, first_state
from leaderlease.sidecar.lease import events, machine
from leaderlease.sidecar.lease.state import StepContext, TermPhase
from leaderlease.sidecar.releases import Released
from leaderlease.sidecar.shards.shard import Shard
from leaderlease.sidecar.view import View

REST_MS: Final = 3_000
"""How long the sidecar holds no seat after its application has released a shard that was not draining (P17).

The application may be shutting down, and the ``preStop`` hook can arrive seconds after its SIGTERM.
"""
ANSWER_MS: Final = 2_000
"""After a request for the seat, how long the application has to ask for its shards before they are drained."""
ABSENT_MS: Final = 30_000
"""How long the sidecar then holds no seat, if its application has never asked for its shards."""
ABSENT_MAX_MS: Final = 600_000
"""The same for an application that has asked before. The kubelet restarts a container within half of this time."""
ABSENT: Final = "the sidecar was asked for its seat, and the application has not asked for its shards since"
DRAINED: Final = "this sidecar has more than its share of the shards"
WAITING: Final = "waiting for a share of the shards"
EARLIER_PROCESS: Final = f"{WAITING}; another process has some under this identity, and they expire if it has ended"


class ShardOwner:
    """The ``Owner`` of one set's balancer.

    Args:
        new_shard: Creates the driver of a shard, when that is first granted.

    Attributes:
        shards: Every shard that this process has ever owned, in the order of their latest grants.
    """

    is_resuming = False
    """Shards have no record, so a restarted sidecar continues no term."""

    def __init__(
        self, name: str, *, client: Client, config: SidecarConfig, clock: Clock, new_shard: Callable[[View], Shard]
    ) -> None:
        self.name = name
        self.shards: dict[int, Shard] = {}
        self.balancer = Balancer(client, name, config.identity, self)
        self.balancer.on_seat_asked = self._doubt_application
        self._config = config
        self._clock = clock
        self._new_shard = new_shard
        self._standby = first_state(config)
        """The state of a lease that is never granted. It follows the application for the shards to come."""
        self._unhealthy = UNCHECKED
        self._is_port_closed = False
        self._stopped: Trouble | None = None
        self._rest_until_ms = 0.0
        self._doubted_at_ms = -math.inf
        self._has_application_asked = False
        self._has_callers = False
        self._reads = 0
        self._read_at = clock()
        self._slow_drains = SlowDrains(name, "the application releases the shard, or its last deadline has passed")

    @property
    def count(self) -> int:
        """The number of shards, or 0 while it is not known."""
        return self.balancer.count

    @property
    def views(self) -> list[View]:
        """The view of each shard that this process has ever owned."""
        return [shard.view for shard in self.shards.values()]

    def handle(self, event: events.Event) -> None:
        """Apply an event about the application: first to the seat, then to each shard that has a term (P17)."""
        context = StepContext(
            now_ms=self._clock().boot_ms,
            remaining_ms=0,
            is_in_file=False,
            latest_term=0,
            grace_ms=0,
            remaining_max_ms=0,
        )
        self._standby, _ = machine.handle(self._standby, event, context)
        if isinstance(event, events.HealthChanged):
            self._unhealthy = event.reason
        elif isinstance(event, events.PortChecked):
            self._is_port_closed = not event.is_open
        self.balancer.wake()
        for shard in self.shards.values():
            if not shard.is_free:
                shard.handle(event)

    def stop_taking(self, why: Trouble) -> None:
        """Give up the seat permanently, and keep the shards."""
        self._stopped = why
        self.balancer.wake()

    def note_request(self) -> None:
        """Note that the application has asked for its shards, so it is running."""
        self._has_application_asked = True
        if self._is_doubted:
            self.balancer.wake()
        self._doubted_at_ms = -math.inf

    def note_caller(self) -> None:
        """Note that the application uses a library. From now on, the sidecar sees for itself when that has gone."""
        self.note_request()
        self._has_callers = True

    def _doubt_application(self) -> None:
        if not self._has_callers:
            self._doubted_at_ms = self._clock().boot_ms

    @property
    def _is_doubted(self) -> bool:
        """Whether the application may have crashed, and the sidecar has no other way to find out."""
        if self._config.app_port or self._config.health or self._standby.application.is_locked:
            return False
        absent_ms = ABSENT_MAX_MS if self._has_application_asked else ABSENT_MS
        return self._clock().boot_ms < self._doubted_at_ms + absent_ms

    async def release(self, number: int, term: int) -> Released | None:
        """Release a term whose work has ended. Return None if this sidecar does not hold it."""
        if (shard := self.shards.get(number)) is None:
            return None
        if shard.phase is TermPhase.LEADING and shard.term == term:
            self._rest_until_ms = self._clock().boot_ms + REST_MS
            self.balancer.wake()
        return await shard.release(number=term)

    def document(self) -> dict[str, Any]:
        """Return the answer to ``GET /v1/shards/NAME``."""
        mine = [
            {"shard": number, "term": shard.term, "remaining_ms": remaining_ms}
            for number, shard in sorted(self.shards.items())
            if (remaining_ms := int(shard.view.remaining_ms())) > 0
        ]
        cause, reason = (self._obstacle() or self._failure() or Trouble()) if mine else self.why_idle()
        return {
            "lease": self.name,
            "identity": self._config.identity,
            "count": self.balancer.count,
            "mine": mine,
            "owners": self._owners(),
            "reason": shortened_reason(reason),
            "cause": cause,
        }

    def terms(self) -> list[tuple[int, int, float]]:
        """Return the terms for a library."""
        return [term for number, shard in sorted(self.shards.items()) for term in shard.reported_terms(number)]

    def why_idle(self) -> Trouble:
        """Return why the application has no shard."""
        is_restarted = not self.shards and any(one["name"] == self._config.identity for one in self._owners())
        return self._obstacle() or self._failure() or Trouble(reason=EARLIER_PROCESS if is_restarted else WAITING)

    def _owners(self) -> list[dict[str, Any]]:
        listed = self.balancer.view.latest
        if listed is None or elapsed_ms(self._read_at, self._clock()) > self._stale_after_ms:
            return []
        return [
            {"shard": number, "term": info.term, "name": info.holder.name}
            for number, info in sorted(listed.owners.items())
            if info.holder is not None
        ]

    @property
    def _stale_after_ms(self) -> float:
        # With a shorter limit, the owners would vanish between two steps.
        return max(self._config.stale_after_s, 2 * STEP_PERIOD_S) * 1000

    def _failure(self) -> Trouble | None:
        """Return why the balancer's latest step failed, if it did."""
        error = self.balancer.trouble
        if isinstance(error, ConfigError):
            return Trouble(CauseCode.SET_MISMATCH, str(error))
        return None if error is None else trouble_of(error)

    def _obstacle(self) -> Trouble | None:
        """Return why the application cannot work on further shards, if it cannot."""
        application = self._standby.application
        if application.is_terminating:
            return Trouble(reason=TOLD_TO_STOP)
        if self._stopped is not None:
            return self._stopped
        if not application.is_healthy:
            return Trouble(CauseCode.HEALTH_CHECK_FAILING, self._unhealthy)
        if application.is_lock_missing:
            return Trouble(reason=machine.LOCK_FREED)
        if self._is_port_closed:
            return Trouble(reason=f"the application does not listen on port {self._config.app_port} (--app-port)")
        if self._is_doubted:
            return Trouble(reason=ABSENT)
        if self._clock().boot_ms < self._rest_until_ms:
            return Trouble(reason="the application has just given up a shard")
        return None

    # --- calls from the balancer -----------------------------------------------------------------------------

    def can_work(self) -> bool:
        """Return whether the sidecar should hold a seat."""
        return self._obstacle() is None

    def owned(self) -> list[int]:
        """Return the shards that are reported to the application, longest held first."""
        return [number for number, shard in self.shards.items() if shard.phase is TermPhase.LEADING]

    def draining(self) -> list[int]:
        """Return the shards that are still held, but no longer reported."""
        return [number for number, shard in self.shards.items() if shard.phase is TermPhase.STOPPING]

    def take(self, shard: int, lease: Lease) -> None:
        """Begin a term of a shard."""
        if shard in self.shards:
            self.shards[shard] = self.shards.pop(shard)  # moves it to the end
        else:
            view = View(shard_name(self.name, shard), self._config.identity, self._stale_after_ms, self._clock)
            self.shards[shard] = self._new_shard(view)
        self.shards[shard].begin(lease, self._standby.application)

    def drain(self, shard: int) -> None:
        """Step down from a shard."""
        self.shards[shard].step_down("", DRAINED)

    def refreshed(self) -> None:
        """Adopt the balancer's view, and forget the abandoned terms that have a successor in it."""
        if self._is_doubted and self._clock().boot_ms >= self._doubted_at_ms + ANSWER_MS:
            for number in self.owned():
                self.shards[number].step_down("", ABSENT)
        self._slow_drains.check(view.lease for view in self.views if view.lease is not None and view.is_stepping_down)
        if self.balancer.view.reads == self._reads:
            return
        self._reads = self.balancer.view.reads
        self._read_at = self._clock()
        listed = self.balancer.view.latest
        for number, shard in self.shards.items():
            if shard.phase is TermPhase.ABANDONED and listed is not None and number in listed.owners:
                shard.view.observe("", listed.owners[number].term)
                shard.handle(events.TimePassed())
