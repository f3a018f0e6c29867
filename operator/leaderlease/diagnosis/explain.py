"""Turns the facts about a lease into the reason why it has, or lacks, a leader. Performs no I/O.

- Of several causes, the one that must be removed first is reported: that of the quorum, then that of the lease, then
  that which affects the most candidates.
- A holder whose time has run out does not lead, although the nodes store it until its lock delay has passed.
- A fact that could not be read is never guessed. The reason is then ``Unknown``.
"""

from collections import Counter
from typing import Final

from msgspec.structs import replace

from leaderlease.base.parsing.names import split_part
from leaderlease.base.parsing.times import format_duration, format_rounded
from leaderlease.conventions.sets import JOB_DURATION_S
from leaderlease.diagnosis import causes, commands, endpoints, singletons
from leaderlease.diagnosis.candidates import LABEL, LABEL_SINGLETON, RESTART, candidate_causes, workload_causes
from leaderlease.diagnosis.causes import Cause
from leaderlease.diagnosis.explanation import Candidate, Explanation, Leader, Term
from leaderlease.diagnosis.facts import Facts, LeaseFacts, PodFacts
from leaderlease.diagnosis.holders import last_known, without_session
from leaderlease.diagnosis.jobs import added_job_of, idle_cause, job_of, running, set_summary, troubled, with_record
from leaderlease.diagnosis.locked_out import with_refused_clients
from leaderlease.diagnosis.network import network_notes
from leaderlease.diagnosis.quorum import quorum_cause
from leaderlease.diagnosis.refusals import relayed_causes
from leaderlease.diagnosis.seal import (
    DELETING,
    is_unsealing,
    seal_cause,
    seal_warning,
    serving,
    without_api_server_time,
    without_unsealer,
)
from leaderlease.diagnosis.sets import Parts, counted, is_seat, kind_of, listed, provides
from leaderlease.diagnosis.sidecars import SILENT
from leaderlease.diagnosis.similar import similar_leases, similar_words
from leaderlease.diagnosis.stalls import unanswered
from leaderlease.diagnosis.terms import combined
from leaderlease.paxos.lease import DURATION_DEFAULT_MS
from leaderlease.wire.session import Applicant, Spec

NODES_SEE_NO_ENDPOINT: Final = (
    "the nodes do not know the pods with a Lease endpoint, because those wait in no queue; "
    "`kubectl leaderlease why` asks them, if you may list pods"
)
LAST_SEEN_CLOSED: Final = (
    "an endpoint's last answer was NotOpen; unless the Lease has just been sealed, the status is out of date, so check "
    "that the operator is running"
)
MAY_LOCK: Final = (causes.HELD, causes.WAITING, causes.UNKNOWN)
"""The reasons of a candidate that may be able to lock a key. An idle one is unknown to the nodes."""

Named = list[tuple[str, Cause]]


def explain(facts: Facts) -> Explanation:
    """Return who holds the lease or why nobody does, with the state of each candidate and the next step."""
    facts = without_unsealer(_with_fresher_holder(facts))
    lease = facts.lease
    candidates = [*candidate_causes(facts), *workload_causes(facts)]
    spec = facts.spec
    if lease is None:
        cause = _unread_cause(facts)
        if facts.last_held is not None:
            cause = replace(cause, message=f"{last_known(facts.last_held)}; {cause.message}")
    elif facts.part:
        cause = _part_cause(facts, lease, candidates)
    elif spec is not None and spec.is_set:
        cause = _set_cause(facts, lease, spec, candidates)
    else:
        cause = _lease_cause(facts, lease, candidates)
    cause, refusals = with_refused_clients(facts, cause)
    cause = with_record(facts, cause)
    if facts.jobs or facts.added_jobs:
        cause = replace(cause, message=f"{cause.message}; {set_summary(facts)}")
    job, added = job_of(facts), added_job_of(facts)
    is_job = job is not None or added is not None
    if is_job or (spec is not None and (spec.keys or (facts.part and facts.parts is None))):
        # Nothing is wrong with a pod that does not ask for this job or part, or for any key. Nor does it wait.
        asking = {who.identity for who in facts.applicants or () if not who.refusal}
        idle = (causes.UNKNOWN, causes.WAITING)
        candidates = [(name, one) for name, one in candidates if one.reason not in idle or name in asking]
    holder = lease.holder if lease is not None and cause.reason == causes.HELD else None
    term = lease.term if lease is not None else 0
    terms = facts.terms
    if lease is not None and lease.is_in_lock_delay:
        expiry = Term(term, "", ended_at_ms=lease.expired_at_ms, ended_by="expired", renewed_at_ms=lease.renewed_at_ms)
        terms = (*terms, expiry)
    terms = combined(terms, term if holder is not None else None) if lease is not None else ()
    if holder is None and facts.parts is None:
        candidates = [(name, one) for name, one in candidates if one.reason != causes.HELD]
    return Explanation(
        name=facts.name,
        reason=cause.reason,
        message=cause.message,
        advice=f"{cause.advice}: {cause.command}" if cause.command else cause.advice,
        command=cause.command,
        holder=holder,
        term=term,
        candidates=tuple(Candidate(name, one.reason, one.message) for name, one in candidates),
        transitions=without_api_server_time(facts, terms),
        notes=(
            *facts.notes,
            *refusals,
            *_endpoint_notes(facts, cause),
            *endpoints.gate_notes(facts, cause),
            *network_notes(facts),
        ),
        job=job,
        jobs=facts.jobs,
        added_jobs=facts.added_jobs if added is None else {facts.name: added},
        last_held=facts.last_held,
        is_connected=lease.is_connected if lease is not None and holder is not None else None,
        disconnected_ms=lease.disconnected_ms if lease is not None and holder is not None else None,
    )


def _endpoint_notes(facts: Facts, cause: Cause) -> list[str]:
    notes = []
    replacement = facts.replacement
    if replacement is not None and replacement.is_deleting:
        is_permanent = facts.lease is not None and facts.lease.is_permanent
        is_warned = cause.reason == causes.HELD and not (replacement.reason or is_permanent)
        if not is_warned and cause.reason != causes.DELETING:
            notes.append(DELETING)
    is_open_and_vacant = facts.lease is not None and not facts.is_closed and cause.reason != causes.HELD
    if replacement is not None and replacement.reason and is_open_and_vacant:
        notes.append(f"the condition Sealed says: {replacement.message}")
    if endpoints.doubts_status(facts):
        notes.append(LAST_SEEN_CLOSED)
    # A closed declaration does not show that its LeaderLease replaces a Lease.
    may_replace = facts.has_resource is None and facts.is_managed and not (facts.spec and facts.spec.is_set)
    if facts.pods is None and may_replace and cause.reason in (causes.NO_CANDIDATE, causes.ELECTING):
        notes.append(NODES_SEE_NO_ENDPOINT)
    return notes


def _with_fresher_holder(facts: Facts) -> Facts:
    """Correct a holder that was copied from the status of a LeaderLease, if the sidecars contradict it."""
    lease = facts.lease
    if lease is None or not lease.is_copy or facts.pods is None:
        return facts
    if facts.reported is not None and facts.reported.reason == causes.OTHER_CLUSTER:
        return facts  # A sidecar may lead a lease of the same name in that other cluster.
    notes = (*facts.notes, "the status of the LeaderLease is out of date; check that the operator is running")
    answered = [(pod, pod.report) for pod in facts.pods if pod.report is not None and pod.report.state]
    for pod, report in answered:
        if report.is_leader and report.term > lease.term:
            fresh = replace(lease, holder=Leader(pod.name, pod.uid), term=report.term, is_in_lock_delay=False)
            return replace(facts, lease=fresh, terms=(*facts.terms, Term(report.term, pod.name)), notes=notes)
    for pod, report in answered:
        is_named = lease.holder is not None and lease.holder.pod_uid == pod.uid and not lease.is_in_lock_delay
        if is_named and report.state not in ("leading", "stepping_down", SILENT):
            return replace(facts, lease=replace(lease, holder=None), notes=notes)
    return facts


def _unread_cause(facts: Facts) -> Cause:
    """Return the reason why the state of the lease is unknown."""
    reported = facts.reported
    has_answer = any(node.status or node.standing for node in facts.nodes)
    # Any other reported cause was written before the nodes failed.
    if reported is not None and reported.reason in causes.OUTAGES and not has_answer:
        if reported.reason == causes.QUORUM_NOT_FOUND:
            advice = "Install that quorum, or correct spec.quorum. To list the quorums"
            return replace(reported, advice=advice, command=commands.kubectl(facts, "get", "leaderquorums"))
        command = commands.kubectl(facts, "describe", "leaderlease", facts.short_name)
        return replace(reported, advice="Read the conditions, and tell the quorum's administrator", command=command)
    if facts.nodes:
        return quorum_cause(facts)
    return Cause(
        causes.UNKNOWN,
        "the leader is unknown, because the LeaderLease has no status yet",
        "Check that the operator is running, and that it serves this namespace",
        commands.kubectl(facts, "describe", "leaderlease", facts.short_name),
    )


def _lease_cause(facts: Facts, lease: LeaseFacts, candidates: Named) -> Cause:
    era = max((node.status.era for node in facts.nodes if node.status and node.status.locks_wait), default=None)
    if era is not None and lease.holder is not None and lease.is_permanent:
        # No permanent lock is granted before the confirmation, so this one is from an earlier era.
        return _locks_waiting(facts, era)
    if lease.leader is not None:
        return _held(facts, lease, lease.leader, candidates)
    spec = lease.spec
    if spec is None and _is_used_as_set(facts) and not facts.is_managed:
        return _not_declared(facts)
    lacks_seal = not facts.replaces and bool(_leases_to_seal(facts))
    if (spec is None and not lease.is_automatic) or (lacks_seal and facts.has_resource is False):
        return _not_declared(facts)
    if facts.is_closed or is_unsealing(facts) or (lacks_seal and facts.has_resource is None):
        return _closed(facts, candidates)
    if spec is not None and spec.mode != "Active":
        return _not_active(facts, spec)
    if lease.is_in_lock_delay:
        return _lock_delay(facts, lease)
    waiting = [name for name, cause in candidates if cause.reason == causes.WAITING]
    if era is not None and (spec.duration_ms is None if spec is not None else waiting):
        return _locks_waiting(facts, era)
    if waiting or lease.is_changing:
        return _electing(facts, waiting)
    if (idle := idle_cause(facts)) is not None:
        return _despite(idle, candidates)
    return _candidates_cause(facts, lease, candidates)


def _part_cause(facts: Facts, lease: LeaseFacts, candidates: Named) -> Cause:
    spec = lease.spec
    about_set = commands.own(facts, "why", facts.parent)
    if lease.leader is not None:
        return _held(facts, lease, lease.leader, candidates)
    if spec is None or not provides(spec, facts.name):
        if mismatch := _what_is_provided(facts, spec):
            advice = f"Correct the name where it is used, or look at {facts.parent}"
            return Cause(causes.SET_MISMATCH, f"{facts.parent} {mismatch}", advice, about_set)
        return _not_declared(facts)
    if lease.is_copy:
        message = "only the nodes know the holder of a key or shard"
        return Cause(causes.UNKNOWN, message, "Ask as a viewer of the quorum, or look at the set", about_set)
    if lease.is_in_lock_delay and spec.mode == "Active":
        return _lock_delay(facts, lease)
    if spec.shards and not is_seat(spec, facts.name):
        cause = _other_kind(facts, spec) or _unowned(facts, spec, facts.parts or Parts({}), candidates)
        return replace(cause, message=f"the shard has no owner: {cause.message}")
    if spec.mode != "Active":
        return _not_active(facts, spec)
    waiting = [who.identity for who in facts.applicants or () if not who.refusal]
    if waiting or lease.is_changing:
        return _electing(facts, waiting)
    if (idle := idle_cause(facts)) is not None:
        return _despite(idle, candidates)
    if facts.other_jobs:
        return _despite(_not_started(facts), candidates)
    if spec.keys and not lease.term:
        message = "nobody holds or waits for this key, and no scheduled job with this name has started"
        return _despite(Cause(causes.FREE, message), candidates)
    return _despite(Cause(causes.FREE, f"nobody holds or waits for this {'key' if spec.keys else 'seat'}"), candidates)


def _what_is_provided(facts: Facts, spec: Spec | None) -> str:
    """Return what the name above a part stands for instead, or an empty string if a set may be declared there.

    With ``--auto-declare``, a single lease works without a declaration. A set in its place would refuse its candidates.
    """
    if spec is not None and spec.shards:
        return f"has only the shards 0 to {spec.shards - 1}"
    whole = facts.whole
    if whole is not None and whole.leader is not None:
        return f"is a single lease, and is held by {whole.leader.name}"
    is_used = whole is not None and whole.is_automatic and whole.term > 0
    return "is a single lease, without keys or shards" if spec is not None or is_used else ""


def _not_started(facts: Facts) -> Cause:
    """Return the state of a key that was never used, in a set of jobs."""
    message = "no job with this name was ever added or started"
    if similar := [f"{facts.parent}/{key}" for key in similar_words(facts.part, facts.other_jobs)]:
        return _misspelt(facts, causes.JOB_NOT_STARTED, message, similar)
    advice = "If it should have run, read the log of a replica that has the job. To list the other jobs"
    return Cause(causes.JOB_NOT_STARTED, message, advice, commands.own(facts, "why", facts.parent))


def _set_cause(facts: Facts, lease: LeaseFacts, spec: Spec, candidates: Named) -> Cause:
    parts = facts.parts
    summary = _holdings(spec, parts)
    if lease.leader is not None:
        message = f"{lease.leader.name} still leads as if this were a single lease, term {lease.term}; {summary}"
        return Cause(causes.HELD, message, "Stop that leader, because it does not exclude the holders in the set")
    if (cause := _other_kind(facts, spec)) is None and spec.mode != "Active":
        cause = _not_active(facts, spec)
    if cause is None and spec.shards:
        if parts is None:
            return _unread_cause(facts)
        cause = _stalled(facts, lease, parts)
        if cause is None and parts.held < spec.shards:
            cause = _unowned(facts, spec, parts, candidates)
    elif cause is None and not any(one.reason in MAY_LOCK for _, one in candidates):
        cause = _commonest_obstacle(candidates) if facts.pods or _serves_nobody(facts, lease, candidates) else None
    if cause is not None:
        # The operator's message has its own summary.
        return cause if cause is facts.reported else replace(cause, message=f"{summary}; {cause.message}")
    jobs = facts.jobs or {}
    # Nothing can clear a period in the future, so it would hide all other states of the set until then.
    is_failing = any(not jobs[name].is_ahead for name in troubled(jobs))
    listing = () if lease.is_copy else ("To list the holders", commands.own(facts, "get", facts.name))
    if names := troubled(jobs) or running(jobs) or list(facts.added_jobs):
        listing = ("To look at one of these jobs", commands.own(facts, "why", names[0]))
    return _despite(Cause(causes.JOBS_FAILING if is_failing else causes.HEALTHY, summary, *listing), candidates)


def _serves_nobody(facts: Facts, lease: LeaseFacts, candidates: Named) -> bool:
    """Return whether a refusal is the state of a set of keys. Only its grants and added jobs show other callers."""
    if any(who.field == "jobs" for who in facts.applicants or ()):
        return True
    has_others = {job.added_by for job in facts.added_jobs.values()} - {name for name, _ in candidates}
    return lease.is_idle and facts.parts is not None and not facts.parts.held and not has_others


def _holdings(spec: Spec, parts: Parts | None) -> str:
    """Return how many parts of a set are held, and by whom."""
    if parts is None:
        return f"this is a set of {kind_of(spec)}"
    owners = listed([f"{name} ({count})" for name, count in parts.ranked()])
    by = f", by {owners}" if owners else ""
    if spec.shards:
        return f"{parts.held} of {kind_of(spec)} owned{by}"
    at_least = "at least " if parts.has_more else ""
    return f"this is a set of locks by key: {at_least}{counted(parts.held, 'key')} held{by}"


def _other_kind(facts: Facts, spec: Spec) -> Cause | None:
    """Return the mistake of a LeaderLease that was created again with another kind or count (P12)."""
    wanted = facts.wanted
    if wanted is None or (wanted.keys, wanted.shards) == (spec.keys, spec.shards):
        return None
    return Cause(
        causes.SET_MISMATCH,
        f"the LeaderLease asks for {kind_of(wanted)}, but the nodes keep this name for {kind_of(spec)}",
        f"Stop all its holders and use a new name, or create the LeaderLease again with {kind_of(spec)}. "
        "To see its conditions",
        commands.kubectl(facts, "describe", "leaderlease", facts.short_name),
    )


def _stalled(facts: Facts, lease: LeaseFacts, parts: Parts) -> Cause | None:
    """Return why nobody works on some shards that have an owner."""
    stall = parts.stall or unanswered(facts.step_downs, facts.now_ms)
    if stall is None:
        is_reported = lease.is_copy and facts.reported is not None and facts.reported.reason in causes.STALLS
        return facts.reported if is_reported else None
    if stall.reason == causes.DRAIN_STUCK:
        advice = f"Read the log of {stall.owner.name}, and restart it if its work does not end"
    else:
        advice = f"Wait until these shards move, and find out whether {stall.owner.name} has crashed or is cut off"
    return Cause(stall.reason, stall.message, f"{advice}. To check again", commands.own(facts, "why", facts.name))


def _unowned(facts: Facts, spec: Spec, parts: Parts, candidates: Named) -> Cause:
    """Return why some shards have no owner."""
    again = commands.own(facts, "why", facts.name)
    if spec.mode != "Active":
        return _not_active(facts, spec)
    if parts.delayed and not facts.part:
        message = f"the lock delay of {counted(parts.delayed, 'shard')} has not passed"
        advice = f"Wait up to {format_duration(spec.lock_delay_ms)}, then check again"
        return Cause(causes.LOCK_DELAY, message, advice, again)
    if parts.seats or (parts.seats is None and parts.held):
        advice = "If this lasts, read the log of the candidate with the fewest shards. To check again"
        return Cause(causes.ELECTING, "the candidates take vacant shards within seconds", advice, again)
    if (cause := _obstacle_or_unknown(facts, candidates)) is not None:
        return cause
    message = "no candidate has a seat"
    if facts.is_kubectl or facts.is_managed:
        advice = f"Check that pods have the label {LABEL} and the annotation leaderlease.dev/shards: {facts.short_name}"
        return Cause(causes.NO_CANDIDATE, message, advice, commands.kubectl(facts, "get", "pods", "-L", LABEL))
    return Cause(causes.NO_CANDIDATE, message, "Start a sidecar with --shards, or a program that calls shards()")


def _despite(cause: Cause, candidates: Named) -> Cause:
    """Add the commonest obstacle of the candidates to a finding that it does not change."""
    if (obstacle := _commonest_obstacle(candidates)) is None:
        return cause
    return replace(obstacle, reason=cause.reason, message=f"{cause.message}, but {obstacle.message}")


def _leases_to_seal(facts: Facts) -> list[str]:
    """Return the Kubernetes Leases that the endpoints of this lease serve only while they are sealed."""
    return sorted({pod.serves for pod in facts.pods or () if endpoints.needs_seal(pod) and facts.is_named_by(pod)})


def _closed(facts: Facts, candidates: Named) -> Cause:
    """Return why the quorum does not elect for the replaced Lease. A pod's mistake can be what keeps it so."""
    cause = seal_cause(facts)
    cause = (_commonest_obstacle(candidates) if cause.reason == causes.API_SERVER_ELECTS else None) or cause
    if facts.spec is None or facts.spec.mode == "Active" or cause.reason == causes.DELETING:
        return cause
    mode = f"The mode {facts.spec.mode} has no effect at the API server, but would stop an election at the quorum"
    return replace(cause, message=f"{cause.message}. {mode}")


def _held(facts: Facts, lease: LeaseFacts, holder: Leader, candidates: Named) -> Cause:
    pod = next((pod for pod in facts.pods or () if pod.uid == holder.pod_uid), None)
    served = pod.serves if pod is not None else lease.spec.replaces if lease.spec is not None else ""
    message = f"{holder.name} leads, term {lease.term}{serving(served) if served else ''}"
    is_gone = holder.pod_uid and facts.pods is not None and pod is None
    is_silent = pod is not None and pod.report is not None and pod.report.state == SILENT
    if lease.is_copy and (is_gone or is_silent):
        trouble = "is gone or ending" if is_gone else "cannot be reached"
        message = f"the status names {holder.name} as the leader of term {lease.term}, but that pod {trouble}"
        describe = commands.kubectl(facts, "describe", "leaderlease", facts.short_name)
        return Cause(causes.UNKNOWN, message, "If this lasts, check that the operator is running", describe)
    if lease.is_unrenewed:
        message = (
            f"{holder.name} still holds term {lease.term}, but has not renewed it since nodes restarted, so it has "
            "probably stopped"
        )
        advice = f"Wait for the term to expire, within {format_rounded(lease.remaining_ms or 0)}. To check again"
        return Cause(causes.HELD, message, advice, commands.own(facts, "why", facts.name))
    asked_ms = [one.at_ms for one in facts.step_downs if (one.name, one.term) == (facts.name, lease.term)]
    if asked_ms and not served:
        message += f", and was asked to step down {format_rounded(max(0, facts.now_ms - min(asked_ms)))} ago"
    obstacle = seal_warning(facts) or _holders_obstacle(facts, holder, pod) or singletons.leaders_trouble(facts, pod)
    if lease.is_connected is False:
        return _disconnected(facts, lease, holder, is_gone=bool(is_gone))
    if obstacle is None and pod is not None and not pod.is_ready:
        describe = commands.kubectl(facts, "describe", "pod", pod.name)
        return Cause(causes.HELD, f"{message}, but its pod is not ready", "Check that its application works", describe)
    if lease.is_permanent:
        # The command is not printed: run without a check, it could give the lock a second holder.
        advice = "If the holder has stopped for good, revoke the lock: see `leaderlease help permanent-locks`"
        gone = ", but its pod is gone or being deleted" if is_gone else ""
        gone += ", and a node has its session" if lease.is_connected and not is_gone else ""
        return Cause(
            causes.HELD, f"{message}{gone}. This permanent lock does not expire, even if its holder dies", advice
        )
    obstacle = obstacle or _commonest_obstacle(candidates) or singletons.latest_exit(facts)
    if obstacle is not None:
        return replace(obstacle, reason=causes.HELD, message=f"{message}, but {obstacle.message}")
    if lease.spec is not None and lease.spec.mode != "Active":
        return Cause(causes.HELD, f"{message}, but the mode is {lease.spec.mode}, so nobody can follow")
    return Cause(causes.HELD, message)


def _disconnected(facts: Facts, lease: LeaseFacts, holder: Leader, *, is_gone: bool) -> Cause:
    """Return the state of a permanent lock whose holder has no session.

    The revocation is not the next command: run without a check, it could give the lock a second holder.
    """
    gone = ", and its pod is gone or being deleted" if is_gone else ""
    message = (
        f"{holder.name} holds term {lease.term} of a permanent lock, but "
        f"{without_session(holder.name, lease.disconnected_ms)}{gone}. "
        "It may have stopped, or be cut off and still work"
    )
    where = "in the container of a node" if facts.is_kubectl else "as an administrator"
    advice = (
        f"If you revoke the lock while {holder.name} works, two processes work at once. So first check on its host "
        f"that it and everything that it started have stopped, or stop them. Only then run, {where}, "
        f"`{commands.revoke(facts, lease.term)}`"
    )
    return Cause(causes.HELD, message, advice)


def _holders_obstacle(facts: Facts, holder: Leader, pod: PodFacts | None) -> Cause | None:
    """Return why the program in the holder's pod does not lead, although its sidecar holds the lease."""
    if pod is None:
        cause = relayed_causes(facts).get(holder.name)
    else:
        cause = endpoints.without_endpoint(facts, pod) or endpoints.refused_holder(facts, pod)
    return cause and replace(cause, message=f"it {cause.message}")


def _refused_as_undeclared(facts: Facts) -> list[Applicant]:
    return [who for who in facts.applicants or () if who.cause == causes.NOT_DECLARED]


def _is_used_as_set(facts: Facts) -> bool:
    """Return whether a name without a declaration has held keys, or else only callers that ask for parts of it."""
    asked = [who.name for who in _refused_as_undeclared(facts)]
    has_been_single = facts.lease is not None and facts.lease.is_automatic and facts.lease.term > 0
    return facts.has_held_parts or (bool(asked) and all(split_part(name)[1] for name in asked) and not has_been_single)


def _not_declared(facts: Facts) -> Cause:
    if facts.has_resource:
        if facts.reported is not None and facts.reported.reason == causes.SET_MISMATCH:
            return facts.reported
        return Cause(
            causes.NOT_DECLARED,
            "the LeaderLease exists, but the operator has not declared it at the nodes",
            "Check that the operator is running, and read the conditions",
            commands.kubectl(facts, "describe", "leaderlease", facts.short_name),
        )
    refused = _refused_as_undeclared(facts)
    is_job = any(who.is_job for who in refused)
    is_set = bool(facts.part) or _is_used_as_set(facts)
    message = "there is no such LeaderLease" if facts.has_resource is False else "the lease is not declared"
    if is_set:
        message = f"the set {facts.parent} is not declared"
    if refused:
        message += f", so the nodes have refused {listed(sorted({who.identity for who in refused}))}"
    similar = similar_leases(facts.parent, facts.names)
    if facts.has_held_parts:
        message, similar = f"{message}, but some of its keys are still held", []
    stopped = next((one for one in facts.workloads if facts.short_name in one.leases and one.failure), None)
    # Sets of jobs have the same name in many namespaces, so a similar name is weak evidence of a mistake.
    if similar and stopped is None and not is_job:
        return _misspelt(facts, causes.NOT_DECLARED, message, similar)
    message += f" (similar names: {', '.join(similar)})" if similar else ""
    if stopped is not None:
        message += f", and {stopped.name} cannot create pods: {stopped.failure}"
    if facts.is_kubectl:
        replacing = "".join(f" and with replaces: {lease}" for lease in _leases_to_seal(facts)[:1])
        advice = f"Create a LeaderLease with this name{replacing}, or choose one of those that exist"
        if is_set:
            advice = f"Create the LeaderLease {facts.short_name} with keys or shards, or choose one of those that exist"
        if is_job:
            fields = f"{'keys: true and ' if is_set else ''}leaseDuration: {JOB_DURATION_S}s"
            advice = f"Create the LeaderLease {facts.short_name} with {fields}, or choose one of those that exist"
        return Cause(causes.NOT_DECLARED, message, advice, commands.kubectl(facts, "get", "leaderleases"))
    if facts.part and facts.whole is None:
        # The command is not printed, because it would end a single lease of that name.
        advice = "Declare it with --keys or --shards COUNT, unless that name is a single lease. To check"
        return Cause(causes.NOT_DECLARED, message, advice, commands.own(facts, "why", facts.parent))
    if is_job:
        command = commands.declare(facts, Spec(1_000 * JOB_DURATION_S, keys=is_set))
        return Cause(causes.NOT_DECLARED, message, "Unless the name is misspelt, declare it for jobs", command)
    if is_set:
        advice = (
            f"Declare it, {RESTART}. For scheduled jobs, use a duration of {JOB_DURATION_S}s. "
            "For shards, replace --keys with --shards COUNT"
        )
        return Cause(
            causes.NOT_DECLARED, message, advice, commands.declare(facts, Spec(DURATION_DEFAULT_MS, keys=True))
        )
    return Cause(
        causes.NOT_DECLARED, message, f"Declare it, {RESTART}", commands.declare(facts, Spec(DURATION_DEFAULT_MS))
    )


def _misspelt(facts: Facts, reason: str, message: str, similar: list[str]) -> Cause:
    advice = "Correct the name where it is used, or look at the similar lease"
    command = commands.own(facts, "why", similar[0])
    return Cause(reason, f"{message}; similar names: {', '.join(similar)}", advice, command)


def _not_active(facts: Facts, spec: Spec) -> Cause:
    active = replace(spec, mode="Active")
    command = commands.patch(facts, mode=active.mode) if facts.is_managed else commands.declare(facts, active)
    message = f"the mode is {spec.mode}, which admits no new holder"
    advice = "Find out who set the mode. Then set it to Active"
    if spec.shards and not facts.is_managed:
        message += ". A set of shards is also paused when it is withdrawn, or its LeaderLease is deleted"
        if facts.is_kubectl:
            return Cause(spec.mode, message, f"To use it again, create the LeaderLease with shards: {spec.shards}")
    return Cause(spec.mode, message, advice if facts.is_managed else f"{advice}, {RESTART}", command)


def _lock_delay(facts: Facts, lease: LeaseFacts) -> Cause:
    who = lease.holder.name if lease.holder is not None else "the holder"
    message = f"{who} stopped renewing term {lease.term}, and the lock delay has not passed"
    advice = f"Wait {format_rounded(lease.remaining_ms + 999)}" if lease.remaining_ms else "Wait"
    return Cause(causes.LOCK_DELAY, message, f"{advice}, then check again", commands.own(facts, "why", facts.name))


def _locks_waiting(facts: Facts, era: int) -> Cause:
    return Cause(
        causes.LOCKS_WAITING,
        f"permanent locks wait for the confirmation of era {era}, because an earlier holder may still be working",
        "Stop every holder of a permanent lock from before the recovery, then confirm the era",
        commands.own(facts, "quorum", "confirm-locks", str(era)),
    )


def _electing(facts: Facts, waiting: list[str]) -> Cause:
    message = f"the lease is being granted; waiting: {listed(waiting)}" if waiting else "the lease is changing hands"
    stalled = [node.status.name for node in facts.nodes if node.status is not None and node.status.is_disk_stalled]
    if stalled:
        message += f". Writes wait for the stalled disk of {listed(stalled)}"
    if facts.replaces and waiting and not stalled:
        return _polling(facts, f"; waiting: {listed(waiting)}")
    advice = "If this lasts, check that the candidates are not frozen or cut off, and then the nodes"
    return Cause(causes.ELECTING, message, advice, commands.own(facts, "status"))


def _polling(facts: Facts, waiting: str = "") -> Cause:
    message = f"the Lease {facts.replaces} is vacant until a program next tries to acquire it{waiting}"
    advice = (
        f"If this lasts longer than {format_duration(endpoints.silence_max_ms(facts))} and the cause is still unknown, "
        "read the program's log: the holder leaderlease/unknown means that the nodes answer too slowly. To check again"
    )
    return Cause(causes.ELECTING, message, advice, _plugins_why(facts))


def _unseen_endpoints(facts: Facts, lease: LeaseFacts) -> Cause:
    """Return what can be said about an open and vacant lease without seeing its pods."""
    ended_ms = next((one.ended_at_ms for one in facts.terms if one.term == lease.term and one.ended_at_ms), None)
    is_recent = ended_ms is not None and facts.now_ms and facts.now_ms - ended_ms <= endpoints.silence_max_ms(facts)
    if is_recent or (facts.reported is not None and facts.reported.reason == causes.ELECTING):
        return _polling(facts)
    message = (
        f"nobody leads for the Lease {facts.replaces}. The nodes cannot tell why, because they learn of a Lease "
        "endpoint only when it claims the lease"
    )
    advice = "Look at the pods and their endpoints, as a user who may list them"
    return Cause(causes.UNKNOWN, message, advice, _plugins_why(facts))


def _plugins_why(facts: Facts) -> str:
    plugin = facts if facts.is_kubectl else replace(facts, is_kubectl=True, flags=())
    return commands.own(plugin, "why", facts.name)


def _obstacle_or_unknown(facts: Facts, candidates: Named) -> Cause | None:
    """Return the commonest obstacle. If the state of a candidate is unknown, rely on what the operator has found."""
    if (obstacle := _commonest_obstacle(candidates)) is not None:
        return obstacle
    unknown = [(name, cause) for name, cause in candidates if cause.reason == causes.UNKNOWN]
    if (unknown or facts.pods is None) and facts.reported is not None and facts.reported.reason in causes.OBSTACLES:
        return facts.reported
    return _about(unknown) if unknown else None


def _candidates_cause(facts: Facts, lease: LeaseFacts, candidates: Named) -> Cause:
    if (found := _obstacle_or_unknown(facts, candidates)) is not None:
        return found
    if unsealed := [(name, cause) for name, cause in candidates if cause.reason == causes.NOT_SEALED]:
        return _about(unsealed)
    if facts.replaces and facts.pods is None:
        return _unseen_endpoints(facts, lease)
    spec = lease.spec
    is_restricted = spec is not None and bool(spec.identities or spec.service_accounts or spec.pods is not None)
    if is_restricted and facts.pods is None and facts.unasked:
        message = f"nobody leads, and a candidate may have been refused at {listed(list(facts.unasked))}"
        return Cause(causes.UNKNOWN, message, "Repeat the command when it can reach every node")
    message = "the lease has never been held, and no candidate is known"
    if lease.term:
        ended_by = next((one.ended_by for one in facts.terms if one.term == lease.term and one.ended_by), "")
        how = {"released": "was released", "expired": "expired", "revoked": "was revoked"}.get(ended_by, "ended")
        message = f"term {lease.term} {how}, and no candidate has acquired the lease since"
    if spec is None and not lease.term and (similar := similar_leases(facts.name, facts.names)):
        return _misspelt(facts, causes.NO_CANDIDATE, message, similar)
    if facts.pods is None:
        # An Elector refuses a permanent lock, and any client a recreated quorum, without telling the nodes.
        message += "; a running program that does not compete says why in its log"
    if facts.is_kubectl or facts.is_managed:
        labels = f"{LABEL}={facts.short_name} or {LABEL_SINGLETON}={facts.short_name}"
        advice = f"Check that there are pods with the label {labels}, and no Event FailedCreate"
        return Cause(causes.NO_CANDIDATE, message, advice, commands.kubectl(facts, "get", "pods", "-L", LABEL))
    advice = "Start a candidate, or read the log of one that should be running"
    if is_restricted:
        return Cause(causes.NO_CANDIDATE, f"{message}; the declaration admits only some candidates", advice)
    return Cause(causes.NO_CANDIDATE, message, f"{advice}. To try the lease", commands.run(facts))


def _commonest_obstacle(candidates: Named) -> Cause | None:
    counts = Counter(cause.reason for _, cause in candidates)
    reason = max(causes.OBSTACLES, key=counts.__getitem__)
    return _about([one for one in candidates if one[1].reason == reason]) if counts[reason] else None


def _about(candidates: Named) -> Cause:
    """Return the cause of the first candidate as a sentence, with the names of others that have the same reason."""
    (name, cause), *others = candidates
    also = f" (also {listed([other for other, _ in others])})" if others else ""
    return replace(cause, message=f"{name} {cause.message}{also}")
