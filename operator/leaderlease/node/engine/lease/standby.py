"""Runs Paxos phase 1 in advance while a lease is still held, so that a handover takes only one round trip.

One node with a waiting candidate, the standby node, runs this phase 1. Its ballot carries the current holder's nonce,
so acceptors do not reject the ballot (R1) and renewals continue (S2).

Rule 1: the promises do not prove that the holder has stopped. The standby node proposes a value only after the exact
        ballot reported in phase 1 has been released, and never after an expiry (S7).
Rule 2: nodes take turns in member order, starting after the holder's node. Each node identifies the standby node from
        the ballot that its own acceptor has promised. A node takes over only from a standby node that is later in the
        order.
Rule 3: the candidate is selected after the release, exactly as it would be without a standby node.
Rule 4: the early phase 1 never blocks other work. It is superseded by any other ballot for the lease, and is not
        retried if it fails.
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
    """Schedule Paxos phase 1 ahead of a handover to this node's next candidate, or start phase 1 if it is due."""
    lease = step.lease
    context = step.context
    candidate = lease.queue.next
    standby = lease.standby
    order = context.order
    value = context.value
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
    context = step.context
    tenure = step.lease.tenure
    # A higher ballot would interrupt a grant that has no majority yet.
    is_chosen = context.chosen == context.accepted or (tenure is not None and tenure.ballot == context.accepted)
    # With a preference or an unready candidate, the ranks of all candidates decide instead of the order of the nodes.
    is_in_turn = candidate.is_waiting and not (context.preference or candidate.info.is_unready)
    # A permanent lock ends by a ballot, which would replace this one.
    expires = bool(context.remaining_ms)
    return is_chosen and is_in_turn and expires and not context.is_stalled


def on_standby_prepared(step: Step, event: events.StandbyPrepared) -> None:
    """Store the Paxos promises that were collected in advance for the next handover.

    The promises are ignored unless the accepted ballot they report matches the lease holder's ballot.
    """
    standby = step.lease.standby
    if standby is not None and standby.accepted == event.accepted == event.prepared.accepted:
        step.lease.standby = replace(standby, prepared=event.prepared)


def record_release(step: Step, ballot: Ballot) -> None:
    """Record that the holder has released the lease held under ``ballot``, so that a prepared handover can proceed."""
    standby = step.lease.standby
    if standby is not None and standby.accepted == ballot:
        step.lease.standby = replace(standby, is_released=True)


def usable_promises(step: Step) -> Prepared | None:
    """Return the promises collected in advance if they can now be used to propose the next holder (rule 1).

    Without a standby ballot, these are the promises that came with this node's last grant (S15).
    """
    standby = step.lease.standby
    if standby is None or standby.prepared is None or not standby.is_released:
        return step.context.next_ballot
    # After a higher promise, the members would reject the ballot.
    return standby.prepared if standby.prepared.ballot == step.context.promised else None
