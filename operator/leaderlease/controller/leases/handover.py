"""Asks a holder to step down because of its pod. The quorum sees only sidecars, not pods or applications.

Rule 1: the successor is a pod that is ready, admitted and campaigns. If there is none, an unready holder stays, because
        some applications are ready only as leader.
Rule 2: a pod that led a short while ago cannot be the successor: its readiness may still be that of a leader.
Rule 3: the holder is asked, and steps down cleanly. This happens only while an operator is active. It is asked at once
        if its pod is being deleted, or its application has exited.
Rule 4: if nodes do not know which pods are ready, readiness does not move a lease with a preference: the nodes would
        transfer it back at once.
Rule 5: a terminating holder whose sidecar drains is never asked: it leads until its application has ended.
Rule 6: pods that start together become ready up to a probe's period apart. So a holder that starts gets that long from
        the moment when another pod is ready, unless one was already ready at the grant.
Rule 7: a holder that the lease no longer admits is asked at once, even without a successor. If it is elected again, it
        stays: nodes do not apply these rules to an administrator, so asking would never end.
Rule 8: a request names the term, so it reaches no later holder. If the nodes refuse it because the successor does not
        answer, that pod is not a valid successor for ``SILENT_S``.
"""

import datetime
import logging
import time
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

import msgspec
from msgspec.structs import replace

from leaderlease.controller.kube.resource import Json, Pod, is_admitted
from leaderlease.controller.leases.observed import Observed
from leaderlease.errors import LeaseRefused, NotHolder

STARTING_S: Final = 0.5
"""How long a new holder may stay unready if another pod was ready at the grant."""
START_SPREAD_S: Final = 3.0
"""How far apart the containers of pods that were created together may start (rule 6)."""
START_TOGETHER_MAX_S: Final = 30.0
"""The longest wait of rule 6, however rare the probes are."""
HUNG_S: Final = 5.0
"""How long a holder that was ready before may be unready: a probe has failed several times by then."""
FORMER_S: Final = 30.0
"""How long a pod counts as a recent leader (rule 2)."""
ASK_AGAIN_S: Final = 30.0
SILENT_S: Final = 10.0
"""How long a pod whose sidecar did not answer is not named again (rule 8)."""
LABEL_TEMPLATE: Final = "pod-template-hash"
"""The label that identifies the ReplicaSet of a Deployment's pod."""
HOLDERS_MAX: Final = 4_096
"""Maximum number of leases whose holder is remembered."""
DISMISSED_MAX: Final = 64
"""Maximum number of pods per lease that are remembered for rule 7."""

logger = logging.getLogger("leaderlease.operator.handover")


class Known(msgspec.Struct, frozen=True):
    """What the operator remembers of the latest holder of a lease. Times are monotonic seconds.

    Attributes:
        nonce: The holder's nonce.
        restarts: The restarts of its application when it was last ready, or else at the grant.
        was_ready: It was ready in this term.
        was_alone: It has been starting while no other pod was ready (rule 6).
        since_s: When its wait began; None while it does not wait.
        asked_s: When it was asked to step down; None if it was not.
        dismissed: Uid and nonce of the holders that were asked because they are not admitted (rule 7).
        silent: The pods that did not answer as successor, each with the time until which it is skipped.
    """

    nonce: str = ""
    restarts: int = 0
    was_ready: bool = False
    was_alone: bool = False
    since_s: float | None = None
    asked_s: float | None = None
    dismissed: tuple[tuple[str, str], ...] = ()
    silent: tuple[tuple[str, float], ...] = ()


class Decision(msgspec.Struct, frozen=True):
    """What to do about a holder.

    Attributes:
        known: The input of the next decision.
        pause_s: The time until the next decision; None if only a change needs one.
        reason: Why the holder is asked to step down now; empty if it is not.
        successor: The pod that is named; empty for any.
        term: The term of the holder that is asked.
    """

    known: Known
    pause_s: float | None = None
    reason: str = ""
    successor: str = ""
    term: int = 0


def successor(holder: Pod, pods: Iterable[Pod], lease: str, history: Iterable[Json], now_s: float) -> Pod | None:
    """Return the pod that a lease should go to; None if there is none (rules 1 and 2). Pure.

    Args:
        holder: The holder's pod.
        pods: The pods that the lease admits.
        lease: The lease's name, without the namespace.
        history: ``status.history`` of the LeaderLease.
        now_s: Unix seconds.
    """
    former = {
        entry.get("holder")
        for entry in history
        if "endTime" in entry and now_s - datetime.datetime.fromisoformat(entry["endTime"]).timestamp() < FORMER_S
    }
    able = [
        pod
        for pod in pods
        if pod.is_ready and not pod.is_terminating and lease in pod.injected and pod.name not in {holder.name, *former}
    ]
    # Prefer another template: a rollout also terminates the other pods of the holder's template.
    template = holder.labels.get(LABEL_TEMPLATE)
    return min(able, key=lambda pod: (pod.labels.get(LABEL_TEMPLATE) == template, pod.name), default=None)


def decide(seen: Observed, pods: Iterable[Pod], known: Known, *, now_s: float, unix_s: float) -> Decision:
    """Decide whether the holder of a lease is asked to step down. Pure.

    Args:
        seen: The lease.
        pods: The pods in its namespace.
        known: From the previous decision about this lease.
        now_s: Monotonic seconds.
        unix_s: Unix seconds.
    """
    silent = {name: until_s for name, until_s in known.silent if until_s > now_s}
    pods = (pod for pod in pods if pod.name not in silent)
    decision = _decide(seen, pods, replace(known, silent=tuple(silent.items())), now_s=now_s, unix_s=unix_s)
    if decision.reason:
        return replace(decision, term=seen.history.term)
    if silent and decision.pause_s is not None:
        return replace(decision, pause_s=min(decision.pause_s, min(silent.values()) - now_s))
    return decision


def _decide(seen: Observed, pods: Iterable[Pod], known: Known, now_s: float, unix_s: float) -> Decision:
    holder, pod = seen.history.holder, seen.holder_pod
    is_active = seen.spec.mode == "Active" and seen.is_quorum_available
    if holder is None or pod is None or pod.is_over or not is_active or (pod.is_terminating and pod.drains):
        return Decision(Known(dismissed=known.dismissed))
    if known.nonce != holder.nonce:
        known = Known(holder.nonce, pod.restarts, dismissed=known.dismissed)

    def next_name() -> str:
        admitted = (one for one in pods if is_admitted(seen.wanted, one))
        found = successor(pod, admitted, seen.body["metadata"]["name"], seen.terms, unix_s)
        return found.name if found is not None else ""

    others = tuple(one for one in known.dismissed if one[0] != pod.uid)
    if is_admitted(seen.wanted, pod):
        known = replace(known, dismissed=others)
    # Until the nodes have the new rules, they would elect the same pod again.
    elif seen.declared == seen.wanted and dict(known.dismissed).get(pod.uid, holder.nonce) == holder.nonce:
        known = replace(known, dismissed=(*others, (pod.uid, holder.nonce))[-DISMISSED_MAX:])
        return _request_step_down(known, reason="is no longer admitted", better=next_name(), now_s=now_s)
    is_ranked = seen.spec.preference.policy == "None" or (seen.quorum is not None and seen.quorum.knows_ready)
    if pod.keeps or not is_ranked:
        return Decision(known)
    if pod.is_ready and not pod.is_terminating:
        return Decision(replace(known, restarts=pod.restarts, was_ready=True, since_s=None))
    return _decide_unready_holder(pod, better=next_name(), known=known, now_s=now_s)


def _decide_unready_holder(pod: Pod, better: str, known: Known, now_s: float) -> Decision:
    """Decide about a holder that is not ready, or terminating. ``better`` names the successor, if there is one."""
    if not better and not known.was_ready:
        return Decision(replace(known, was_alone=True, since_s=None), FORMER_S)
    since_s = now_s if known.since_s is None else known.since_s
    known = replace(known, since_s=since_s)
    if not better:
        return Decision(known, FORMER_S)  # or sooner: a pod that becomes ready triggers a reconcile
    if pod.is_terminating:
        reason, wait_s = "is terminating", 0.0
    elif pod.has_exited or pod.restarts > known.restarts:  # the kubelet may report the exit and the restart as one
        reason, wait_s = "has an application that exited", 0.0
    elif known.was_ready:
        reason, wait_s = "is not ready", HUNG_S
    else:
        together_s = min(pod.probe_period_s + START_SPREAD_S, START_TOGETHER_MAX_S)
        reason, wait_s = "is still starting", together_s if known.was_alone else STARTING_S
    if now_s < since_s + wait_s:
        return Decision(known, since_s + wait_s - now_s)
    return _request_step_down(known, reason=reason, better=better, now_s=now_s)


def _request_step_down(known: Known, reason: str, better: str, now_s: float) -> Decision:
    if known.asked_s is not None and now_s < known.asked_s + ASK_AGAIN_S:
        return Decision(known, known.asked_s + ASK_AGAIN_S - now_s)
    return Decision(replace(known, asked_s=now_s), pause_s=ASK_AGAIN_S, reason=reason, successor=better)


class Handover:
    """Remembers holders, and carries out the decisions about them.

    Args:
        pods: Returns the pods of a namespace.
        ask: Asks the holder of a lease to step down: quorum, lease, decision.
    """

    def __init__(
        self, pods: Callable[[str], Iterable[Pod]], ask: Callable[[str, str, Decision], Awaitable[None]]
    ) -> None:
        self._pods = pods
        self._request_step_down = ask
        self._known: dict[str, Known] = {}

    async def check(self, seen: Observed) -> float | None:
        """Check the holder of a lease. Return the seconds until the next check, or None if none is needed.

        Raises:
            LeaderLeaseError: The request to step down failed. The next check repeats it.
        """
        pods, known = self._pods(seen.body["metadata"]["namespace"]), self._known.get(seen.name, Known())
        decision = decide(seen, pods, known, now_s=time.monotonic(), unix_s=time.time())
        if decision.reason:
            try:
                await self._request_step_down(seen.spec.quorum, seen.name, decision)
            except NotHolder:
                logger.debug("%s: term %d has ended before its holder was asked", seen.name, decision.term)
            except LeaseRefused as error:
                if not decision.successor:
                    raise
                logger.warning("%s", error)
                silent = (*decision.known.silent, (decision.successor, time.monotonic() + SILENT_S))
                decision = Decision(replace(decision.known, asked_s=None, silent=silent), pause_s=0.0)
        if seen.name not in self._known and len(self._known) >= HOLDERS_MAX:
            del self._known[next(iter(self._known))]
        self._known[seen.name] = decision.known
        return decision.pause_s
