"""Gathers the facts for ``kubectl leaderlease why``: from the nodes, the namespace's objects, and the sidecars.

- Each source is optional. A source that the user may not read becomes a note, which names the missing right.
- Without the nodes, the status of the LeaderLease stands in for them.
- A sidecar is asked through the API server's proxy. If rights or a NetworkPolicy prevent that, its log is read.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from typing import Final

import msgspec
from msgspec.structs import replace

from leaderlease.base.parsing.names import split_part
from leaderlease.cli.connection import Connection
from leaderlease.cli.lease_facts import ask_nodes
from leaderlease.cli.plugin.kubectl import (
    BadSettings,
    Forbidden,
    Kubectl,
    KubectlError,
    NoQuorum,
    NotFound,
    also_without_nodes,
)
from leaderlease.cli.plugin.quorums import DEFAULT, LEASES, QUORUMS
from leaderlease.controller.kube.conditions import FALSE, TRUE, ConditionType, Reason
from leaderlease.controller.kube.endpoint_names import SealReason
from leaderlease.controller.kube.lease_status import LeaseStatus, lease_status
from leaderlease.controller.kube.pods import Pod, pod_of
from leaderlease.controller.kube.resource import DIRECT, POD, SIDECAR, Json
from leaderlease.controller.kube.specs import LeaseSpec, Selector, declaration, lease_spec
from leaderlease.controller.leases.facts import (
    cause_in,
    pod_facts,
    replacement_of,
    singleton_cause_in,
    terms_of,
    workload_facts,
)
from leaderlease.diagnosis import causes
from leaderlease.diagnosis.candidates import pods_to_ask
from leaderlease.diagnosis.causes import Cause
from leaderlease.diagnosis.explain import explain
from leaderlease.diagnosis.explanation import Explanation, Leader, Term
from leaderlease.diagnosis.facts import Facts, LeaseFacts, NodeFacts, SidecarReport
from leaderlease.diagnosis.sets import Parts
from leaderlease.diagnosis.sidecars import SILENT, parse_report, report_in_log
from leaderlease.errors import ConnectionFailed

SIDECARS_MAX: Final = 8
"""Maximum number of sidecars that one answer asks."""
PROXY_TIMEOUT_S: Final = 3
LOG_TIMEOUT_S: Final = 5
LOG_LINES: Final = 200
WORKLOADS: Final = "deployments.apps,statefulsets.apps,daemonsets.apps"
WEBHOOK: Final = "inject.leaderlease.dev"
FROM_STATUS: Final = "this answer relies on the LeaderLease's status, which is out of date while no operator runs"

Connect = Callable[[str], AbstractAsyncContextManager[Connection]]


async def explain_in_cluster(kubectl: Kubectl, name: str, connect: Connect, *, quorum: str = "") -> Explanation:
    """Explain a lease with everything that the user may read.

    Args:
        name: The lease, as ``namespace/name`` or ``namespace/name/part``.
        connect: Opens a connection to the quorum with the given name.
        quorum: The quorum that the user has chosen. By default, it is that of the LeaderLease.

    Raises:
        KubectlError: The cluster cannot be used, or the user may read neither the nodes nor the LeaderLease.
    """
    namespace, _, short = split_part(name)[0].partition("/")
    is_part = bool(split_part(name)[1])
    resources, pod_list = await asyncio.gather(_list(kubectl, namespace, LEASES), _list(kubectl, namespace, "pods"))
    by_name = {} if isinstance(resources, Forbidden) else {one["metadata"]["name"]: one for one in resources}
    body = by_name.get(short)
    spec = lease_spec(body) if body is not None else None
    status = lease_status(body)
    pods = [] if isinstance(pod_list, Forbidden) else [pod_of(one) for one in pod_list]
    is_chosen = bool(quorum)
    reported = _reported_cause(status)
    quorum = quorum or (spec.quorum if spec is not None else DEFAULT)
    try:
        facts = await _from_nodes(connect, quorum, name)
    except KubectlError as error:
        if isinstance(resources, Forbidden):
            raise also_without_nodes(resources, error) from None
        if isinstance(error, BadSettings) or (is_chosen and not isinstance(error, Forbidden)):
            raise
        lease = _copied_lease(status, spec, pods)
        if lease is not None and is_part:
            lease = LeaseFacts(spec=lease.spec, is_copy=True)
        unasked: tuple[str, ...] = (f"the nodes were not asked: {error}", FROM_STATUS)
        if isinstance(error, NoQuorum) and spec is not None:
            # The status outlives an uninstallation, and still names a holder.
            lease, unasked = None, ()
            reported = Cause(causes.QUORUM_NOT_FOUND, f"there is no LeaderQuorum {quorum}")
        parts = _copied_parts(status, pods) if lease is not None else None
        facts = Facts(name=name, lease=lease, parts=parts, notes=unasked)
    now_ms = round(time.time() * 1_000)
    unread = (str(one) for one in (resources, pod_list) if isinstance(one, Forbidden))
    facts = replace(
        facts,
        pods=None if isinstance(pod_list, Forbidden) else pod_facts(pods, spec, {}, now_ms),
        names=facts.names | {f"{namespace}/{other}" for other in by_name},
        terms=facts.terms if is_part else (*facts.terms, *_copied_terms(status, facts)),
        wanted=declaration(spec, pods) if spec is not None and facts.spec is not None and facts.spec.is_set else None,
        reported=reported,
        singleton=singleton_cause_in(status),
        has_resource=None if isinstance(resources, Forbidden) else body is not None,
        is_excluded=await _is_excluded(kubectl, namespace) if any(pod.sidecar == "wanted" for pod in pods) else None,
        replacement=replacement_of(body, status.condition(ConditionType.SEALED)) if body is not None else None,
        now_ms=now_ms,
        is_kubectl=True,
        flags=tuple(kubectl.flags),
        quorum="" if quorum == DEFAULT else quorum,
        notes=(*facts.notes, *unread, *_spec_notes(body, status), *_condition_notes(status)),
    )
    uids = pods_to_ask(facts)
    if running := [pod for pod in pods if pod.uid in uids and pod.sidecar != DIRECT and not pod.container.not_running]:
        asking = _ask_sidecars(kubectl, short, running)
        (reports, notes), endpoints = await asyncio.gather(asking, _endpoints(kubectl, quorum))
        asked = pod_facts(pods, spec, reports, now_ms)
        facts = replace(facts, pods=asked, endpoints=endpoints, notes=(*facts.notes, *notes))
    explanation = explain(facts)
    if explanation.reason not in (causes.NO_CANDIDATE, causes.API_SERVER_ELECTS, causes.NOT_DECLARED):
        return explanation
    workloads = await _list(kubectl, namespace, WORKLOADS)
    if isinstance(workloads, Forbidden):
        return replace(explanation, notes=(*explanation.notes, str(workloads)))
    return explain(replace(facts, workloads=tuple(workload_facts(one, spec) for one in workloads)))


async def _list(kubectl: Kubectl, namespace: str, resource: str) -> list[Json] | Forbidden:
    try:
        items: list[Json] = (await kubectl.json("get", f"--namespace={namespace}", resource))["items"]
    except Forbidden as error:
        return error
    return items


async def _is_excluded(kubectl: Kubectl, namespace: str) -> bool | None:
    """Return whether the webhooks of all installations skip the namespace, or None if the user may not read that."""
    try:
        configurations = (await kubectl.json("get", "mutatingwebhookconfigurations"))["items"]
        labels = (await kubectl.json("get", "--", "namespace", namespace))["metadata"]["labels"]
    except KubectlError:
        return None
    ours = [hook for one in configurations for hook in one.get("webhooks") or () if hook["name"] == WEBHOOK]
    return bool(ours) and not any(msgspec.convert(hook["namespaceSelector"], Selector).matches(labels) for hook in ours)


async def _from_nodes(connect: Connect, quorum: str, name: str) -> Facts:
    try:
        async with connect(quorum) as connection:
            return await ask_nodes(connection, name)
    except ConnectionFailed as error:
        return Facts(name=name, nodes=(NodeFacts(f"quorum {quorum}", failure=str(error)),))


def _copied_lease(status: LeaseStatus, spec: LeaseSpec | None, pods: list[Pod]) -> LeaseFacts | None:
    """Return the lease as the status of its LeaderLease shows it, or None if the operator could not read it."""
    if spec is None:
        return LeaseFacts(spec=None, is_copy=True)
    if status.condition(ConditionType.QUORUM_AVAILABLE).status != TRUE:
        return None
    holder = status.holder
    reported = _reported_cause(status)
    is_open = status.condition(ConditionType.SEALED).reason in (SealReason.QUORUM_ELECTS, SealReason.SEAL_BROKEN)
    declared = replace(declaration(spec, pods), replaces=spec.replaces if is_open else "")
    return LeaseFacts(
        spec=declared if status.observed_generation else None,
        holder=Leader(holder.identity, holder.pod_uid) if holder else None,
        term=status.current_term,
        is_in_lock_delay=reported is not None and reported.reason == causes.LOCK_DELAY,
        is_copy=True,
    )


def _copied_parts(status: LeaseStatus, pods: list[Pod]) -> Parts | None:
    """Return the owners of shards as the status shows them, or None if it does not."""
    uids = {pod.name: pod.uid for pod in pods}
    owners = {Leader(one.identity, uids.get(one.identity, "")): one.shards for one in status.owners or ()}
    return Parts(owners) if status.held else None


def _spec_notes(body: Json | None, status: LeaseStatus) -> list[str]:
    if body is None or status.observed_generation == body["metadata"].get("generation"):
        return []
    if status.condition(ConditionType.STALLED).reason == Reason.SET_MISMATCH:
        return []
    return ["the latest spec of the LeaderLease has not reached the nodes; check that the operator is running"]


def _condition_notes(status: LeaseStatus) -> list[str]:
    """Return what only the operator can know to be wrong with a lease that is held."""
    found = map(status.condition, (ConditionType.TERMS_REPEAT, ConditionType.LEADER_NOT_READY))
    return [one.message for one in found if one.reason in (Reason.QUORUM_WENT_BACK, Reason.SHARES_LEASE)]


def _copied_terms(status: LeaseStatus, facts: Facts) -> tuple[Term, ...]:
    """Return the terms in the status, which outlast a restart of the nodes. Higher ones are of an earlier quorum."""
    history = status.history or ()
    latest = facts.lease.term if facts.lease is not None else 0
    return tuple(term for term in terms_of(history) if term.term <= latest)


def _reported_cause(status: LeaseStatus) -> Cause | None:
    available = status.condition(ConditionType.QUORUM_AVAILABLE)
    if available.status == FALSE:
        return Cause(available.reason, available.message)
    if (stalled := status.condition(ConditionType.STALLED)).reason == Reason.SET_MISMATCH:
        return Cause(causes.SET_MISMATCH, stalled.message)
    return cause_in(status)


async def _endpoints(kubectl: Kubectl, quorum: str) -> tuple[str, ...]:
    """Return the endpoints of a quorum. They only refine one cause, so a user who may not read them gets no note."""
    try:
        return tuple((await kubectl.json("get", "--", QUORUMS, quorum))["spec"].get("endpoints") or ())
    except KubectlError:
        return ()


async def _ask_sidecars(kubectl: Kubectl, lease: str, pods: list[Pod]) -> tuple[dict[str, SidecarReport], list[str]]:
    """Return the reports by the UID of the pod, and notes about the sidecars that gave none."""
    asked = sorted(pods, key=lambda pod: pod.name)[:SIDECARS_MAX]
    answers = await asyncio.gather(*(_ask_sidecar(kubectl, lease, pod) for pod in asked))
    reports = {pod.uid: one for pod, one in zip(asked, answers, strict=True) if isinstance(one, SidecarReport)}
    notes = [one for one in answers if isinstance(one, str)][:1]
    if len(pods) > len(asked):
        notes.append(f"only {len(asked)} of {len(pods)} sidecars were asked")
    return reports, notes


async def _ask_sidecar(kubectl: Kubectl, lease: str, pod: Pod) -> SidecarReport | str:
    """Return the report of a sidecar, or else the reason why there is none."""
    if pod.container.port:
        route = f"proxy{pod.container.report_path(lease)}"
        path = POD.path(pod.namespace, f"{pod.name}:{pod.container.port}", route)
        with contextlib.suppress(KubectlError):
            answer = await kubectl.run("get", f"--raw={path}", f"--request-timeout={PROXY_TIMEOUT_S}s")
            if (report := parse_report(answer, is_shards=pod.container.has_shards(lease))) is not None:
                return report
    where = (f"--namespace={pod.namespace}", f"--container={SIDECAR}", f"--request-timeout={LOG_TIMEOUT_S}s")
    try:
        log = await kubectl.run("logs", *where, f"--tail={LOG_LINES}", f"pod/{pod.name}")
    except (Forbidden, NotFound) as error:
        return f"the log of {pod.name} could not be read: {error}"
    except KubectlError:
        return SidecarReport(SILENT)
    return report_in_log(log.decode(errors="replace"), f"{pod.namespace}/{lease}")
