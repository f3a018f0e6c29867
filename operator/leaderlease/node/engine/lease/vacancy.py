"""When a node starts its next ballot after the lease has become vacant. Nodes take turns, so ballots rarely collide."""

from typing import Final

from leaderlease.node.engine.lease import events, standby
from leaderlease.node.engine.lease.effects import StartBallot
from leaderlease.node.engine.lease.state import Pause, Preparing
from leaderlease.node.engine.lease.step import (
    Step,
    end_tenure,
    pause_queue,
    pin_first,
    reject_released_nonce,
    schedule_check,
    start_ballot,
)

RANK_MS: Final = 2
"""How long a node waits for each node that ranks before it."""
CONSECUTIVE_GRANTS_MAX: Final = 4
"""After this many consecutive grants from its own queue, a node lets the other nodes go first."""
PREPARE_AHEAD_MS: Final = 25
"""How long a lease stays vacant before phase 1 runs in advance."""
SETTLE_MS: Final = 0.2
"""Delay after this member's timer has expired or stopped, so that the other members' timers can follow."""
SUCCESSOR_GRACE_MS: Final = 500
"""How long other candidates wait for a named successor."""
STANDBY_GRACE_STEPS: Final = 4
"""How long other nodes wait for the standby node, in multiples of ``HandoverOrder.step_ms``."""


def on_timers_stopped(step: Step, event: events.TimersStopped) -> None:
    """Handle a release that stopped the timers here. The named successor is next, or else the first candidate."""
    lease = step.lease
    if lease.tenure is not None and lease.tenure.value == event.value:
        end_tenure(step, "it was released")
    reject_released_nonce(step, event.value.nonce)
    standby.record_release(step, event.ballot)
    if not event.successor:
        _schedule_handover(step, is_local=event.is_local)
    elif pin_first(step, lease.queue.named(event.successor)):
        lease.pause = None
    else:
        pause_queue(step, Pause.YIELDING, SUCCESSOR_GRACE_MS)


def _schedule_handover(step: Step, *, is_local: bool) -> None:
    """Let the standby node propose immediately. The other nodes follow later, in case its candidate has left."""
    order = step.context.order
    if order is None or not order.promised_place or not step.lease.queue.size:
        schedule_next_ballot(step, is_local=is_local)
    elif order.promised_place == order.place:
        step.lease.pause = None
    else:
        pause_queue(step, Pause.YIELDING, STANDBY_GRACE_STEPS * order.step_ms + step.context.yield_ms)


def schedule_next_ballot(step: Step, *, is_local: bool) -> None:
    """Serve a candidate now or in this node's turn. Without candidates, schedule phase 1 in advance.

    ``is_local`` means that the lease was released through this node.
    """
    lease, context = step.lease, step.context
    if not lease.queue.size:
        lease.pause = None
        if is_local:
            schedule_check(step, PREPARE_AHEAD_MS)
    elif is_local and lease.consecutive_grants % CONSECUTIVE_GRANTS_MAX:
        lease.pause = None
    else:
        pause_queue(step, Pause.YIELDING, SETTLE_MS + context.yield_ms + (context.nodes * RANK_MS if is_local else 0))


def on_lease_expired(step: Step, event: events.LeaseExpired) -> None:
    """Serve a candidate in this node's turn. Without candidates, the holder's node schedules phase 1 in advance."""
    if step.lease.queue.size:
        pause_queue(step, Pause.YIELDING, SETTLE_MS + step.context.yield_ms)
    elif event.is_local:
        schedule_check(step, PREPARE_AHEAD_MS)


def on_prepare_allowed(step: Step, event: events.PrepareAllowed) -> None:
    """Run phase 1 in advance, if the lease is still vacant and unused."""
    lease, context = step.lease, step.context
    is_unused = not (lease.attempt or lease.tenure or lease.queue.size or lease.pending_releases or lease.prepared)
    if is_unused and context.remaining_ms == 0 and context.is_connected:
        start_ballot(step, Preparing(), StartBallot(nonce="", intent=None))
