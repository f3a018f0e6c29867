"""Standby: a node with a waiting candidate does phase 1 while the lease is held, so a handover takes one round trip.

The ballot names the holder's nonce, so the guards let it pass (R1) and the renewals continue (S2).

Rule 1: these promises do not prove that the holder has stopped. The ballot proposes only after the release of exactly
        the ballot that its phase 1 found, and never after an expiry (S7).
Rule 2: the nodes take turns in the order of the members, starting after the holder's node. The promise of a node's
        own acceptor shows which node is the standby. A node replaces only a standby that comes later in the order.
Rule 3: the candidate is chosen after the release, in the same way as without a standby.
Rule 4: nothing waits for this phase 1. Any other ballot of the lease replaces it, and it is not repeated if it fails.
"""

from typing import Final

from msgspec.structs import replace

from leaderlease.node.engine.lease import events
from leaderlease.node.engine.lease.candidates import Candidate
from leaderlease.node.engine.lease.effects import StartStandby
from leaderlease.node.engine.lease.state import Standby
from leaderlease.node.engine.lease.step import Step
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.proposer import Prepared

STAND_BY_AGAIN_MS: Final = 1_000
"""Additional delay after a holder needed a new ballot, so that every member has accepted that ballot first."""


def plan_or_start(step: Step) -> None:
    """Plan phase 1 for the next candidate of this node, or start it when it is due."""
    lease, context = step.lease, step.context
    candidate, standby, order, value = lease.queue.next, lease.standby, context.order, context.value
    if candidate is None or order is None or value is None or not (order.is_steady and _may_stand_by(step, candidate)):
        if standby is not None and standby.due_ms:
            lease.standby = None
    elif standby is None or standby.accepted != context.accepted:
        extra_ms = STAND_BY_AGAIN_MS if standby is not None and standby.term == value.term else 0
        due_ms = step.now_ms + extra_ms + order.place * order.step_ms
        lease.standby = Standby(context.accepted, value.term, due_ms)
    elif 0 < standby.due_ms <= step.now_ms:
        lease.standby = replace(standby, due_ms=0)
        if not 0 < order.promised_place < order.place:
            step.effects.append(StartStandby(context.accepted, value.nonce))


def _may_stand_by(step: Step, candidate: Candidate) -> bool:
    context, tenure = step.context, step.lease.tenure
    # A higher ballot would interrupt a grant that has no majority yet.
    is_chosen = context.chosen == context.accepted or (tenure is not None and tenure.ballot == context.accepted)
    # With a preference or an unready candidate, the ranks of all candidates decide instead of the order of the nodes.
    is_in_turn = candidate.is_waiting and not (context.preference or candidate.info.is_unready)
    # A permanent lock ends by a ballot, which would replace this one.
    expires = bool(context.remaining_ms)
    return is_chosen and is_in_turn and expires and not context.is_stalled


def on_standby_prepared(step: Step, event: events.StandbyPrepared) -> None:
    """Keep the promises if they report the ballot whose release the standby waits for."""
    standby = step.lease.standby
    if standby is not None and standby.accepted == event.accepted == event.prepared.accepted:
        step.lease.standby = replace(standby, prepared=event.prepared)


def record_release(step: Step, ballot: Ballot) -> None:
    """Allow the standby to propose, if it waits for the release of this ballot."""
    standby = step.lease.standby
    if standby is not None and standby.accepted == ballot:
        step.lease.standby = replace(standby, is_released=True)


def usable_promises(step: Step) -> Prepared | None:
    """Return the promises of the standby if it may propose the next holder now (rule 1)."""
    standby = step.lease.standby
    if standby is None or standby.prepared is None or not standby.is_released:
        return None
    # After a higher promise, the members would reject the ballot.
    return standby.prepared if standby.prepared.ballot == step.context.promised else None
