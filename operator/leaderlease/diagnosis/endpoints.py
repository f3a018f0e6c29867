"""Finds what keeps the program in a pod with a Lease endpoint from leading.

An endpoint waits in no queue. It asks the nodes only when its program writes the Lease, and a standby's program writes
only after it has read that the Lease is vacant. So a program counts as a candidate for as long as it keeps reading.
"""

from typing import Final

from msgspec.structs import replace

from leaderlease.base.parsing.times import format_duration, format_rounded
from leaderlease.conventions.endpoint import NOT_LEADER, Code
from leaderlease.conventions.singleton import MARKER
from leaderlease.diagnosis import causes, commands
from leaderlease.diagnosis.causes import Cause
from leaderlease.diagnosis.facts import EndpointReport, Facts, PodFacts, RefusalReport, RefusedWrite, SidecarReport
from leaderlease.diagnosis.refusals import (
    EXEMPT_IT,
    STOP_A_HOLDER,
    has_led,
    refusal_cause,
    relayed_cause_of,
    request_refused,
)
from leaderlease.diagnosis.sidecars import FORMER, SILENT, sidecar_cause

ANNOTATION: Final = "leaderlease.dev/lease-endpoint"
SILENCE_MIN_MS: Final = 60_000
"""The shortest silence that counts as a fault. With cert-manager's settings, a standby sleeps for up to 33 s."""
EXEMPT_IF_NEEDED: Final = (
    "if the program must write this as a standby or while it steps down, list the path after 'except' in "
    "leaderlease.dev/gate-writes or --gate-writes, which also lets a deposed leader write there. Check the refusals "
    "under real traffic, as `leaderlease help write-gate` says"
)


def silence_max_ms(facts: Facts) -> int:
    """Return the longest time between two requests of a healthy program.

    client-go sleeps up to 2.2 retry periods, and demands a lease duration above 1.2 of them.
    """
    return max(SILENCE_MIN_MS, 2 * ((facts.spec and facts.spec.duration_ms) or 0))


def wrong_lease(facts: Facts, pod: PodFacts) -> Cause | None:
    """Return the cause if a pod's endpoint serves a Lease that the LeaderLease does not replace (L21)."""
    if not pod.serves or pod.serves == facts.replaces or not needs_seal(pod):
        return None
    if facts.replaces:
        message = f"has an endpoint for the Lease {pod.serves}, but the LeaderLease replaces {facts.replaces}"
        advice = (
            f"If the program uses {pod.serves}, create another LeaderLease for that Lease. Otherwise correct the "
            f"annotation {ANNOTATION} in the pod template"
        )
        return Cause(causes.REPLACES_MISMATCH, message, advice, commands.edit_template(facts, pod))
    if not facts.has_resource:
        return None
    message = f"has an endpoint for the Lease {pod.serves}, but the LeaderLease has no spec.replaces"
    advice = f"That field cannot be added. Create the LeaderLease again with replaces: {pod.serves}. To see it"
    show = commands.kubectl(facts, "get", "leaderlease", facts.short_name, "-o", "yaml")
    return Cause(causes.REPLACES_MISMATCH, message, advice, show)


def needs_seal(pod: PodFacts) -> bool:
    """Return whether a pod has an endpoint that runs with ``--sealed``. One that was written by hand may not."""
    refusal = _endpoint_report(pod).refusal
    was_refused = refusal is not None and refusal.code in (Code.NOT_OPEN, Code.OPEN_FOR_OTHER_LEASE)
    return bool(pod.serves) and (pod.sidecar == "injected" or was_refused)


def doubts_status(facts: Facts) -> bool:
    """Return whether an endpoint last found the declaration closed, although the status says that it is open."""
    lease = facts.lease
    if lease is None or not lease.is_copy or lease.holder is not None or facts.is_closed:
        return False
    refusals = (_endpoint_report(pod).refusal for pod in facts.pods or () if pod.serves == facts.replaces)
    return any(refusal is not None and refusal.code == Code.NOT_OPEN for refusal in refusals)


def endpoint_obstacle(facts: Facts, pod: PodFacts) -> Cause | None:
    """Return what keeps the program of a pod with a running endpoint from leading, apart from the declaration."""
    report = pod.report or SidecarReport()
    if report.cause == causes.INJECTION_MISSED:
        advice = f"Set the label leaderlease.dev/inject={facts.short_name} in the pod template"
        message = "has an endpoint that does not compete, because the pod was created without the label"
        return Cause(causes.INJECTION_MISSED, message, advice, commands.edit_template(facts, pod))
    return (
        _other_lease(facts, pod)
        or _quorum_trouble(facts, pod, report)
        or refused_request(facts, pod)
        or _stopped_by_gate(facts, pod)
        or _stopped_program(facts, pod)
        or _silence(facts, pod)
    )


def refused_request(facts: Facts, pod: PodFacts) -> Cause | None:
    """Return the cause that the endpoint's latest refusal shows, if that still applies."""
    report = pod.report.endpoint if pod.report is not None else None
    if report is None:
        return relayed_cause_of(facts, pod)
    refusal = report.refusal
    if refusal is None or (refusal.code == Code.UNKNOWN_PATH and report.requests):
        return None  # A program that has found its Lease may also try to post Events.
    limit_ms = silence_max_ms(facts)
    is_reading = report.last_request_ms is not None and report.last_request_ms <= limit_ms
    is_held = facts.lease is not None and facts.lease.holder is not None
    if is_reading and not is_held and refusal.age_ms > limit_ms:
        return None  # The program would have repeated its request, so this one came from somebody else.
    return refusal_cause(facts, pod, refusal)


def refused_holder(facts: Facts, pod: PodFacts) -> Cause | None:
    """Return the cause if a pod's endpoint holds the lease, but has refused its program's latest write."""
    report = _endpoint_report(pod)
    refusal = report.refusal
    if refusal is None or refusal.code not in STOP_A_HOLDER:
        return refused_request(facts, pod)
    is_slow = refusal.code == Code.NO_MAJORITY
    # A log shows the next accepted write only at the level info, and not after an ordinary refusal.
    if report.last_request_ms is None and not (is_slow and report.requests):
        return None
    advice = (
        "If this lasts, check the nodes, their disks, and how long the pod needs to reach them"
        if is_slow
        else "If this lasts, check that the pod has only one elector, and that it reads the Lease before it writes"
    )
    return request_refused(facts, pod, refusal, advice)


def gate_notes(facts: Facts, cause: Cause) -> list[str]:
    """Return the latest refusal of a write gate, if there is one and ``cause`` does not already tell of it."""
    found = [(pod.name, write) for pod in facts.pods or () if (write := _endpoint_report(pod).refused_write)]
    found.sort(key=lambda one: one[1].age_ms or 0)
    relayed = (one for one in reversed(facts.endpoint_refusals) if one.code == NOT_LEADER)
    found += [(one.identity, RefusedWrite(one.message)) for one in relayed]
    if not found or cause.is_about_gate:
        return []
    name, write = found[0]
    ago = "" if write.age_ms is None else f" {format_rounded(write.age_ms)} ago"
    advice = EXEMPT_IF_NEEDED
    if has_led(facts, name):
        advice = f"it has led before, so this may be a late write, which the gate is meant to refuse; but {advice}"
    return [f"the write gate of the candidate {name} refused {write.request}{ago}, while it did not lead; {advice}"]


def standby(facts: Facts, pod: PodFacts) -> Cause | None:
    """Return the state of an endpoint without a known obstacle, or None if its program is not known to be waiting."""
    report = pod.report
    if not pod.serves or report is None or report.is_leader or report.state == SILENT:
        return None
    if report.state in ("", FORMER):
        # A log does not show whether the program still reads. The operator has asked the endpoint itself.
        is_held = facts.lease is not None and facts.lease.holder is not None
        reported = facts.reported.reason if facts.reported is not None else ""
        if not (is_held or facts.is_closed or reported == causes.ELECTING):
            return None
    if facts.is_closed or (needs_seal(pod) and not facts.replaces):
        return Cause(causes.WAITING, "waits until the operator has sealed the Lease")
    others = _endpoint_report(pod).other_leases
    also = f"; it also uses the Lease {others[-1]}, which the endpoint does not serve" if others else ""
    return Cause(causes.WAITING, f"waits for its program's next attempt{also}")


def without_endpoint(facts: Facts, pod: PodFacts) -> Cause | None:
    """Return the cause for a pod that is meant for a lease with ``replaces``, but has an ordinary sidecar."""
    if not facts.replaces or pod.serves:
        return None
    has = "the annotation leaderlease.dev/sidecar" if pod.sidecar == "direct" else "an ordinary sidecar"
    message = f"has {has} instead of a Lease endpoint{at_the_api_server(facts)}"
    advice = f"Set the annotation {ANNOTATION}: {facts.replaces} in the pod template"
    if pod.is_singleton:
        message = f"runs its program under {MARKER}, but this lease is for programs with a Lease endpoint"
        advice = f"{advice}, and remove {MARKER} from the command; or use a LeaderLease without spec.replaces"
    return Cause(causes.ENDPOINT_MISSING, message, advice, commands.edit_template(facts, pod))


def left_behind(facts: Facts, pod: PodFacts) -> Cause | None:
    """Return the state of a pod without the label, if it runs the program whose Lease is replaced."""
    if not facts.replaces or pod.leases:
        return None
    workloads = {one.workload for one in facts.pods or () if facts.short_name in one.leases and one.workload}
    is_annotated = pod.annotated_lease == facts.replaces
    if not (is_annotated or pod.is_selected or pod.workload in workloads):
        return None
    lacks = "the label leaderlease.dev/inject" if is_annotated else "a Lease endpoint"
    message = f"lacks {lacks}{at_the_api_server(facts)}"
    if facts.is_closed and not is_annotated:
        return Cause(causes.API_SERVER_ELECTS, message)
    advice = f"Unless a rolling update is about to replace it, {template_advice(facts)}"
    return Cause(causes.ENDPOINT_MISSING, message, advice, commands.edit_template(facts, pod))


def template_advice(facts: Facts) -> str:
    """Return what a pod template needs for a lease with ``replaces``, as a part of a sentence."""
    return (
        f"set the label leaderlease.dev/inject={facts.short_name} and the annotation {ANNOTATION}: {facts.replaces} "
        "in the pod template"
    )


def at_the_api_server(facts: Facts) -> str:
    """Return what becomes of a program without an endpoint, as the end of a sentence. Empty without ``replaces``."""
    if not facts.replaces:
        return ""
    if facts.is_closed:
        return f", so its program elects on the Lease {facts.replaces} at the API server"
    return f", so the seal on the Lease {facts.replaces} denies its program's writes"


def _endpoint_report(pod: PodFacts) -> EndpointReport:
    return (pod.report and pod.report.endpoint) or EndpointReport()


def _other_lease(facts: Facts, pod: PodFacts) -> Cause | None:
    report = _endpoint_report(pod)
    if report.requests or not (others := report.other_leases):
        return None
    is_refused = report.refusal is not None and report.refusal.code in (Code.UNKNOWN_PATH, Code.ALREADY_EXISTS)
    result = "cannot lead" if is_refused else "still elects at the API server"
    message = f"has a program that uses the Lease {', '.join(others)} instead of {pod.serves}, so it {result}"
    advice = (
        f"Create a LeaderLease that replaces the program's Lease, and name both in the label and in the annotation "
        f"{ANNOTATION} of the pod template"
    )
    return Cause(causes.OTHER_LEASE, message, advice, commands.edit_template(facts, pod))


def _quorum_trouble(facts: Facts, pod: PodFacts, report: SidecarReport) -> Cause | None:
    cause = sidecar_cause(facts, pod, report)
    if cause is not None or not report.reason:
        return cause
    advice = "If this lasts, check the nodes, NetworkPolicies and the service mesh. To see the log"
    message = f"gets no answer from a majority of the nodes: {report.reason}"
    return Cause(causes.CANNOT_CONNECT, message, advice, commands.sidecar_log(facts, pod.name))


def _stopped_by_gate(facts: Facts, pod: PodFacts) -> Cause | None:
    """Return the cause if a program has not competed since the gate refused its write."""
    report = _endpoint_report(pod)
    if (write := report.refused_write) is None:
        return None
    if report.requests:
        is_stopped = pod.running_ms is None or (report.last_request_ms or 0) > silence_max_ms(facts)
        if not is_stopped or (write.age_ms or 0) > (report.last_request_ms or 0):
            return None
    cause = request_refused(facts, None, RefusalReport(NOT_LEADER, write.request), f"If {EXEMPT_IT}")
    return replace(cause, command=commands.edit_template(facts, pod), is_about_gate=True)


def _stopped_program(facts: Facts, pod: PodFacts) -> Cause | None:
    if pod.running_ms is not None:
        return None
    message = "has a program that is not running, and an endpoint claims the lease only for its program"
    describe = commands.kubectl(facts, "describe", "pod", pod.name)
    return Cause(causes.PROGRAM_NOT_RUNNING, message, "Read the state of the program's container", describe)


def _silence(facts: Facts, pod: PodFacts) -> Cause | None:
    report = _endpoint_report(pod)
    limit_ms = silence_max_ms(facts)
    if report.requests is None or (pod.running_ms or 0) <= limit_ms:
        return None
    log = commands.kubectl(facts, "logs", pod.name, "--all-containers", "--tail=20")
    if not report.requests:
        message = f"has a program that has never asked the endpoint for {pod.serves}, so it may elect elsewhere"
        advice = (
            "Check that the program's leader election is on, and that it uses the in-cluster configuration or "
            "LEADERLEASE_KUBECONFIG, and no kubeconfig of its own. To see its log"
        )
        return Cause(causes.ENDPOINT_UNUSED, message, advice, log)
    if (report.last_request_ms or 0) <= limit_ms:
        return None
    message = f"has a program that has not asked the endpoint for more than {format_duration(limit_ms)}"
    return Cause(causes.ENDPOINT_UNUSED, message, "Check whether the program hangs, or has left the election", log)
